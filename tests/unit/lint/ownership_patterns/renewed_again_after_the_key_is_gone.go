// Granted again after the key is gone, and with it the old lease.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func announce(c *clientv3.Client, where string) {
	for {
		found, err := c.Get(context.Background(), where)
		if err != nil {
			continue
		}
		if found.Count == 0 {
			granted, err := c.Grant(context.Background(), 30)
			if err != nil {
				continue
			}
			beats, err := c.KeepAlive(context.Background(), granted.ID)
			if err != nil {
				continue
			}
			go drain(beats)
		}
	}
}
