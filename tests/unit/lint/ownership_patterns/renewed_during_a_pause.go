// Renewed while the function waits, and then revoked.
package form

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func show(c *clientv3.Client) error {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	granted, err := c.Grant(ctx, 2)
	if err != nil {
		return err
	}
	beats, err := c.KeepAlive(ctx, granted.ID)
	if err != nil {
		return err
	}
	go drain(beats)
	time.Sleep(9 * time.Second)
	return nil
}

func revoked(c *clientv3.Client) error {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	granted, err := c.Grant(ctx, 2)
	if err != nil {
		return err
	}
	defer c.Revoke(context.Background(), granted.ID)
	beats, err := c.KeepAlive(ctx, granted.ID)
	go drain(beats)
	return err
}
