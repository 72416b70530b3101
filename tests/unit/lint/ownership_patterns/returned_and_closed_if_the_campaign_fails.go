// Returned, and closed if the campaign fails.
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

func lead(ctx context.Context, c *clientv3.Client) (*worker, error) {
	life, err := concurrency.NewSession(c)
	if err != nil {
		return nil, err
	}
	if err := concurrency.NewElection(life, "/seat").Campaign(ctx, "me"); err != nil {
		life.Close()
		return nil, err
	}
	return &worker{own: life}, nil
}

func (w *worker) Close() { w.own.Close() }
