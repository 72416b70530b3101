// Released with its context, by a function that closes the session, too.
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

func (w *worker) make() (*concurrency.Mutex, func(), error) {
	life, err := concurrency.NewSession(w.etcd)
	if err != nil {
		return nil, nil, err
	}
	return concurrency.NewMutex(life, "/w"), func() { life.Close() }, nil
}

func (w *worker) stop(ctx context.Context) error {
	short, cancel := context.WithTimeout(ctx, 9)
	defer cancel()
	gate, end, err := w.make()
	if err != nil {
		return err
	}
	defer end()
	if err := gate.Lock(short); err != nil {
		return err
	}
	defer gate.Unlock(short)
	return watch(ctx)
}
