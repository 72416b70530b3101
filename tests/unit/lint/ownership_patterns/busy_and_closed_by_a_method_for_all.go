// Busy, and closed by a method for all.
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

func (w *worker) Acquire(ctx context.Context) error {
	life, err := concurrency.NewSession(w.etcd)
	if err != nil {
		return err
	}
	w.own = life
	return concurrency.NewMutex(life, "/w").TryLock(ctx)
}

func (w *worker) Close() { w.own.Close() }
