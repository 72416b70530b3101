// Renewed on a client of its own that an error leaves open.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

type record struct{ etcd *clientv3.Client }

func enlist(urls []string) (*record, error) {
	c, err := clientv3.New(clientv3.Config{Endpoints: urls})
	if err != nil {
		return nil, err
	}
	granted, err := c.Grant(context.Background(), 30)
	if err != nil {
		c.Close()
		return nil, err
	}
	beats, err := c.KeepAlive(context.Background(), granted.ID) // want lease-not-revoked
	if err != nil {
		c.Close()
		return nil, err
	}
	if _, err := c.Put(context.Background(), "/here", "", clientv3.WithLease(granted.ID)); err != nil {
		return nil, err
	}
	for range beats {
		break
	}
	return &record{etcd: c}, nil
}

func (r *record) Stop() { r.etcd.Close() }
