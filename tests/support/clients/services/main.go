// Command services is one replica of a service in the cron soak (tests/simulation/cron_soak.py).
//
//	services ROLE ENDPOINTS NAME
//
// Jobs run on the soak's clock. Each line on stdin is the current minute; the program finishes the
// requests in flight, starts and ends the jobs that are due, and prints "ready". Requests, leases
// and keepalives run in real time. When stdin closes, it closes its sessions, as on a graceful
// shutdown.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"math/rand"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

// ttl lets a lease survive the restart of an etcd member, and a stall on a loaded machine.
const ttl = 20

var (
	client *clientv3.Client
	ctx    = context.Background()

	// requests is read-locked by each request in flight.
	requests sync.RWMutex
	sessions sync.Map
)

// A role starts a service, and returns what it does each time the clock advances.
type role func(name string) (tick func(minute int))

var roles = map[string]role{
	"request-locks":    requestLocks,
	"session-pool":     sessionPool,
	"cron-job":         cronJob,
	"job-queue":        jobQueue,
	"waiting-leader":   waitingLeader,
	"polling-leader":   pollingLeader,
	"election":         election,
	"reference-leak":   referenceLeak,
	"per-request-leak": perRequestLeak,
}

func main() {
	if len(os.Args) != 4 || roles[os.Args[1]] == nil {
		log.Fatal("usage: services ROLE ENDPOINTS NAME")
	}
	var err error
	config := clientv3.Config{Endpoints: strings.Split(os.Args[2], ","), Logger: zap.NewNop()}
	if client, err = clientv3.New(config); err != nil {
		log.Fatal(err)
	}
	tick := roles[os.Args[1]](os.Args[3])
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		minute, err := strconv.Atoi(lines.Text())
		if err != nil {
			log.Fatal(err)
		}
		requests.Lock()
		requests.Unlock() // waits for the requests in flight
		if tick != nil {
			tick(minute)
		}
		fmt.Println("ready")
	}
	requests.Lock()
	sessions.Range(func(session, _ any) bool {
		closeSession(session.(*concurrency.Session))
		return true
	})
}

// requestLocks opens a session for each request, and locks the order that it is about.
func requestLocks(prefix string) func(int) {
	serve(func() {
		session := newSession()
		defer closeSession(session)
		handle(session, fmt.Sprint(prefix, rand.Intn(100_000)))
	})
	return nil
}

// sessionPool lends its 12 sessions to the requests, which all want the same lock.
func sessionPool(name string) func(int) {
	pool := make(chan *concurrency.Session, 12)
	for range cap(pool) {
		pool <- newSession()
	}
	serve(func() {
		session := <-pool
		handle(session, name)
		pool <- session
	})
	return nil
}

// cronJob runs for 25 to 45 minutes every three hours. Every replica tries, and one wins.
func cronJob(name string) func(int) {
	var running *concurrency.Session
	endsAt := 0
	return func(minute int) {
		if running != nil && minute >= endsAt {
			closeSession(running)
			running = nil
		}
		if minute%180 == 30 {
			if session := newSession(); concurrency.NewMutex(session, name).TryLock(ctx) == nil {
				running, endsAt = session, minute+25+rand.Intn(21)
			} else {
				closeSession(session)
			}
		}
	}
}

// jobQueue is a worker that queues for the lock again after each job of 10 to 25 minutes.
func jobQueue(name string) func(int) {
	mutex := concurrency.NewMutex(newSession(), name)
	acquired, endsAt := make(chan struct{}, 1), 0
	enqueue := func() {
		retry(func() error { return mutex.Lock(ctx) })
		acquired <- struct{}{}
	}
	go enqueue()
	return func(minute int) {
		select {
		case <-acquired:
			endsAt = minute + 10 + rand.Intn(11)
		default:
		}
		if endsAt > 0 && minute >= endsAt {
			retry(func() error { return mutex.Unlock(ctx) })
			endsAt = 0
			go enqueue()
		}
	}
}

// waitingLeader is a leader, or a standby that waits for the mutex.
func waitingLeader(name string) func(int) {
	mutex := concurrency.NewMutex(newSession(), name)
	go retry(func() error { return mutex.Lock(ctx) })
	return nil
}

// pollingLeader is a leader, or a standby that tries the mutex from time to time and gives up.
func pollingLeader(name string) func(int) {
	mutex, leads := concurrency.NewMutex(newSession(), name), false
	return func(int) { leads = leads || mutex.TryLock(ctx) == nil }
}

func election(name string) func(int) {
	candidate := concurrency.NewElection(newSession(), name)
	go retry(func() error { return candidate.Campaign(ctx, fmt.Sprint("pid-", os.Getpid())) })
	return nil
}

// referenceLeak never unlocks, and never closes its session.
func referenceLeak(name string) func(int) {
	if err := concurrency.NewMutex(newSession(), name).Lock(ctx); err != nil {
		log.Fatal(err)
	}
	return nil
}

// perRequestLeak does the same in a handler: every later request times out and leaves its session.
func perRequestLeak(name string) func(int) {
	return func(int) {
		for range 3 {
			attempt, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
			_ = concurrency.NewMutex(newSession(), name).Lock(attempt)
			cancel()
		}
	}
}

// serve handles one request after another.
func serve(request func()) {
	go func() {
		for {
			requests.RLock()
			request()
			requests.RUnlock()
			time.Sleep(time.Duration(rand.Intn(600)) * time.Millisecond)
		}
	}()
}

func handle(session *concurrency.Session, name string) {
	mutex := concurrency.NewMutex(session, name)
	retry(func() error { return mutex.Lock(ctx) })
	time.Sleep(time.Duration(50+rand.Intn(100)) * time.Millisecond)
	retry(func() error { return mutex.Unlock(ctx) })
}

func newSession() (session *concurrency.Session) {
	retry(func() (err error) {
		session, err = concurrency.NewSession(client, concurrency.WithTTL(ttl))
		return err
	})
	sessions.Store(session, nil)
	return session
}

func closeSession(session *concurrency.Session) {
	sessions.Delete(session)
	_ = session.Close() // if a member restarts just now, the lease expires instead
}

// retry gets a request past the restart of an etcd member.
func retry(request func() error) {
	for request() != nil {
		time.Sleep(200 * time.Millisecond)
	}
}
