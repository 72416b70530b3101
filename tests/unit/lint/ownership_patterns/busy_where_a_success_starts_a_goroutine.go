// Busy, while only a success starts the goroutine that releases.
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

func (w *worker) TryLock(ctx context.Context) error {
	life, err := concurrency.NewSession(w.etcd) // want lock-error-leaves-session
	if err != nil {
		return err
	}
	w.own, w.gate = life, concurrency.NewMutex(life, "/w")
	if err := w.gate.TryLock(ctx); err != nil {
		return err
	}
	go func() {
		<-ctx.Done()
		w.Unlock()
	}()
	return nil
}

func (w *worker) Unlock() {
	w.gate.Unlock(context.Background())
	w.own.Close()
}
