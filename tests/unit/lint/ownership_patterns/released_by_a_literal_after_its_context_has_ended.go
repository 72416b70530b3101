// A helper hands out a function that unlocks with the context that limited the wait.
package form

import (
	"context"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"
)

func returned(ctx context.Context, m *concurrency.Mutex) (func() error, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := m.Lock(ctx); err != nil {
		return nil, err
	}
	return func() error { return m.Unlock(ctx) }, nil // want canceled-release
}

func inVariable(ctx context.Context, m *concurrency.Mutex) (func(), error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	unlock := func() { m.Unlock(ctx) } // want canceled-release
	return unlock, m.Lock(ctx)
}

type guard struct{ unlock func() error }

func (g *guard) inField(ctx context.Context, m *concurrency.Mutex) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	g.unlock = func() error { return m.Unlock(ctx) } // want canceled-release
	return m.Lock(ctx)
}

func withDeadline(ctx context.Context, m *concurrency.Mutex) (func(), error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	if err := m.Lock(ctx); err != nil {
		cancel()
		return nil, err
	}
	return func() {
		defer cancel()
		m.Unlock(ctx) // want canceled-release
	}, nil
}
