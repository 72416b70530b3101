// Command styles holds etcd locks as services do, beside their tickers, servers and signal handlers.
//
// Usage: styles ENDPOINT SCENE PERIOD
//
// It prints one JSON line for each lock and lease, and then "ready". From then on it collects garbage
// once in each PERIOD. The tests also build it with client 3.4, by changing the import paths.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"runtime"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var (
	client  *clientv3.Client
	ctx     = context.Background()
	never   = make(chan struct{})
	kept    sync.Map
	pending sync.WaitGroup // what the scene has yet to set up
	scenes  = map[string]func(){"holders": holdInEachStyle, "waits": waitInEachWay, "leaks": leak, "leases": openLeases}
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func emit(event map[string]string) { fmt.Println(string(must(json.Marshal(event)))) }

func open() *concurrency.Session {
	return must(concurrency.NewSession(client, concurrency.WithTTL(15)))
}

// announce is called once for each lock that the scene has counted in `pending`.
func announce(name, key string) {
	revision := must(client.Get(ctx, key)).Kvs[0].CreateRevision
	emit(map[string]string{"event": "locked", "name": name, "key": key, "revision": fmt.Sprint(revision)})
	pending.Done()
}

func take(session *concurrency.Session, name string) *concurrency.Mutex {
	mutex := concurrency.NewMutex(session, "/styles/"+name)
	must(0, mutex.Lock(ctx))
	announce(name, mutex.Key())
	return mutex
}

// serve answers HTTP requests, and returns its URL.
func serve(handler http.HandlerFunc) string {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go http.Serve(listener, handler)
	return "http://" + listener.Addr().String()
}

func awaitSignal() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR2)
	<-signals
}

func main() {
	client = must(clientv3.New(clientv3.Config{Endpoints: os.Args[1:2]}))
	period := must(time.ParseDuration(os.Args[3]))
	scenes[os.Args[2]]()
	pending.Wait()
	time.Sleep(200 * time.Millisecond) // for the functions that announced a leak to return
	runtime.GC()
	runtime.GC()
	emit(map[string]string{"event": "ready", "pid": fmt.Sprint(os.Getpid())})
	go func() {
		for range time.Tick(period) {
			runtime.GC()
			emit(map[string]string{"event": "collected"})
		}
	}()
	awaitSignal()
}
