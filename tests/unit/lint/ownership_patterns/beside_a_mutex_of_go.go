// A method that opens a session, with the name of a method of Go's own mutex beside it.
package form

import (
	"context"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type locker struct{ etcd *clientv3.Client }

type held struct {
	life *concurrency.Session
	gate *concurrency.Mutex
}

func (l *locker) Lock(ctx context.Context) (*held, error) {
	life, err := concurrency.NewSession(l.etcd)
	if err != nil {
		return nil, err
	}
	gate := concurrency.NewMutex(life, "/w")
	if err := gate.Lock(ctx); err != nil {
		life.Close()
		return nil, err
	}
	return &held{life, gate}, nil
}

func (h *held) Close() { h.life.Close() }

type counter struct {
	gate sync.Mutex
	n    int
}

func (c *counter) add() int {
	c.gate.Lock()
	c.n++
	c.gate.Unlock()
	return c.n
}
