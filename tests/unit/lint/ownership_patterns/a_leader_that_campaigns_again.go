// A leader that campaigns again.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func serve(ctx context.Context, c *clientv3.Client) error {
	life, err := concurrency.NewSession(c)
	if err != nil {
		return err
	}
	defer life.Close()
	seat := concurrency.NewElection(life, "/seat")
	for ctx.Err() == nil {
		if seat.Campaign(ctx, "me") == nil && work(ctx) {
			return seat.Resign(context.Background())
		}
	}
	return nil
}
