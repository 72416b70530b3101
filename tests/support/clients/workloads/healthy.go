package main

import (
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
)

const shortJob = 400 * time.Millisecond

// busy has three workers that take turns, so the lock is always held and always has waiters.
func busy(name string) func() {
	workers := loop(3, func() func() {
		session := newSession()
		return func() { work(lock(session, name), shortJob) }
	})
	waitForKeys(name, 2)
	return workers
}

// fixedHandler is perRequest after the fix: each request unlocks and closes its session.
func fixedHandler(name string) func() {
	requests := repeat(3, func() {
		session := newSession()
		defer session.Close()
		work(lock(session, name), shortJob)
	})
	waitForKeys(name, 2)
	return requests
}

// tryLockCallers poll a busy lock. Each failed TryLock writes a key and deletes it, as a waiter
// that gives up does.
func tryLockCallers(name string) func() {
	workers := busy(name)
	loop(2, func() func() {
		session := newSession()
		return func() {
			work(tryLock(session, name), shortJob)
			time.Sleep(shortJob)
		}
	})
	return workers
}

// impatientCallers time out on a lock that keeps changing hands, and close their sessions.
func impatientCallers(name string) func() {
	workers := busy(name)
	callers := repeat(2, func() { failedRequest(name, shortJob) })
	return func() {
		workers()
		callers()
	}
}

// lockPerOrder locks a new name for each job, as lockPile does, but releases it.
func lockPerOrder(prefix string) func() {
	worker := 0
	workers := loop(4, func() func() {
		worker++
		order, session := worker*1_000_000, newSession()
		time.Sleep(200 * time.Millisecond) // out of step, so that some lock is always held
		return func() {
			order++
			work(lock(session, fmt.Sprint(prefix, order)), time.Second)
		}
	})
	waitForKeys(prefix, 2)
	return workers
}

// jobs has workers that take turns on a lock. Each fast-forward ends one job, until three have
// ended. The fourth is still running when the test ends.
func jobs(name string, workers int) func() {
	started, end := make(chan struct{}), make(chan struct{})
	loop(workers, func() func() {
		session := newSession()
		return func() {
			mutex := lock(session, name)
			started <- struct{}{}
			<-end
			check(mutex.Unlock(ctx))
		}
	})
	waitForNextJob := func() {
		<-started
		waitForKeys(name, int64(workers))
	}
	waitForNextJob()
	ended := 0
	return func() {
		if ended < 3 {
			ended++
			end <- struct{}{}
			waitForNextJob()
		}
	}
}

// jobQueue is a queue of jobs. The test's clock decides how long each one takes.
func jobQueue(name string) func() { return jobs(name, 3) }

// cronJob is the same without waiters.
func cronJob(name string) func() { return jobs(name, 1) }

// longJob is still working when the test ends.
func longJob(name string) func() {
	lock(newSession(), name)
	return nil
}

// election has a leader and two standbys.
func election(name string) func() {
	for host := range 3 {
		candidate := concurrency.NewElection(newSession(), name)
		go func() { check(candidate.Campaign(ctx, fmt.Sprint("scheduler-", host))) }()
	}
	waitForKeys(name, 3)
	return nil
}

// mutexLeader elects its leader with a mutex, so the two standbys wait for as long as it lives.
func mutexLeader(name string) func() {
	times(3, func() { go lock(newSession(), name) })
	waitForKeys(name, 3)
	return nil
}

// sessionPool opens 12 sessions once and lends them to its jobs. Most are keyless at any moment.
func sessionPool(name string) func() {
	pool := make(chan *concurrency.Session, 12)
	times(cap(pool), func() { pool <- newSession() })
	workers := repeat(3, func() {
		session := <-pool
		work(lock(session, name), shortJob)
		pool <- session
	})
	waitForKeys(name, 2)
	return workers
}

// registrations registers 12 instances with etcd's resolver for gRPC, each under its own address.
func registrations(service string) func() {
	manager := must(endpoints.NewManager(client, service))
	for host := range 12 {
		address := fmt.Sprintf("192.0.2.%d:3031", host+1)
		lease := clientv3.WithLease(newSession().Lease())
		check(manager.AddEndpoint(ctx, service+"/"+address, endpoints.Endpoint{Addr: address}, lease))
	}
	return nil
}

// sharedValue registers 12 workers that all write the same value, which is not an address.
func sharedValue(prefix string) func() {
	times(12, func() { register(prefix, "ready") })
	return nil
}
