// Each request leaks a session, although the function around the handler closes the client.
package form

import (
	"log"
	"net/http"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func main() {
	client, err := clientv3.New(clientv3.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	http.HandleFunc("/leaks", func(w http.ResponseWriter, r *http.Request) {
		session, err := concurrency.NewSession(client) // want repeated-session
		if err != nil {
			return
		}
		mutex := concurrency.NewMutex(session, "/my-lock/")
		if err := mutex.Lock(r.Context()); err != nil {
			return
		}
		work(r.Context())
	})
	http.HandleFunc("/closes", func(w http.ResponseWriter, r *http.Request) {
		session, err := concurrency.NewSession(client)
		if err != nil {
			return
		}
		defer session.Close()
		work(session.Ctx())
	})
	log.Fatal(http.ListenAndServe(":8080", nil))
}

func serve(mux *http.ServeMux) error {
	client, err := clientv3.New(clientv3.Config{})
	if err != nil {
		return err
	}
	defer client.Close()
	mux.HandleFunc("/leaks", func(w http.ResponseWriter, r *http.Request) {
		session, err := concurrency.NewSession(client) // want repeated-session
		if err != nil {
			return
		}
		log.Print(session.Lease())
	})
	mux.HandleFunc("/own-client", func(w http.ResponseWriter, r *http.Request) {
		own, err := clientv3.New(clientv3.Config{})
		if err != nil {
			return
		}
		defer own.Close()
		session, err := concurrency.NewSession(own)
		if err != nil {
			return
		}
		log.Print(session.Lease())
	})
	return http.ListenAndServe(":8080", mux)
}
