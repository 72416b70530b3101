// Its own or a shared one, but closed under another condition.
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

func (w *worker) once(ctx context.Context, ttl int, usual int, last bool) error {
	life := w.own
	if ttl != usual {
		fresh, err := concurrency.NewSession(w.etcd) // want session-not-closed
		if err != nil {
			return err
		}
		life = fresh
	}
	err := concurrency.NewMutex(life, "/w").Lock(ctx)
	if last {
		life.Close()
	}
	return err
}
