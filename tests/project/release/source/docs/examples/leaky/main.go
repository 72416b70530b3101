// Command orders saves one order a second under an etcd lock.
//
// It has a bug: see docs/tutorial.md.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"net/http"
	_ "net/http/pprof"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func saveOrder(client *clientv3.Client, id int) error {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
	if err != nil {
		return err
	}
	mutex := concurrency.NewMutex(session, "/my-lock/orders")
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	if err := write(session.Ctx(), id); err != nil {
		return err
	}
	return session.Close() // revokes the lease, which releases the lock
}

// write stands in for the real work. Every fifth order is invalid.
func write(ctx context.Context, id int) error {
	select {
	case <-time.After(700 * time.Millisecond):
	case <-ctx.Done(): // the lease is lost
		return ctx.Err()
	}
	if id%5 == 0 {
		return errors.New("invalid address")
	}
	return nil
}

func main() {
	pprof := flag.String("pprof", "127.0.0.1:6060", "address of the pprof endpoint")
	flag.Parse()
	client, err := clientv3.NewFromURL(os.Getenv("ETCDCTL_ENDPOINTS"))
	if err != nil {
		log.Fatal(err)
	}
	go func() { log.Fatal(http.ListenAndServe(*pprof, nil)) }()
	for id := 1; ; id++ {
		go func() {
			if err := saveOrder(client, id); err != nil {
				log.Printf("order %d failed: %v", id, err)
				return
			}
			log.Printf("order %d saved", id)
		}()
		time.Sleep(time.Second)
	}
}
