// Command examples runs the examples of docs/reference/lint-rules.md against an etcd, and prints what each leaves behind.
//
// tests/support/lint/examples.py adds a file for each example. All run at once, each below a prefix of its own.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/namespace"
)

// effort is longer than the short time-out of an example.
const effort = 700 * time.Millisecond

// A slow machine needs more time: the second argument is the factor.
var (
	patience = 3 * time.Second
	// settling is longer than the shortest TTL: what is still there afterwards is renewed.
	settling = 4 * time.Second
)

// example is a function of the page, and whether its work needs a lock.
type example struct {
	handle func(context.Context, *clientv3.Client) error
	locks  bool
	works  bool
}

// examples are those of the page by name.
var examples = map[string]example{}

// worlds are what an example meets: the work succeeds or fails, another client has the lock, the
// lease is lost while the example works, or the work is longer than the TTL.
var worlds = []string{"works", "fails", "taken", "lost", "long"}

// about has the only rule that a world is about.
var about = map[string]string{"lost": "lost-lock", "long": "session-ends-early"}

// place is one example in one world.
type place struct {
	world   string
	session *concurrency.Session
	revoke  func(context.Context, clientv3.LeaseID) (*clientv3.LeaseRevokeResponse, error)
	mutex   sync.Mutex
	leases  []clientv3.LeaseID
	worked  int
	kept    bool
}

type key struct{}

func main() {
	factor, err := strconv.Atoi(os.Args[2])
	must(err)
	patience *= time.Duration(factor)
	settling *= time.Duration(factor)
	found := map[string][]string{}
	var all sync.WaitGroup
	var mutex sync.Mutex
	for name, each := range examples {
		for _, world := range worlds {
			if rule := about[world]; rule != "" && !strings.HasPrefix(name, rule) {
				continue
			}
			all.Add(1)
			go func() {
				defer all.Done()
				left := run(os.Args[1], "/"+os.Args[2]+"/"+name+"/"+world, world, each)
				mutex.Lock()
				defer mutex.Unlock()
				for _, what := range left {
					found[name] = append(found[name], world+": "+what)
				}
			}()
		}
	}
	all.Wait()
	must(json.NewEncoder(os.Stdout).Encode(found))
}

// run returns what an example leaves behind.
func run(endpoint, prefix, world string, each example) []string {
	here := &place{world: world}
	client, raw := open(endpoint, prefix, here), open(endpoint, prefix, nil)
	defer client.Close()
	defer raw.Close()
	other, err := concurrency.NewSession(raw)
	must(err)
	if world == "taken" {
		must(concurrency.NewMutex(other, "/my-lock/orders").Lock(context.Background()))
	}
	here.revoke = raw.Revoke
	here.session, err = concurrency.NewSession(raw)
	must(err)
	limit := patience
	if world == "long" {
		limit += settling
	}
	ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), key{}, here), limit)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- each.handle(ctx, client) }()
	var left []string
	select {
	case <-done:
	case <-time.After(limit + time.Second):
		left = append(left, "does not return")
	}
	left = append(left, here.unguarded(each)...)
	deadline := time.Now().Add(settling)
	for len(here.left(raw, other)) > 0 && time.Now().Before(deadline) {
		time.Sleep(effort)
	}
	return append(left, here.left(raw, other)...)
}

// unguarded returns what was wrong with the work itself.
func (p *place) unguarded(each example) []string {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	switch {
	case p.worked > 0 && p.world == "taken" && each.locks:
		return []string{"work without the lock"}
	case p.worked == 0 && p.world == "works" && each.works:
		return []string{"no work although the lock is free"}
	case p.kept:
		return []string{"work after the lock was lost"}
	}
	return nil
}

// left returns the leases and keys that are still there.
func (p *place) left(client *clientv3.Client, other *concurrency.Session) (found []string) {
	ctx := context.Background()
	p.mutex.Lock()
	defer p.mutex.Unlock()
	for _, id := range p.leases {
		answer, err := client.TimeToLive(ctx, id)
		must(err)
		if answer.TTL > 0 {
			found = append(found, "a lease")
		}
	}
	answer, err := client.Get(ctx, "/", clientv3.WithPrefix())
	must(err)
	for _, each := range answer.Kvs {
		if each.Lease != int64(other.Lease()) {
			found = append(found, "a key")
		}
	}
	return found
}

// recorder remembers the leases that an example grants.
type recorder struct {
	clientv3.Lease
	place *place
}

func (r recorder) Grant(ctx context.Context, ttl int64) (*clientv3.LeaseGrantResponse, error) {
	answer, err := r.Lease.Grant(ctx, ttl)
	if err == nil {
		r.place.mutex.Lock()
		defer r.place.mutex.Unlock()
		r.place.leases = append(r.place.leases, answer.ID)
	}
	return answer, err
}

func open(endpoint, prefix string, here *place) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: 5 * time.Second})
	must(err)
	client.KV = namespace.NewKV(client.KV, prefix)
	client.Watcher = namespace.NewWatcher(client.Watcher, prefix)
	client.Lease = namespace.NewLease(client.Lease, prefix)
	if here != nil {
		client.Lease = recorder{client.Lease, here}
	}
	return client
}

// work is what the lock guards.
func work(ctx context.Context) error {
	here := ctx.Value(key{}).(*place)
	here.mutex.Lock()
	defer here.mutex.Unlock()
	here.worked++
	time.Sleep(effort)
	if here.world == "fails" {
		return errors.New("the work failed")
	}
	if here.world == "lost" {
		here.lose(ctx)
	}
	if here.world == "long" {
		here.outlast()
	}
	return nil
}

// lose ends the leases of the example, and waits for it to notice.
func (p *place) lose(ctx context.Context) {
	for _, id := range p.leases {
		_, err := p.revoke(context.Background(), id)
		must(err)
	}
	select {
	case <-ctx.Done():
	case <-time.After(patience / 2):
		p.kept = len(p.leases) > 0
	}
}

// outlast works longer than the TTL, and looks whether the lease was renewed.
func (p *place) outlast() {
	time.Sleep(settling)
	for _, id := range p.leases {
		answer, err := p.session.Client().TimeToLive(context.Background(), id)
		must(err)
		p.kept = p.kept || answer.TTL <= 0
	}
}

// shared returns a session that lives on.
func shared(ctx context.Context) *concurrency.Session {
	return ctx.Value(key{}).(*place).session
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
