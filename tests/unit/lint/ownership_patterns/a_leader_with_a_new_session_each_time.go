// A leader that opens a session for each campaign.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func serve(ctx context.Context, c *clientv3.Client) {
	for ctx.Err() == nil {
		life, err := concurrency.NewSession(c) // want repeated-session
		if err != nil {
			continue
		}
		if concurrency.NewElection(life, "/seat").Campaign(ctx, "me") != nil {
			continue
		}
		work(ctx)
		life.Close()
	}
}
