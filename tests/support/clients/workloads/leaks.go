package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// reference is the leak that lockdoctor was built for: a session with the default TTL that is never
// closed, and a lock that is never unlocked.
func reference(name string) func() {
	session := must(concurrency.NewSession(client))
	attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	check(concurrency.NewMutex(session, name).Lock(attempt))
	return nil
}

// perRequest is the same code in a request handler. The first request keeps the lock, and every
// later one times out and leaves its session behind.
func perRequest(name string) func() {
	lock(newSession(), name)
	requests := repeat(3, func() { lockWithin(newSession(), name, 1500*time.Millisecond) })
	requests()
	return requests
}

// earlyReturn unlocks after each job, until one fails and returns before the Unlock.
func earlyReturn(name string) func() {
	session := newSession()
	times(5, func() { work(lock(session, name), 50*time.Millisecond) })
	lock(session, name)
	return nil
}

// stuckQueue leaks the lock in front of three workers that wait without a timeout.
func stuckQueue(name string) func() {
	lock(newSession(), name)
	times(3, func() { go lock(newSession(), name) })
	waitForKeys(name, 4)
	return nil
}

// failedRequest is correct code that times out behind a leaked lock.
func failedRequest(name string, timeout time.Duration) {
	session := newSession()
	work(lockWithin(session, name, timeout), 0)
	check(session.Close())
}

// failingRequests leaks the lock, so that a correct service fails every request. No two checks meet
// the same waiter.
func failingRequests(name string) func() {
	lock(newSession(), name)
	return repeat(2, func() { failedRequest(name, time.Second) })
}

// gaveUpEarlier leaks the lock. Five callers gave up before lockdoctor first ran.
func gaveUpEarlier(name string) func() {
	lock(newSession(), name)
	times(5, func() { failedRequest(name, 300*time.Millisecond) })
	return nil
}

// gaveUpBetweenChecks leaks the lock. Callers give up only while lockdoctor is not running.
func gaveUpBetweenChecks(name string) func() {
	lock(newSession(), name)
	return func() { times(3, func() { failedRequest(name, 300*time.Millisecond) }) }
}

// sessionGrowth has 8 open sessions, opens another every 2s, and holds no lock.
func sessionGrowth(string) func() {
	open := func() { newSession() }
	times(8, open)
	repeat(1, func() {
		time.Sleep(2 * time.Second)
		open()
	})
	return func() { times(3, open) }
}

// sessionPile leaked its sessions a while ago. Their number no longer grows.
func sessionPile(string) func() {
	times(100, func() { newSession() })
	return nil
}

// lockPile locks a new name for each job and never unlocks, so no caller ever waits.
func lockPile(prefix string) func() {
	jobs := 0
	someJobs := func() {
		times(6, func() {
			jobs++
			lock(newSession(), fmt.Sprint(prefix, jobs))
		})
	}
	someJobs()
	return someJobs
}

// duplicateRegistration registers again after each reconnect and keeps the old lease alive.
func duplicateRegistration(prefix string) func() {
	times(12, func() { register(prefix, "192.0.2.11:3031") })
	return nil
}

// deadQueue enqueues a key every second on a lease that is never kept alive, and never deletes it.
// The lock changes hands only when a lease expires.
func deadQueue(name string) func() {
	callers := repeat(1, func() {
		lease := must(client.Grant(ctx, 15)).ID
		must(client.Put(ctx, fmt.Sprintf("%s/%x", name, lease), "", clientv3.WithLease(lease)))
		time.Sleep(time.Second)
	})
	times(3, callers)
	return nil
}

// rewrittenLock never releases a lock that it keeps as Teleport does: it sends no keepalive, but
// writes the key again on a new lease before the old one expires.
func rewrittenLock(key string) func() {
	id := make([]byte, 16)
	must(rand.Read(id))
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80 // a version 4 UUID
	write := func() {
		lease := must(client.Grant(ctx, ttl)).ID
		must(client.Put(ctx, key, base64.StdEncoding.EncodeToString(id), clientv3.WithLease(lease)))
	}
	write()
	return repeat(1, func() {
		time.Sleep(ttl * time.Second / 3)
		write()
	})
}

// deadlock acquires two locks in opposite orders.
func deadlock(prefix string) func() {
	first, second := newSession(), newSession()
	lock(first, prefix+"a")
	lock(second, prefix+"b")
	go lock(first, prefix+"b")
	go lock(second, prefix+"a")
	waitForKeys(prefix, 4)
	return nil
}
