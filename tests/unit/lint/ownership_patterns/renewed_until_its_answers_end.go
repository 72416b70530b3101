// Renewed until its answers end.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func announce(c *clientv3.Client) {
	for {
		granted, err := c.Grant(context.Background(), 30)
		if err != nil {
			continue
		}
		beats, err := c.KeepAlive(context.Background(), granted.ID)
		if err != nil {
			continue
		}
		for range beats {
		}
	}
}
