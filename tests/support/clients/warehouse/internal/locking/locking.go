// Package locking hides etcd's locks behind an interface.
package locking

import (
	"context"
	"fmt"
	"path"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// Locker hands out exclusive locks by name.
type Locker interface {
	Acquire(ctx context.Context, name string) (Held, error)
}

// Held is a lock until Release is called.
type Held interface {
	Release() error
}

type etcdLocker struct {
	client *clientv3.Client
	root   string
}

type etcdHeld struct {
	session *concurrency.Session
	mutex   *concurrency.Mutex
}

// New returns a Locker whose locks are under root.
func New(client *clientv3.Client, root string) Locker {
	return &etcdLocker{client: client, root: path.Join(root, "locks")}
}

func (l *etcdLocker) Acquire(ctx context.Context, name string) (Held, error) {
	session, err := concurrency.NewSession(l.client, concurrency.WithTTL(3))
	if err != nil {
		return nil, fmt.Errorf("open a session: %w", err)
	}
	mutex := concurrency.NewMutex(session, path.Join(l.root, name))
	if err := mutex.Lock(ctx); err != nil {
		session.Close()
		return nil, fmt.Errorf("lock %s: %w", name, err)
	}
	return &etcdHeld{session: session, mutex: mutex}, nil
}

func (h *etcdHeld) Release() error {
	defer h.session.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return h.mutex.Unlock(ctx)
}
