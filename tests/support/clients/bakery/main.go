// Command bakery mixes leaked sessions with healthy ones that look the same in etcd.
//
// Usage: bakery ENDPOINT leaky|healthy [USER PASSWORD]. It prints one JSON event per line. On
// SIGUSR1, it uses each healthy session, and reports how many still work and how many goroutines it
// has.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	ttlSeconds     = 6
	poolSize       = 4
	leakedRequests = 6
)

var (
	ctx  = context.Background()
	pool []*concurrency.Session
	// The goroutines that acquired these locks have ended, as a leak's has.
	jobs = map[string]*concurrency.Mutex{}
)

func newSession(client *clientv3.Client) *concurrency.Session {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(ttlSeconds))
	check(err)
	return session
}

// order leaks its session, and also the lock if it acquires that.
func order(client *clientv3.Client) {
	timeout, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = concurrency.NewMutex(newSession(client), "/bakery/orders").Lock(timeout)
}

func startJob(client *clientv3.Client, name string) {
	mutex := concurrency.NewMutex(newSession(client), name)
	check(mutex.Lock(ctx))
	jobs[name] = mutex
}

// lead wins an election and drops its session, as healthy leaders do.
func lead(client *clientv3.Client) {
	check(concurrency.NewElection(newSession(client), "/bakery/planner").Campaign(ctx, "bakery-1"))
}

func inGoroutine(work func()) {
	done := make(chan bool)
	go func() {
		defer close(done)
		work()
	}()
	<-done
}

func report(client *clientv3.Client, event string) {
	working := 0
	for _, session := range pool {
		mutex := concurrency.NewMutex(session, "/pantry/flour")
		if mutex.Lock(ctx) == nil && mutex.Unlock(ctx) == nil {
			working++
		}
	}
	for _, mutex := range jobs {
		if response, err := client.Txn(ctx).If(mutex.IsOwner()).Commit(); err == nil && response.Succeeded {
			working++
		}
	}
	fmt.Printf(`{"event": %q, "pid": %d, "working": %d, "goroutines": %d}`+"\n",
		event, os.Getpid(), working, runtime.NumGoroutine())
}

func main() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	config := clientv3.Config{Endpoints: os.Args[1:2]}
	if len(os.Args) > 3 {
		config.Username, config.Password = os.Args[3], os.Args[4]
	}
	client, err := clientv3.New(config)
	check(err)
	for range poolSize {
		inGoroutine(func() { pool = append(pool, newSession(client)) })
	}
	if os.Args[2] == "leaky" {
		inGoroutine(func() { startJob(client, "/bakery/oven") })
		inGoroutine(func() { lead(client) })
		report(client, "normal")
		for range 1 + leakedRequests {
			inGoroutine(func() { order(client) })
		}
	}
	// A real service collects at least every two minutes.
	runtime.GC()
	runtime.GC()
	report(client, "ready")
	for range signals {
		report(client, "state")
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
