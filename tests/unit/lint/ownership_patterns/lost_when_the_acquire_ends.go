// Lost when the acquire ends, because the session has its context.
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
	short, stop := context.WithTimeout(ctx, 9)
	defer stop()
	life, err := concurrency.NewSession(w.etcd, concurrency.WithContext(short)) // want session-ends-early
	if err != nil {
		return err
	}
	gate := concurrency.NewMutex(life, "/w")
	if err := gate.Lock(short); err != nil {
		life.Close()
		return err
	}
	w.own, w.gate = life, gate
	return nil
}

func (w *worker) Release() { w.own.Close() }
