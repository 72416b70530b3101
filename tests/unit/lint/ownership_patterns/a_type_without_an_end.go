// A type without an end.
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

func open(c *clientv3.Client) (*worker, error) {
	life, err := concurrency.NewSession(c) // want session-not-closed
	if err != nil {
		return nil, err
	}
	return &worker{own: life, gate: concurrency.NewMutex(life, "/w")}, nil
}

func (w *worker) Free(ctx context.Context) error { return w.gate.Unlock(ctx) }
