// Closed under a condition that a struct keeps.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type entry struct {
	life  *concurrency.Session
	isOwn bool
}

type table struct {
	etcd   *clientv3.Client
	shared *concurrency.Session
	closed bool
	all    map[string]*entry
}

func (t *table) take(name string, ttl int, usual int) error {
	life := t.shared
	if ttl != usual {
		fresh, err := concurrency.NewSession(t.etcd)
		if err != nil {
			return err
		}
		life = fresh
	}
	one := &entry{life: life, isOwn: ttl != usual}
	if t.closed {
		if one.isOwn {
			one.life.Close()
		}
		return context.Canceled
	}
	t.all[name] = one
	return nil
}

func (t *table) drop(name string) { t.all[name].life.Close() }
