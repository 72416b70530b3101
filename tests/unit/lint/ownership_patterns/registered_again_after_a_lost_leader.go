package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func register(ctx context.Context, client *clientv3.Client) {
	for {
		lease, err := client.Grant(ctx, 10)
		if err != nil {
			return
		}
		responses, err := client.KeepAlive(clientv3.WithRequireLeader(ctx), lease.ID) // want keep-alive-not-stopped
		if err != nil {
			return
		}
		for range responses {
		}
	}
}

func registerWithItsOwnContext(ctx context.Context, client *clientv3.Client) {
	for {
		lease, err := client.Grant(ctx, 10)
		if err != nil {
			return
		}
		renewing, stop := context.WithCancel(ctx)
		responses, err := client.KeepAlive(clientv3.WithRequireLeader(renewing), lease.ID)
		if err == nil {
			for range responses {
			}
		}
		stop()
	}
}

func registerOnce(ctx context.Context, client *clientv3.Client, id clientv3.LeaseID) error {
	responses, err := client.KeepAlive(clientv3.WithRequireLeader(ctx), id)
	if err != nil {
		return err
	}
	for range responses {
	}
	return ctx.Err()
}

func retryOnlyUntilRegistered(ctx context.Context, client *clientv3.Client) {
	for {
		lease, err := client.Grant(ctx, 10)
		if err != nil {
			continue
		}
		responses, err := client.KeepAlive(clientv3.WithRequireLeader(ctx), lease.ID)
		if err != nil {
			continue
		}
		for range responses {
		}
		panic("the registration is lost")
	}
}
