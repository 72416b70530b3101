// Sessions of a client that the caller of their maker closes.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func open(c *clientv3.Client) (*concurrency.Session, error) {
	return concurrency.NewSession(c)
}

func once(ctx context.Context, urls []string) error {
	own, err := clientv3.New(clientv3.Config{Endpoints: urls})
	if err != nil {
		return err
	}
	defer own.Close()
	life, err := open(own)
	if err != nil {
		return err
	}
	return concurrency.NewMutex(life, "/w").Lock(ctx)
}

func leave(ctx context.Context, c *clientv3.Client) error {
	life, err := open(c) // want session-not-closed
	if err != nil {
		return err
	}
	return concurrency.NewMutex(life, "/w").Lock(ctx)
}
