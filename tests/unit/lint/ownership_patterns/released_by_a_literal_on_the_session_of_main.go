// main closes its session only when the process ends, so that makes up for no failed Unlock.
package form

import (
	"context"
	"log"
	"net/http"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var client *clientv3.Client

func main() {
	session, err := concurrency.NewSession(client)
	if err != nil {
		log.Fatal(err)
	}
	defer session.Close()
	go func() {
		for range time.Tick(time.Minute) {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			mutex := concurrency.NewMutex(session, "/reports")
			if err := mutex.Lock(ctx); err == nil {
				work(ctx)
				mutex.Unlock(ctx) // want canceled-release
			}
			cancel()
		}
	}()
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		mutex := concurrency.NewMutex(session, "/orders")
		if err := mutex.Lock(r.Context()); err != nil {
			return
		}
		defer mutex.Unlock(r.Context()) // want canceled-release
		work(r.Context())
	})
	log.Print(http.ListenAndServe(":8080", nil))
}
