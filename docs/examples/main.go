// Command orders saves one order a second under an etcd lock.
//
// It has a bug: see docs/guides/tutorial.md.
package main

import (
	"errors"
	"flag"
	"log"
	"net/http"
	_ "net/http/pprof"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/orders/dlock"
)

func saveOrder(client *clientv3.Client, id int) error {
	lock, err := dlock.Acquire(client, "orders")
	if err != nil {
		return err
	}
	if err := write(lock.Lost(), id); err != nil {
		return err
	}
	lock.Release()
	return nil
}

// write stands in for the real work. Every fifth order is invalid.
func write(lost <-chan struct{}, id int) error {
	select {
	case <-time.After(700 * time.Millisecond):
	case <-lost:
		return errors.New("lost the lock")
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
