// A session that ends with the work, which the same function does.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func serve(ctx context.Context, c *clientv3.Client) error {
	short, stop := context.WithTimeout(ctx, 9)
	defer stop()
	life, err := concurrency.NewSession(c, concurrency.WithContext(short))
	if err != nil {
		return err
	}
	if err := concurrency.NewMutex(life, "/w").Lock(short); err != nil {
		return err
	}
	return watch(short)
}
