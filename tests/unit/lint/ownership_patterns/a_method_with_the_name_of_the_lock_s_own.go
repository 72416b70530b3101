// A method with the name of the lock's own.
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

func (w *worker) Lock(ctx context.Context) error {
	life, err := concurrency.NewSession(w.etcd)
	if err != nil {
		return err
	}
	w.gate = concurrency.NewMutex(life, "/w")
	if err := w.gate.Lock(ctx); err != nil {
		life.Close()
		return err
	}
	w.own = life
	return nil
}

func (w *worker) Unlock(ctx context.Context) {
	w.gate.Unlock(ctx)
	w.own.Close()
}
