// Closed by a literal with an error of its own.
package form

import (
	"context"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func keep(ctx context.Context, c *clientv3.Client) (err error) {
	life, err := concurrency.NewSession(c)
	if err != nil {
		return err
	}
	defer func() {
		if err := life.Close(); err != nil {
			log.Print(err)
		}
	}()
	return watch(ctx)
}
