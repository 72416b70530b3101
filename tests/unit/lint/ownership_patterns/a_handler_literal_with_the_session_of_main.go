// A handler locks on a session that outlives it, so only Unlock releases its lock.
package form

import (
	"context"
	"log"
	"net/http"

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
	http.HandleFunc("/leaks", func(w http.ResponseWriter, r *http.Request) {
		mutex := concurrency.NewMutex(session, "/orders")
		if err := mutex.Lock(r.Context()); err != nil { // want lock-not-released
			return
		}
		work(r.Context())
	})
	http.HandleFunc("/unlocks", func(w http.ResponseWriter, r *http.Request) {
		mutex := concurrency.NewMutex(session, "/mails")
		if err := mutex.Lock(r.Context()); err != nil {
			return
		}
		defer mutex.Unlock(context.Background())
		work(r.Context())
	})
	// Fixing this handler does not fix the first one, so its finding must not hide that.
	http.HandleFunc("/own-session", func(w http.ResponseWriter, r *http.Request) {
		own, err := concurrency.NewSession(client) // want repeated-session
		if err != nil {
			return
		}
		log.Print(own.Lease())
	})
	log.Print(http.ListenAndServe(":8080", nil))
}
