// Given up, while only the release revokes the lease of the session.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type latch struct {
	etcd  *clientv3.Client
	lease clientv3.LeaseID
	gate  *concurrency.Mutex
}

func (l *latch) Lock(ctx context.Context) error {
	granted, err := l.etcd.Grant(ctx, 9)
	if err != nil {
		return err
	}
	l.lease = granted.ID
	life, err := concurrency.NewSession(l.etcd, concurrency.WithLease(l.lease)) // want lock-error-leaves-session
	if err != nil {
		return err
	}
	l.gate = concurrency.NewMutex(life, "/w")
	if err := l.gate.Lock(ctx); err != nil {
		return err
	}
	return nil
}

func (l *latch) Unlock(ctx context.Context) { l.etcd.Revoke(ctx, l.lease) }
