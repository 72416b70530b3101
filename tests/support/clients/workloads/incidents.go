package main

import (
	"fmt"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"
)

// sharedSession uses one session for every invoice, and never unlocks invoice 1001. It exits if a
// Lock fails. Fast-forwarding it bills another invoice, and then 1001 again.
func sharedSession(prefix string) func() {
	session, invoice := newSession(), 1001
	bill := func() {
		invoice++
		work(lock(session, fmt.Sprint(prefix, "invoice/", invoice)), 10*time.Millisecond)
		lock(session, prefix+"invoice/1001")
	}
	bill()
	return bill
}

// fourLocks leaks four locks on one session. A second session needs them all; fast-forwarding waits
// until it has had them.
func fourLocks(prefix string) func() {
	lockAll := func(session *concurrency.Session) {
		for _, name := range []string{"accounts", "ledger", "orders", "stock"} {
			lock(session, prefix+name)
		}
	}
	lockAll(newSession())
	done := make(chan struct{})
	go func() {
		session := newSession()
		lockAll(session)
		check(session.Close())
		close(done)
	}()
	waitForKeys(prefix, 5)
	return func() { <-done }
}

// slowExpiry leaks a lock whose lease outlives the process long enough for several commands.
func slowExpiry(name string) func() {
	lock(must(concurrency.NewSession(client, concurrency.WithTTL(3*ttl))), name)
	return nil
}
