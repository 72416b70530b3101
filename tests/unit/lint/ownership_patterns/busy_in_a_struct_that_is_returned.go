// Busy, with the session in a struct that is returned on success only.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type worker struct {
	etcd *clientv3.Client
	own  *concurrency.Session
	gate *concurrency.Mutex
}

func take(ctx context.Context, c *clientv3.Client) (*worker, error) {
	life, err := concurrency.NewSession(c) // want lock-error-leaves-session
	if err != nil {
		return nil, err
	}
	one := &worker{own: life, gate: concurrency.NewMutex(life, "/w")}
	if err := one.gate.TryLock(ctx); err != nil {
		return nil, err
	}
	return one, nil
}

func (w *worker) Close() { w.own.Close() }
