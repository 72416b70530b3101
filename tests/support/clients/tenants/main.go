// Command tenants holds leaked and healthy locks in one process. No session leaves its function.
//
// Usage: tenants ENDPOINT. It prints one JSON event per line. Tests find lines by their comments.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	_ "net/http/pprof"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var (
	client *clientv3.Client
	ctx    = context.Background()
	ttl    = concurrency.WithTTL(6)
)

func leakTenant(id string) {
	session, err := concurrency.NewSession(client, ttl) // leakTenant
	if err != nil {
		log.Fatal(err)
	}
	check(concurrency.NewMutex(session, "/app/tenant-"+id).Lock(ctx))
	locked()
}

// withLock is correct, however long the job takes.
func withLock(name string, job func()) {
	session, err := concurrency.NewSession(client, ttl)
	check(err)
	defer session.Close()
	check(concurrency.NewMutex(session, name).Lock(ctx))
	locked()
	job() // withLock
}

// descend runs a job at the bottom of a deep stack.
func descend(depth int, job func()) {
	if depth == 0 {
		job()
		return
	}
	descend(depth-1, job)
}

func sleep() { time.Sleep(time.Hour) }

func spin() {
	for {
	}
}

// lead locks for the life of the process, on purpose.
func lead() {
	session, err := concurrency.NewSession(client, ttl) // lead
	check(err)
	check(concurrency.NewMutex(session, "/app/leader").Lock(ctx))
	locked()
}

// reserve closes its session only if it succeeds.
func reserve(wait time.Duration) error {
	session, err := concurrency.NewSession(client, ttl) // reserve
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	if err := concurrency.NewMutex(session, "/app/reserve").Lock(limited); err != nil {
		return err
	}
	if wait > 0 {
		return errors.New("out of stock")
	}
	return session.Close()
}

// work leaks a lock and two more sessions, and then waits behind its own lock.
func work() {
	reserve(time.Minute)
	reserve(time.Second)
	reserve(time.Second)
	locked()
	reserve(time.Hour)
}

func main() {
	var err error
	client, err = clientv3.NewFromURL(os.Args[1])
	check(err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	go http.Serve(listener, nil)
	fmt.Printf("{\"event\": \"started\", \"pprof\": %q, \"pid\": %d}\n", listener.Addr(), os.Getpid())
	go withLock("/app/job", func() { descend(10, sleep) })
	go withLock("/app/busy", spin)
	go descend(80, func() { withLock("/app/deep", func() { descend(80, sleep) }) })
	go work()
	go func() {
		lead()
		sleep()
	}()
	leakTenant("a")
	select {}
}

func locked() { fmt.Println(`{"event": "locked"}`) }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
