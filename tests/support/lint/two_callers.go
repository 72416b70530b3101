// Runs each case with two callers, and prints what it leaves behind in etcd.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	// IMPORTS
)

type run func(context.Context, *concurrency.Session, string, func() error) error

var cases = map[string]run{
	// CASES
}

// grants records the leases that a client is granted.
type grants struct {
	clientv3.Lease
	ids []clientv3.LeaseID
}

func (g *grants) Grant(ctx context.Context, ttl int64) (*clientv3.LeaseGrantResponse, error) {
	granted, err := g.Lease.Grant(ctx, ttl)
	if err == nil {
		g.ids = append(g.ids, granted.ID)
	}
	return granted, err
}

// watches reports each watch. Lock starts one once it is queued, and from then on cleans up.
type watches struct {
	clientv3.Watcher
	onWatch func()
}

func (w watches) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	defer w.onWatch()
	return w.Watcher.Watch(ctx, key, opts...)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func try(name string, work run) map[string]any {
	background := context.Background()
	client := must(clientv3.New(clientv3.Config{Endpoints: os.Args[1:2]}))
	defer client.Close()
	first, second := must(concurrency.NewSession(client)), must(concurrency.NewSession(client))
	defer first.Close()
	defer second.Close()
	granted := &grants{Lease: client.Lease}
	client.Lease = granted
	keys := func() int64 {
		return must(client.Get(background, name+"/", clientv3.WithPrefix())).Count
	}

	// The second caller tries while the first works, and gives up once it is queued.
	worked, overlapped := false, false
	work(background, first, name, func() error {
		worked = true
		waiting, giveUp := context.WithCancel(background)
		defer giveUp()
		client.Watcher = watches{client.Watcher, giveUp}
		work(waiting, second, name, func() error { overlapped = true; return nil })
		return nil
	})

	// The work fails, because its caller has gone.
	if keys() == 0 {
		canceled, cancel := context.WithCancel(background)
		work(canceled, first, name, func() error { cancel(); return errors.New("failed") })
		cancel()
	}

	left := keys()
	for _, id := range granted.ids {
		if _, err := client.Revoke(background, id); err == nil {
			left++
		}
	}
	return map[string]any{"leaks": left > 0, "excludes": worked && !overlapped}
}

func main() {
	results := map[string]any{}
	for name, work := range cases {
		results[name] = try(os.Args[2]+name, work)
	}
	json.NewEncoder(os.Stdout).Encode(results)
}
