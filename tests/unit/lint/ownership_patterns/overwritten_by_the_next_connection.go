// Overwritten by the next connection.
package form

import (
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type worker struct {
	etcd *clientv3.Client
	own  *concurrency.Session
	gate *concurrency.Mutex
}

func (w *worker) dial() error {
	life, err := concurrency.NewSession(w.etcd)
	w.own = life
	return err
}

func (w *worker) serve(jobs chan int) {
	for range jobs {
		if w.dial() == nil { // want repeated-session
			log.Print(w.own.Lease())
		}
	}
	w.own.Close()
}
