package main

import (
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// keptAlive grants a lease, and renews it until it is revoked.
func keptAlive() clientv3.LeaseID {
	lease := must(client.Grant(ctx, ttl)).ID
	responses := must(client.KeepAlive(ctx, lease))
	go func() {
		for range responses {
		}
	}()
	return lease
}

// txnLock acquires a lock that is one key, and returns the lease whose end releases it.
func txnLock(key string) clientv3.LeaseID {
	lease := keptAlive()
	isFree := clientv3.Compare(clientv3.CreateRevision(key), "=", 0)
	put := clientv3.OpPut(key, "locked", clientv3.WithLease(lease))
	for !must(client.Txn(ctx).If(isFree).Then(put).Commit()).Succeeded {
		time.Sleep(shortJob)
	}
	return lease
}

func announce(prefix string) {
	must(client.Put(ctx, prefix+"workers/192.0.2.7", "", clientv3.WithLease(keptAlive())))
}

// plainKey does what `etcdctl put --lease` and `etcdctl lease keep-alive` do.
func plainKey(prefix string) func() {
	must(client.Put(ctx, prefix+"job1", "worker-1", clientv3.WithLease(keptAlive())))
	return nil
}

// plainKeyJobs deletes that key after each job.
func plainKeyJobs(prefix string) func() {
	announce(prefix)
	lease := clientv3.WithLease(keptAlive())
	return repeat(1, func() {
		must(client.Put(ctx, prefix+"job1", "worker-1", lease))
		time.Sleep(time.Second)
		must(client.Delete(ctx, prefix+"job1"))
	})
}

// txnLeak is a registered worker that never revokes the lease of its lock.
func txnLeak(prefix string) func() {
	announce(prefix)
	txnLock(prefix + "lock/backup")
	return nil
}

// txnJobs is txnLeak after the fix.
func txnJobs(prefix string) func() {
	announce(prefix)
	return repeat(1, func() {
		lease := txnLock(prefix + "lock/backup")
		time.Sleep(time.Second)
		must(client.Revoke(ctx, lease))
	})
}
