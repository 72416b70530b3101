// A registration whose caller panics where it cannot serve.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func enlist(c *clientv3.Client, where string) (clientv3.LeaseID, error) {
	granted, err := c.Grant(context.Background(), 30)
	if err != nil {
		return 0, err
	}
	beats, err := c.KeepAlive(context.Background(), granted.ID)
	if err != nil {
		return 0, err
	}
	go drain(beats)
	return granted.ID, nil
}

func serve(ctx context.Context, c *clientv3.Client) {
	_, err := enlist(c, "/here")
	if err != nil {
		panic(err)
	}
	if err = watch(ctx); err != nil {
		panic(err)
	}
}
