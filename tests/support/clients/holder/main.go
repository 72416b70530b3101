// Command holder plays the clients that --pid and --local must tell apart.
//
// Usage: holder ENDPOINT ROLE LOCK. It prints one JSON event per line. CACERT names the CA for
// TLS, and HEAP_MB adds that much live heap. It also builds with Go 1.17 and client 3.5.1.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"math/rand"
	"net"
	"net/http"
	_ "net/http/pprof"
	"os"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const ttl = 6

var kept []interface{}

func main() {
	config := clientv3.Config{Endpoints: os.Args[1:2], DialTimeout: 20 * time.Second, TLS: trust()}
	client, err := clientv3.New(config)
	check(err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	go http.Serve(listener, nil)
	fmt.Printf("{\"event\": \"started\", \"pprof\": %q, \"pid\": %d}\n", listener.Addr(), os.Getpid())
	fillHeap()
	roles := map[string]func(*clientv3.Client, string){
		"leak": leak, "wait": wait, "observe": observe, "keepalive": keepAlive,
		"require-leader": requireLeader, "once": keepAliveOnce,
	}
	roles[os.Args[2]](client, os.Args[3])
	time.Sleep(time.Hour)
}

// leak is the reference leak: it never unlocks, never closes the session, and parks.
func leak(client *clientv3.Client, lock string) {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(ttl))
	check(err)
	mutex := concurrency.NewMutex(session, lock)
	check(mutex.Lock(context.Background()))
	fmt.Printf("{\"event\": \"ready\", \"lease\": \"%016x\"}\n", session.Lease())
	select {}
}

func wait(client *clientv3.Client, lock string) {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(ttl))
	check(err)
	defer session.Close()
	ready(session.Lease())
	check(concurrency.NewMutex(session, lock).Lock(context.Background()))
}

// observe keeps the lease IDs of the lock's queue as map keys, beside a lease of its own.
func observe(client *clientv3.Client, lock string) {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(ttl))
	check(err)
	defer session.Close()
	queue, err := client.Get(context.Background(), lock, clientv3.WithPrefix())
	check(err)
	seen := map[clientv3.LeaseID]*clientv3.LeaseTimeToLiveResponse{}
	for _, key := range queue.Kvs {
		lease := clientv3.LeaseID(key.Lease)
		seen[lease], err = client.TimeToLive(context.Background(), lease)
		check(err)
	}
	kept = append(kept, queue, seen)
	ready(session.Lease())
	time.Sleep(time.Hour)
}

// keepAlive keeps 30 leases alive without a session. Newer clients start no goroutine for a
// context that cannot be canceled, so a goroutine dump shows only the first.
func keepAlive(client *clientv3.Client, _ string) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for i := 0; i < 30; i++ {
		lease, err := client.Grant(ctx, ttl)
		check(err)
		responses, err := client.KeepAlive(ctx, lease.ID)
		check(err)
		go func() {
			for range responses {
			}
		}()
		ready(lease.ID)
		ctx = context.TODO()
	}
	time.Sleep(time.Hour)
}

// requireLeader takes the end of its keepalive channel for the end of its lease. When the member
// loses its leader, the client closes that channel, but goes on renewing the lease.
func requireLeader(client *clientv3.Client, lock string) {
	ctx := context.Background()
	lease, err := client.Grant(ctx, 60)
	check(err)
	_, err = client.Put(ctx, fmt.Sprintf("%s/%x", lock, lease.ID), "", clientv3.WithLease(lease.ID))
	check(err)
	responses, err := client.KeepAlive(clientv3.WithRequireLeader(ctx), lease.ID)
	check(err)
	<-responses
	ready(lease.ID)
	for range responses {
	}
	fmt.Println(`{"event": "closed"}`)
}

// keepAliveOnce renews its lease in a loop of its own, so the client's keepalive map stays empty.
func keepAliveOnce(client *clientv3.Client, lock string) {
	ctx := context.Background()
	lease, err := client.Grant(ctx, 60)
	check(err)
	_, err = client.Put(ctx, fmt.Sprintf("%s/%x", lock, lease.ID), "", clientv3.WithLease(lease.ID))
	check(err)
	ready(lease.ID)
	for range time.Tick(200 * time.Millisecond) {
		_, err = client.KeepAliveOnce(ctx, lease.ID)
		check(err)
	}
}

// fillHeap allocates random bytes, which are the slowest kind of memory to search.
func fillHeap() {
	megabytes, _ := strconv.Atoi(os.Getenv("HEAP_MB"))
	random := make([]byte, 1<<20)
	rand.Read(random)
	for i := 0; i < megabytes; i++ {
		kept = append(kept, append([]byte(nil), random...))
	}
}

func trust() *tls.Config {
	if os.Getenv("CACERT") == "" {
		return nil
	}
	pem, err := os.ReadFile(os.Getenv("CACERT"))
	check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	return &tls.Config{RootCAs: roots}
}

func ready(lease clientv3.LeaseID) {
	fmt.Printf("{\"event\": \"ready\", \"lease\": \"%016x\"}\n", int64(lease))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
