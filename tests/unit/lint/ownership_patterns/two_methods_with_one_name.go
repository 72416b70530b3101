// Closing the session in one type's Run does not release the lock in another type's Run.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type Backup struct{ cli *clientv3.Client }

func (b *Backup) Run(ctx context.Context) error {
	s, err := concurrency.NewSession(b.cli) // want session-not-closed
	if err != nil {
		return err
	}
	m := concurrency.NewMutex(s, "/backup")
	if err := m.Lock(ctx); err != nil {
		return err
	}
	return m.Unlock(ctx)
}

type Billing struct{ session *concurrency.Session }

func (b *Billing) Run(ctx context.Context) error {
	m := concurrency.NewMutex(b.session, "/billing")
	if err := m.Lock(ctx); err != nil { // want lock-not-released
		return err
	}
	if err := watch(ctx); err != nil {
		return err
	}
	return m.Unlock(ctx)
}
