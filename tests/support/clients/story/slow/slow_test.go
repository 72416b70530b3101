// Package slow has no leak. Its tests outlast the TTL of the lock that TestOrder leaks.
package slow

import (
	"os"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const ttlSeconds = 3

func connect(t *testing.T) *clientv3.Client {
	t.Parallel()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{os.Getenv("ETCD_ENDPOINTS")}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// hold keeps a lock for longer than its TTL, and closes its session when the test ends.
func hold(t *testing.T) *concurrency.Mutex {
	session, err := concurrency.NewSession(connect(t), concurrency.WithTTL(ttlSeconds))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { session.Close() })
	mutex := concurrency.NewMutex(session, os.Getenv("ETCD_PREFIX")+t.Name())
	if err := mutex.Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	time.Sleep((ttlSeconds + 1) * time.Second)
	return mutex
}

func TestUnlock(t *testing.T) {
	if err := hold(t).Unlock(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestCloseWithoutUnlock(t *testing.T) {
	hold(t)
}

// TestOutlastsTheOrderLock ends only once that lock is gone, whichever package starts first.
func TestOutlastsTheOrderLock(t *testing.T) {
	name := os.Getenv("ETCD_PREFIX") + "orders/"
	<-connect(t).Watch(t.Context(), name, clientv3.WithPrefix(), clientv3.WithRev(1), clientv3.WithFilterPut())
}
