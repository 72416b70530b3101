// Dropped with its object.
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

func build(c *clientv3.Client) (*worker, error) {
	life, err := concurrency.NewSession(c)
	return &worker{own: life}, err
}

func (w *worker) Close() { w.own.Close() }

func add(c *clientv3.Client, all map[string]*worker, id string) error {
	one, err := build(c) // want session-not-closed
	if err != nil {
		return err
	}
	if all[id] == nil {
		all[id] = one
	}
	return nil
}
