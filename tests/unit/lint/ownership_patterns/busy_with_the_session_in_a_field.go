// Busy with the session in a field.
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
	life, err := concurrency.NewSession(w.etcd) // want lock-error-leaves-session
	if err != nil {
		return err
	}
	w.own, w.gate = life, concurrency.NewMutex(life, "/w")
	return w.gate.TryLock(ctx)
}

func (w *worker) Release(ctx context.Context) {
	w.gate.Unlock(ctx)
	w.own.Close()
}
