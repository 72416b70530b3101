// Skipped where the release fails.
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

func (w *worker) Take(ctx context.Context) error {
	life, err := concurrency.NewSession(w.etcd)
	if err != nil {
		return err
	}
	gate := concurrency.NewMutex(life, "/w")
	if err := gate.Lock(ctx); err != nil {
		life.Close()
		return err
	}
	w.own, w.gate = life, gate
	return nil
}

func (w *worker) Release(ctx context.Context) error {
	if err := w.gate.Unlock(ctx); err != nil { // want session-not-closed
		return err
	}
	return w.own.Close()
}
