// Used by a goroutine that a method of its struct starts.
package form

import (
	"context"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type worker struct {
	etcd *clientv3.Client
	own  *concurrency.Session
	gate *concurrency.Mutex
}

func (w *worker) dial() {
	life, err := concurrency.NewSession(w.etcd)
	if err != nil {
		panic(err)
	}
	w.own = life
}

func (w *worker) campaign(ctx context.Context) {
	w.gate = concurrency.NewMutex(w.own, "/w")
	go func() {
		for !work(ctx) {
			log.Print(w.gate.Lock(ctx))
		}
	}()
}

func run(ctx context.Context, c *clientv3.Client) {
	w := &worker{etcd: c}
	w.dial()
	w.campaign(ctx)
}

func (w *worker) Close() { w.own.Close() }
