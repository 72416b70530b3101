// Released, but its session is forgotten.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type table struct{ taken map[string]*entry }
type entry struct {
	gate *concurrency.Mutex
	life *concurrency.Session
}

func (t *table) take(ctx context.Context, c *clientv3.Client, id string) error {
	life, err := concurrency.NewSession(c) // want session-not-closed
	if err != nil {
		return err
	}
	gate := concurrency.NewMutex(life, id)
	if err := gate.Lock(ctx); err != nil {
		life.Close()
		return err
	}
	t.taken[id] = &entry{gate, life}
	return nil
}

func (t *table) drop(ctx context.Context, id string) error {
	one := t.taken[id]
	delete(t.taken, id)
	return one.gate.Unlock(ctx)
}
