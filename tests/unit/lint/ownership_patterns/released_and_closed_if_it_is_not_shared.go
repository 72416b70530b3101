// Released, and closed if it is not shared.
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

func (w *worker) Take(c *clientv3.Client) error {
	life, err := concurrency.NewSession(c)
	w.own = life
	return err
}

func (w *worker) Release(ctx context.Context, shared bool) {
	w.gate.Unlock(ctx)
	if !shared {
		w.own.Close()
	}
}
