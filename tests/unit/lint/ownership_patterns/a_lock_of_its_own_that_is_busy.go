// A lock of its own that is busy.
package form

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

type latch struct {
	etcd *clientv3.Client
	stop context.CancelFunc
}

func (l *latch) TryLock(key string) (bool, error) {
	granted, err := l.etcd.Grant(context.Background(), 9)
	if err != nil {
		return false, err
	}
	life, stop := context.WithCancel(context.Background())
	l.stop = stop
	beats, err := l.etcd.KeepAlive(life, granted.ID) // want lease-not-revoked
	if err != nil {
		return false, err
	}
	go drain(beats)
	if !put(l.etcd, key, granted.ID) {
		return false, nil
	}
	return true, nil
}

func put(c *clientv3.Client, key string, id clientv3.LeaseID) bool { return key != "" }

func (l *latch) Unlock() { l.stop() }
