// Bills each tenant under a mutex of Go's concurrency package. service.py describes the protocol.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func bill(client *clientv3.Client, tenant string, items int) string {
	session, err := concurrency.NewSession(client)
	if err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	mutex := concurrency.NewMutex(session, "/billing/accounts/"+tenant)
	if err := mutex.Lock(ctx); err != nil {
		session.Close()
		return "busy"
	}
	if items == 0 {
		return "empty" // the bug: the lock is not released
	}
	time.Sleep(time.Duration(items) * 100 * time.Millisecond)
	if err := mutex.Unlock(context.Background()); err != nil {
		log.Fatal(err)
	}
	session.Close()
	return "done"
}

func main() {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{os.Args[1]},
		Username:  os.Getenv("ETCD_USER"),
		Password:  os.Getenv("ETCD_PASSWORD"),
	})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	for {
		var tenant string
		var items int
		if _, err := fmt.Scan(&tenant, &items); err != nil {
			return
		}
		fmt.Println(bill(client, tenant, items))
	}
}
