// Closed by a literal, but only where an error is returned.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func keep(ctx context.Context, c *clientv3.Client) (err error) {
	life, err := concurrency.NewSession(c) // want session-not-closed
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			life.Close()
		}
	}()
	if err = watch(ctx); err != nil {
		return err
	}
	return nil
}
