package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
)

// ledger is the innermost lock when locks are nested.
const ledger = "ledger"

var several = []string{ledger, "counter", "index"}

// A session has a local mutex for each lock. Goroutines that share a session would share the lock's
// key too, so they must not overlap on one lock.
type session struct {
	*concurrency.Session
	turns sync.Map
}

// A source lends the session for one job, which is nil if each hold opens its own.
type source func() (lent *session, giveBack func())

// A replica stands for one process of the service.
type replica struct {
	client *clientv3.Client
	// first is the session of the process, its first slot, or that of its first goroutine.
	first   *session
	pool    chan *session
	sources int
}

func newReplica(number int) *replica {
	r := &replica{client: must(clientv3.New(clientv3.Config{Endpoints: []string{*endpoint}}))}
	if *sessionPer != "hold" || *beside != "nothing" {
		r.first = r.open()
	}
	if *sessionPer == "slot" {
		r.pool = make(chan *session, *goroutines+2)
		r.pool <- r.first
		for len(r.pool) < cap(r.pool) {
			r.pool <- r.open()
		}
	}
	address := fmt.Sprintf("192.0.2.%d:3031", number+1)
	if *beside == "registration" || *beside == "both" {
		manager := must(endpoints.NewManager(r.client, *prefix+"api"))
		key, lease := *prefix+"api/"+address, clientv3.WithLease(r.first.Lease())
		check(manager.AddEndpoint(ctx, key, endpoints.Endpoint{Addr: address}, lease))
	}
	if *beside == "election" || *beside == "both" {
		candidate := concurrency.NewElection(r.first.Session, *prefix+"primary")
		go func() { check(candidate.Campaign(ctx, address)) }()
	}
	return r
}

func (r *replica) open() *session {
	return &session{Session: must(concurrency.NewSession(r.client, concurrency.WithTTL(*ttl)))}
}

// newSource returns where a new goroutine gets its sessions.
func (r *replica) newSource() source {
	r.sources++
	own := r.first
	switch {
	case *sessionPer == "slot":
		return func() (*session, func()) {
			slot := <-r.pool
			return slot, func() { r.pool <- slot }
		}
	case *sessionPer == "hold":
		own = nil
	case *sessionPer == "goroutine" && r.sources > 1:
		own = r.open()
	}
	return func() (*session, func()) { return own, func() {} }
}

// chooseLocks returns the locks of a goroutine's next job, in the order that all goroutines keep.
func chooseLocks(goroutine int) []string {
	name := ledger
	switch *locks {
	case "several":
		name = several[goroutine%len(several)]
	case "entity":
		name = fmt.Sprint("orders/", 1000+rand.IntN(1000))
	}
	if *nested && name != ledger {
		return []string{name, ledger}
	}
	return []string{name}
}

// work runs one job after another, forever.
func (r *replica) work(borrow source, nextLocks func() []string) {
	for {
		lent, giveBack := borrow()
		r.runJob(lent, nextLocks())
		giveBack()
		sleepAbout(*rest)
	}
}

// runJob acquires the locks in order, and releases them all even if it gives up on one.
func (r *replica) runJob(lent *session, names []string) {
	for _, name := range names {
		release := r.acquire(lent, name)
		if release == nil {
			return
		}
		defer release()
	}
	sleepAbout(*hold)
}

// keep acquires a free lock exclusively, and never gives back the lock or its session.
func (r *replica) keep(borrow source, name string) *session {
	kept, _ := borrow()
	if kept == nil {
		kept = r.open()
	}
	kept.turn(name).Lock()
	if *call == "rw" {
		check(recipe.NewRWMutex(kept.Session, *prefix+name).Lock())
	} else {
		check(concurrency.NewMutex(kept.Session, *prefix+name).Lock(ctx))
	}
	return kept
}

// acquire returns the function that releases the lock, or nil if the attempt failed.
func (r *replica) acquire(s *session, name string) (release func()) {
	var finish func()
	if s == nil {
		s = r.open()
		finish = func() { check(s.Close()) }
	} else {
		turn := s.turn(name)
		turn.Lock()
		finish = turn.Unlock
	}
	unlock := s.lock(*prefix + name)
	if unlock == nil {
		finish()
		return nil
	}
	return func() {
		check(unlock())
		finish()
	}
}

func (s *session) turn(name string) *sync.Mutex {
	turn, _ := s.turns.LoadOrStore(name, new(sync.Mutex))
	return turn.(*sync.Mutex)
}

// key returns the key with which this session holds or waits for a mutex.
func (s *session) key(name string) string { return fmt.Sprintf("%s/%x", name, s.Lease()) }

func (s *session) lock(name string) (unlock func() error) {
	mutex := concurrency.NewMutex(s.Session, name)
	switch *call {
	case "rw":
		shared := recipe.NewRWMutex(s.Session, name)
		if rand.IntN(3) == 0 {
			check(shared.Lock())
			return shared.Unlock
		}
		check(shared.RLock())
		return shared.RUnlock
	case "try":
		err := mutex.TryLock(ctx)
		if errors.Is(err, concurrency.ErrLocked) {
			sleepAbout(*hold)
			return nil
		}
		check(err)
	case "timeout":
		attempt, cancel := context.WithTimeout(ctx, 2**hold)
		defer cancel()
		if mutex.Lock(attempt) != nil {
			// The timeout can strike after etcd has written the key and before the client knows.
			must(s.Client().Delete(ctx, s.key(name)))
			return nil
		}
	default:
		check(mutex.Lock(ctx))
	}
	return func() error { return mutex.Unlock(ctx) }
}

// sleepAbout varies the time, so that the goroutines do not stay in step.
func sleepAbout(average time.Duration) {
	time.Sleep(time.Duration(float64(average) * (0.5 + rand.Float64())))
}
