// Renewed again by each attempt.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func announce(c *clientv3.Client, where string) {
	for {
		granted, err := c.Grant(context.Background(), 30)
		if err != nil {
			continue
		}
		beats, err := c.KeepAlive(context.Background(), granted.ID) // want lease-not-revoked
		if err != nil {
			continue
		}
		if !write(c, where, granted.ID) {
			continue
		}
		for range beats {
		}
	}
}

func write(c *clientv3.Client, where string, id clientv3.LeaseID) bool { return where != "" }

func stop(c *clientv3.Client, id clientv3.LeaseID) { c.Revoke(context.Background(), id) }
