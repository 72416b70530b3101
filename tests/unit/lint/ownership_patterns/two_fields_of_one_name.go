// A release that closes the session of another struct.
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

type entry struct {
	own  *concurrency.Session
	gate *concurrency.Mutex
}

func open(c *clientv3.Client) (*worker, error) {
	life, err := concurrency.NewSession(c)
	if err != nil {
		return nil, err
	}
	return &worker{etcd: c, own: life}, nil
}

func (w *worker) Unlock(ctx context.Context, one *entry) error {
	if err := one.gate.Unlock(ctx); err != nil {
		return err
	}
	return one.own.Close()
}

func (w *worker) Close() { w.own.Close() }
