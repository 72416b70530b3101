// Command workloads runs one program of the verdict table (tests/e2e/verdict_table) against an etcd:
// a service that leaks, or a healthy one that looks like it.
//
//	workloads PROGRAM ENDPOINT NAME
//
// It prints "ready" once the program has reached its steady state. The test fast-forwards
// lockdoctor's clock between two checks, so it also has to fast-forward the program: after each
// line on stdin, the program does what it would have done in those minutes (finish its short holds,
// leak more sessions) and prints "ready" again. It exits without cleaning up when stdin closes.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// ttl is short enough for a quick scan, and long enough to survive a stall on a loaded machine.
const ttl = 10

var (
	client *clientv3.Client
	ctx    = context.Background()
)

// A program starts a workload on a lock name or a key prefix. It returns the function that
// fast-forwards it, or nil if time changes nothing.
type program func(name string) (fastForward func())

var programs = map[string]program{
	"reference":              reference,
	"per-request":            perRequest,
	"early-return":           earlyReturn,
	"stuck-queue":            stuckQueue,
	"failing-requests":       failingRequests,
	"gave-up-earlier":        gaveUpEarlier,
	"gave-up-between-checks": gaveUpBetweenChecks,
	"session-growth":         sessionGrowth,
	"session-pile":           sessionPile,
	"lock-pile":              lockPile,
	"duplicate-registration": duplicateRegistration,
	"dead-queue":             deadQueue,
	"rewritten-lock":         rewrittenLock,
	"deadlock":               deadlock,
	"shared-session":         sharedSession,
	"four-locks":             fourLocks,
	"slow-expiry":            slowExpiry,
	"plain-key":              plainKey,
	"txn-leak":               txnLeak,

	"busy":              busy,
	"fixed-handler":     fixedHandler,
	"trylock-callers":   tryLockCallers,
	"impatient-callers": impatientCallers,
	"lock-per-order":    lockPerOrder,
	"job-queue":         jobQueue,
	"cron-job":          cronJob,
	"long-job":          longJob,
	"election":          election,
	"mutex-leader":      mutexLeader,
	"session-pool":      sessionPool,
	"registrations":     registrations,
	"shared-value":      sharedValue,
	"plain-key-jobs":    plainKeyJobs,
	"txn-jobs":          txnJobs,
}

func main() {
	if len(os.Args) != 4 || programs[os.Args[1]] == nil {
		log.Fatal("usage: workloads PROGRAM ENDPOINT NAME")
	}
	log.SetPrefix(os.Args[1] + ": ")
	client = must(clientv3.New(clientv3.Config{Endpoints: []string{os.Args[2]}}))
	fastForward := programs[os.Args[1]](os.Args[3])
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if fastForward != nil {
			fastForward()
		}
		fmt.Println("ready")
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func newSession() *concurrency.Session {
	return must(concurrency.NewSession(client, concurrency.WithTTL(ttl)))
}

func lock(session *concurrency.Session, name string) *concurrency.Mutex {
	mutex := concurrency.NewMutex(session, name)
	check(mutex.Lock(ctx))
	return mutex
}

// lockWithin returns nil if the attempt timed out.
func lockWithin(session *concurrency.Session, name string, timeout time.Duration) *concurrency.Mutex {
	deadline := time.Now().Add(timeout)
	attempt, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	mutex := concurrency.NewMutex(session, name)
	err := mutex.Lock(attempt)
	// Not attempt.Err(): etcd enforces the deadline too, and can answer before our timer fires.
	if err != nil && !time.Now().Before(deadline) {
		// The timeout can strike after etcd has written the key and before the client knows.
		must(client.Delete(ctx, fmt.Sprintf("%s/%x", name, session.Lease())))
		return nil
	}
	check(err)
	return mutex
}

// tryLock returns nil if the lock is taken.
func tryLock(session *concurrency.Session, name string) *concurrency.Mutex {
	mutex := concurrency.NewMutex(session, name)
	err := mutex.TryLock(ctx)
	if errors.Is(err, concurrency.ErrLocked) {
		return nil
	}
	check(err)
	return mutex
}

// work holds a lock for a while and releases it. It does nothing after a failed attempt.
func work(mutex *concurrency.Mutex, duration time.Duration) {
	if mutex != nil {
		time.Sleep(duration)
		check(mutex.Unlock(ctx))
	}
}

// register puts a key that ends in the ID of its lease, as go-zero's publisher does.
func register(prefix, value string) {
	lease := newSession().Lease()
	must(client.Put(ctx, fmt.Sprintf("%s/%d", prefix, lease), value, clientv3.WithLease(lease)))
}

func waitForKeys(prefix string, count int64) {
	for must(client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())).Count < count {
		time.Sleep(20 * time.Millisecond)
	}
}

func times(count int, action func()) {
	for range count {
		action()
	}
}

// loop repeats an action forever in each of several goroutines. The function that it returns waits
// until every goroutine has finished the iteration that it is in.
func loop(goroutines int, newAction func() func()) func() {
	finished := make([]atomic.Int64, goroutines)
	for i := range finished {
		action := newAction()
		go func() {
			for {
				action()
				finished[i].Add(1)
			}
		}()
	}
	return func() {
		targets := make([]int64, goroutines)
		for i := range finished {
			targets[i] = finished[i].Load() + 1
		}
		for i := range finished {
			for finished[i].Load() < targets[i] {
				time.Sleep(20 * time.Millisecond)
			}
		}
	}
}

// repeat is loop for goroutines that keep no state between iterations.
func repeat(goroutines int, action func()) func() {
	return loop(goroutines, func() func() { return action })
}
