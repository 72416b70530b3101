// A registration for the life of the process.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func enlist(c *clientv3.Client, where string) error {
	granted, err := c.Grant(context.Background(), 30)
	if err != nil {
		return err
	}
	if _, err = c.Put(context.Background(), where, "", clientv3.WithLease(granted.ID)); err != nil {
		return err
	}
	beats, err := c.KeepAlive(context.Background(), granted.ID)
	if err != nil {
		return err
	}
	go drain(beats)
	return nil
}
