// Returned with an error that callers act on.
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
	life, err := concurrency.NewSession(c) // want lock-error-leaves-session
	if err != nil {
		return nil, err
	}
	seat := concurrency.NewElection(life, "/seat")
	return &worker{own: life}, seat.Campaign(ctx, "me")
}

func (w *worker) Close() { w.own.Close() }
