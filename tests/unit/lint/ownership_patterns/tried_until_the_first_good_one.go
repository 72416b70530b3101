// Tried until the first good one.
package form

import (
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func persist(c *clientv3.Client) (life *concurrency.Session) {
	for n := 0; n < 9; n++ {
		var err error
		life, err = concurrency.NewSession(c)
		if life != nil && err == nil {
			return life
		}
	}
	return nil
}
