// Tried again although the last one is good.
package form

import (
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func insist(c *clientv3.Client) (life *concurrency.Session) {
	for n := 0; n < 9; n++ {
		var err error
		life, err = concurrency.NewSession(c) // want repeated-session
		if life == nil && err == nil {
			return nil
		}
	}
	return life
}
