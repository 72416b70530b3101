// A client whose maker keeps a session, too.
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

func (w *worker) client(urls []string) (*clientv3.Client, error) {
	if w.etcd != nil {
		return w.etcd, nil
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: urls})
	if err != nil {
		return nil, err
	}
	life, err := concurrency.NewSession(c)
	if err != nil {
		return nil, err
	}
	w.etcd, w.own = c, life
	return c, nil
}

func (w *worker) check(urls []string) error {
	_, err := w.client(urls)
	return err
}

func (w *worker) Close() { w.own.Close() }
