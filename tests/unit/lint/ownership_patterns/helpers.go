// Functions that the forms call.
package form

import (
	"context"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func work(ctx context.Context) bool { return ctx.Err() == nil }

func watch(ctx context.Context) error { return ctx.Err() }

func drain(answers <-chan *clientv3.LeaseKeepAliveResponse) {
	for each := range answers {
		log.Print(each.TTL)
	}
}
