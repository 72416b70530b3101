// A function literal unlocks with a context that is still live, or its session is closed anyway.
package form

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func ownDeadline(ctx context.Context, m *concurrency.Mutex) (func() error, error) {
	unlock := func() error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		return m.Unlock(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return unlock, m.Lock(ctx)
}

func detached(ctx context.Context, m *concurrency.Mutex) (func() error, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return func() error { return m.Unlock(context.WithoutCancel(ctx)) }, m.Lock(ctx)
}

func calledInTime(ctx context.Context, m *concurrency.Mutex) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := m.Lock(ctx); err != nil {
		return err
	}
	return retry(func() error { return m.Unlock(ctx) })
}

func retry(attempt func() error) error { return attempt() }

func closedByTheLiteral(ctx context.Context, client *clientv3.Client) (func(), error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	s, err := concurrency.NewSession(client)
	if err != nil {
		return nil, err
	}
	m := concurrency.NewMutex(s, "/a")
	if err := m.Lock(ctx); err != nil {
		s.Close()
		return nil, err
	}
	return func() {
		m.Unlock(ctx)
		s.Close()
	}, nil
}

func closedAroundTheLiteral(ctx context.Context, client *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	s, err := concurrency.NewSession(client)
	if err != nil {
		return err
	}
	defer s.Close()
	m := concurrency.NewMutex(s, "/b")
	if err := m.Lock(ctx); err != nil {
		return err
	}
	return retry(func() error { return m.Unlock(ctx) })
}

func canceledByTheLiteral(m *concurrency.Mutex) (func(), error) {
	ctx, cancel := context.WithCancel(context.Background())
	if err := m.Lock(ctx); err != nil {
		cancel()
		return nil, err
	}
	return func() {
		defer cancel()
		m.Unlock(ctx)
	}, nil
}
