// Command handles holds healthy locks whose sessions outlive the function that created them. It
// also contains a leaking function, which nothing may blame for those locks.
//
// Usage: handles ENDPOINT. It prints one JSON event per line.
package main

import (
	"context"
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
	global *concurrency.Session
)

func handToWorker(name string) {
	session, err := concurrency.NewSession(client, ttl)
	check(err)
	check(concurrency.NewMutex(session, name).Lock(ctx))
	go func() {
		defer session.Close()
		work()
	}()
}

type handle struct{ session *concurrency.Session }

func (h *handle) release() { h.session.Close() }

func acquire(name string) *handle {
	session, err := concurrency.NewSession(client, ttl)
	check(err)
	check(concurrency.NewMutex(session, name).Lock(ctx))
	return &handle{session}
}

func useWrapper(name string) {
	lock := acquire(name)
	defer lock.release()
	work()
}

func keepInGlobal(name string) {
	session, err := concurrency.NewSession(client, ttl)
	check(err)
	check(concurrency.NewMutex(session, name).Lock(ctx))
	global = session
	locked()
}

func leak(name string) {
	session, err := concurrency.NewSession(client, ttl)
	check(err)
	concurrency.NewMutex(session, name)
}

func main() {
	var err error
	client, err = clientv3.NewFromURL(os.Args[1])
	check(err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	go http.Serve(listener, nil)
	fmt.Printf("{\"event\": \"started\", \"pprof\": %q, \"pid\": %d}\n", listener.Addr(), os.Getpid())
	leak("/app/unused")
	leak("/app/unused")
	go handToWorker("/app/worker")
	go useWrapper("/app/wrapper")
	keepInGlobal("/app/global")
	select {}
}

func work() {
	locked()
	time.Sleep(time.Hour)
}

func locked() { fmt.Println(`{"event": "locked"}`) }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
