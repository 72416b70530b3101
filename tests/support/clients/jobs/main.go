// Command jobs holds healthy locks on one shared session, beside goroutines that only wait for them.
//
// Usage: jobs ENDPOINT. It prints one JSON event per line.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	_ "net/http/pprof"
	"os"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var (
	ctx    = context.Background()
	gates  sync.Map // etcd cannot tell the goroutines of one session apart
	stored sync.Map
)

func acquire(s *concurrency.Session, name string) (*concurrency.Mutex, error) {
	gate, _ := gates.LoadOrStore(fmt.Sprint(s.Lease(), name), make(chan bool, 1))
	gate.(chan bool) <- true
	m := concurrency.NewMutex(s, name)
	if err := m.Lock(ctx); err != nil {
		return nil, err
	}
	return m, nil
}

func withLock(s *concurrency.Session, name string, job func()) {
	m, err := acquire(s, name)
	check(err)
	defer m.Unlock(context.Background())
	job()
}

// count works inside the function that locks.
func count(s *concurrency.Session, id string) {
	m, err := acquire(s, "/app/stock/"+id)
	check(err)
	defer m.Unlock(context.Background())
	work()
}

// bake works in a closure.
func bake(s *concurrency.Session, id string) {
	withLock(s, "/app/oven/"+id, func() {
		work()
	})
}

// brew works in a named callback of the same helper.
func brew(s *concurrency.Session, id string) {
	withLock(s, "/app/cask/"+id, work)
}

// fire hands its lock to a goroutine, and returns.
func fire(s *concurrency.Session, id string) {
	m, err := acquire(s, "/app/kiln/"+id)
	check(err)
	go soak(m)
}

func soak(m *concurrency.Mutex) {
	defer m.Unlock(context.Background())
	work()
}

// open stores its lock. The server that it starts first has nothing to do with it.
func open(s *concurrency.Session, id string) {
	go func() {
		time.Sleep(time.Hour)
	}()
	m, err := acquire(s, "/app/vault/"+id)
	check(err)
	stored.Store("vault", m)
	emit("locked")
}

// moor stores its lock too, and polls for it.
func moor(s *concurrency.Session, id string) {
	m := concurrency.NewMutex(s, "/app/dock/"+id)
	for {
		if m.TryLock(ctx) == nil {
			break
		}
		emit("refused")
		time.Sleep(time.Hour)
	}
	stored.Store("dock", m)
	emit("locked")
}

func work() {
	emit("locked")
	time.Sleep(time.Hour)
}

func main() {
	client, err := clientv3.New(clientv3.Config{Endpoints: os.Args[1:], DialTimeout: time.Minute})
	check(err)
	shared, err := concurrency.NewSession(client, concurrency.WithTTL(6))
	check(err)
	other, err := concurrency.NewSession(client, concurrency.WithTTL(6))
	check(err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	fmt.Printf(`{"event": "started", "pid": %d, "pprof": "%s"}`+"\n", os.Getpid(), listener.Addr())

	open(shared, "1")
	moor(shared, "1")
	fire(shared, "1")
	go count(shared, "1")
	go bake(shared, "1")
	go brew(shared, "1")

	go open(shared, "1") // waits at the gate
	go open(other, "1")  // waits in etcd
	go moor(other, "1")
	check(http.Serve(listener, nil))
}

func emit(event string) { fmt.Printf(`{"event": "%s"}`+"\n", event) }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
