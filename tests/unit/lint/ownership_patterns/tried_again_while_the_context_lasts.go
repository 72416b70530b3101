// Tried again while the context lasts.
package form

import (
	"context"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type worker struct {
	etcd *clientv3.Client
	own  *concurrency.Session
	gate *concurrency.Mutex
}

func (w *worker) Acquire(ctx context.Context) error {
	life, err := concurrency.NewSession(w.etcd, concurrency.WithContext(ctx)) // want lock-error-leaves-session session-ends-early
	if err != nil {
		return err
	}
	if err := concurrency.NewMutex(life, "/w").TryLock(ctx); err != nil {
		return err
	}
	w.own = life
	return nil
}

func (w *worker) Release() { w.own.Close() }

func (w *worker) insist(ctx context.Context) {
	for w.Acquire(ctx) != nil {
		log.Print("busy")
	}
}
