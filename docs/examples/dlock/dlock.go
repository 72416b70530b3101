// Package dlock hands out etcd locks, each on a session of its own.
package dlock

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const prefix = "/my-lock/"

// Lock is held until Release is called.
type Lock struct {
	session *concurrency.Session
}

// Acquire waits up to three seconds for the named lock.
func Acquire(client *clientv3.Client, name string) (*Lock, error) {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	mutex := concurrency.NewMutex(session, prefix+name)
	if err := mutex.Lock(ctx); err != nil {
		session.Close()
		return nil, err
	}
	return &Lock{session: session}, nil
}

// Lost is closed if the lease expires, after which another client may hold the lock.
func (l *Lock) Lost() <-chan struct{} {
	return l.session.Done()
}

// Release revokes the session's lease, which deletes the lock's key.
func (l *Lock) Release() {
	l.session.Close()
}
