// A renewal that is ended as soon as the next one is there.
package form

import (
	"context"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"
)

type record struct {
	etcd  *clientv3.Client
	stop  context.CancelFunc
	beats <-chan *clientv3.LeaseKeepAliveResponse
}

func (r *record) grant() error {
	granted, err := r.etcd.Grant(context.Background(), 30)
	if err != nil {
		return err
	}
	life, stop := context.WithCancel(context.Background())
	beats, err := r.etcd.KeepAlive(life, granted.ID)
	if err != nil {
		stop()
		return err
	}
	if r.stop != nil {
		r.stop()
	}
	r.stop, r.beats = stop, beats
	return nil
}

func (r *record) serve() {
	for range r.beats {
		if r.grant() != nil {
			log.Print("again")
		}
	}
}
