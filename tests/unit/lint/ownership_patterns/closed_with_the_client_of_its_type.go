// Closed with the client of its type.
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
	beats, err := c.KeepAlive(context.Background(), granted.ID)
	if err != nil {
		c.Close()
		return nil, err
	}
	go drain(beats)
	return &record{etcd: c}, nil
}

func (r *record) Stop() { r.etcd.Close() }
