// A registration whose renewal ends with the function.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func enlist(c *clientv3.Client, where string) error {
	ctx, stop := context.WithTimeout(context.Background(), 9)
	defer stop()
	granted, err := c.Grant(ctx, 30)
	if err != nil {
		return err
	}
	beats, err := c.KeepAlive(ctx, granted.ID) // want session-ends-early
	if err != nil {
		return err
	}
	go drain(beats)
	_, err = c.Put(ctx, where, "", clientv3.WithLease(granted.ID))
	return err
}
