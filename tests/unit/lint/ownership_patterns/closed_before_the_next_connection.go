// Closed before the next connection.
package form

import (
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type worker struct {
	etcd *clientv3.Client
	own  *concurrency.Session
	gate *concurrency.Mutex
}

func (w *worker) dial() error {
	if w.own != nil {
		w.own.Close()
	}
	life, err := concurrency.NewSession(w.etcd)
	w.own = life
	return err
}

func (w *worker) serve(jobs chan int) {
	for range jobs {
		w.dial()
	}
	w.own.Close()
}
