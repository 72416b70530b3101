package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/signal"
	"runtime"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"example.com/standby"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/namespace"
)

// Each scene returns once it is set up. The program then collects twice a second.
var scenes = map[string]func(){
	"stacks":     parkInManyWays,
	"activities": holdInManyWays,
	"kitchen":    runKitchen,
	"gateway":    runGateway,
}

// shared is a session that main makes. It has a registration, and serves short holds.
var shared *concurrency.Session

func collectRegularly() {
	for {
		runtime.GC()
		emit(map[string]string{"event": "collected"})
		time.Sleep(500 * time.Millisecond)
	}
}

// onSignal calls a function for each SIGUSR1.
func onSignal(handle func()) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	go func() {
		for range signals {
			handle()
		}
	}()
}

// dumpGoroutines prints what /debug/pprof/goroutine?debug=2 serves.
func dumpGoroutines() {
	var text bytes.Buffer
	must(0, pprof.Lookup("goroutine").WriteTo(&text, 2))
	emit(map[string]string{"event": "dump", "text": text.String()})
}

func newSession() *concurrency.Session {
	return must(concurrency.NewSession(client, concurrency.WithTTL(15)))
}

func acquire(session *concurrency.Session, name string) *concurrency.Mutex {
	mutex := concurrency.NewMutex(session, name)
	must(0, mutex.Lock(ctx))
	emit(map[string]string{"event": "locked", "name": name, "key": mutex.Key()})
	return mutex
}

func keepWorking() {
	for os.Getpid() > 0 { // the compiler must not see that the loop is endless
		time.Sleep(50 * time.Millisecond)
	}
}

func hang() { <-never }

func shareSession(prefix string) {
	shared = newSession()
	must(client.Put(ctx, prefix+"members/a", "10.0.0.1", clientv3.WithLease(shared.Lease())))
	go func() {
		for {
			mutex := concurrency.NewMutex(shared, prefix+"locks/tickets")
			if mutex.Lock(ctx) == nil {
				time.Sleep(50 * time.Millisecond)
				mutex.Unlock(ctx)
			}
			time.Sleep(500 * time.Millisecond)
		}
	}()
}

type waiter interface{ wait() }

type gate struct{ opened chan struct{} }

func (g gate) wait() { <-g.opened }

func first[T any](values chan T) T { return <-values }

//go:noinline
func descend(depth int) {
	if depth == 0 {
		hang()
		return
	}
	descend(depth - 1)
}

func parkInManyWays() {
	var locked sync.Mutex
	var unfinished sync.WaitGroup
	locked.Lock()
	unfinished.Add(1)
	var pipe [2]int
	must(0, syscall.Pipe(pipe[:]))
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	var byInterface waiter = &gate{never}
	retain(acquire(newSession(), "/stacks/queue"))
	for _, park := range []func(){
		hang,
		locked.Lock,
		unfinished.Wait,
		byInterface.wait,
		func() { select {} },
		func() { time.Sleep(time.Hour) },
		func() { first(make(chan string)) },
		func() { descend(40) },
		func() { standby.Call(never) },
		func() { listener.Accept() },
		func() { syscall.Read(pipe[0], make([]byte, 1)) },
		func() { acquire(newSession(), "/stacks/queue") },
		func() { defer hang(); panic("in a deferred call") },
		func() { defer hang(); globalPointer.Orphan() }, // after a fault
		keepWorking,
	} {
		go park()
	}
	onSignal(dumpGoroutines)
}

// underOwnSession and underSharedSession are the usual correct ways to hold a lock.
func underOwnSession(name string, job func()) {
	session := newSession()
	defer session.Close()
	defer acquire(session, name).Unlock(ctx)
	job()
}

func underSharedSession(name string, job func()) {
	defer acquire(shared, name).Unlock(ctx)
	job()
}

func waitFor(child func()) {
	done := make(chan struct{})
	go func() { child(); close(done) }()
	<-done
}

// guard acquires a lock, and leaves it to a goroutine that only waits to release it.
func guard(name string) (release func()) {
	held, release := context.WithCancel(ctx)
	session := newSession()
	mutex := acquire(session, name)
	go func() {
		defer session.Close()
		defer mutex.Unlock(ctx)
		select {
		case <-held.Done():
		case <-session.Done():
		}
	}()
	return release
}

// tickUntilLost works for as long as the session lasts.
func tickUntilLost(session *concurrency.Session, name string) {
	defer acquire(session, name).Unlock(ctx)
	for {
		select {
		case <-session.Done():
			return
		case <-time.After(50 * time.Millisecond):
		}
	}
}

type registry struct {
	held map[string]*concurrency.Mutex
	hits int
}

//go:noinline
func (r *registry) serve() {
	for os.Getpid() > 0 {
		time.Sleep(50 * time.Millisecond)
		r.hits++
	}
}

// The test knows what each of these must give.
var activities = map[string]func(name string){
	"leak-own":             func(name string) { acquire(newSession(), name) },
	"leak-own-moved-on":    func(name string) { acquire(newSession(), name); keepWorking() },
	"leak-shared":          func(name string) { acquire(shared, name) },
	"leak-shared-moved-on": func(name string) { acquire(shared, name); keepWorking() },
	"leak-in-dead-slot": func(name string) {
		mutex := acquire(shared, name)
		time.Sleep(time.Millisecond)
		retain(mutex)
		keepWorking()
	},
	"leak-in-servers-map": func(name string) {
		server := &registry{held: map[string]*concurrency.Mutex{name: acquire(shared, name)}}
		retain(server)
		go server.serve()
	},

	"hang-own":           func(name string) { underOwnSession(name, hang) },
	"hang-shared":        func(name string) { underSharedSession(name, hang) },
	"hang-in-library":    func(name string) { underSharedSession(name, func() { standby.Call(never) }) },
	"hang-in-child":      func(name string) { underSharedSession(name, func() { waitFor(hang) }) },
	"hang-until-close":   func(name string) { s := newSession(); defer s.Close(); acquire(s, name); hang() },
	"job-own":            func(name string) { underOwnSession(name, keepWorking) },
	"job-shared":         func(name string) { underSharedSession(name, keepWorking) },
	"job-in-child":       func(name string) { underOwnSession(name, func() { waitFor(keepWorking) }) },
	"job-until-close":    func(name string) { s := newSession(); defer s.Close(); acquire(s, name); keepWorking() },
	"job-with-saved-key": func(name string) { defer client.Delete(ctx, acquire(shared, name).Key()); keepWorking() },
	"job-with-timer":     func(name string) { m := acquire(shared, name); time.AfterFunc(time.Hour, func() { m.Unlock(ctx) }) },
	"job-with-saved-id": func(name string) {
		s := newSession()
		defer client.Revoke(ctx, s.Lease())
		acquire(s, name)
		keepWorking()
	},
	"job-with-guard": func(name string) { defer guard(name)(); keepWorking() },
	"job-until-lost": func(name string) { tickUntilLost(newSession(), name) },
	"job-in-system-call": func(name string) {
		underSharedSession(name, func() { syscall.Nanosleep(&syscall.Timespec{Sec: 3600}, nil); hang() })
	},
	"job-waits-for-lock": func(name string) {
		underOwnSession(name, func() { time.Sleep(time.Second); underOwnSession("/activities/hang-own", hang) })
	},
	"job-deferred-in-loop": func(name string) {
		for i := 0; i < os.Getpid(); i += os.Getpid() {
			defer acquire(shared, name).Unlock(ctx)
		}
		keepWorking()
	},
	"job-with-mutex-value": func(name string) {
		mutex := *concurrency.NewMutex(shared, name)
		must(0, mutex.Lock(ctx))
		emit(map[string]string{"event": "locked", "name": name, "key": mutex.Key()})
		keepWorking()
		mutex.Unlock(ctx)
	},
	"job-in-namespace": func(name string) {
		other := must(clientv3.New(clientv3.Config{Endpoints: client.Endpoints()}))
		other.KV = namespace.NewKV(other.KV, "/activities")
		mutex := concurrency.NewMutex(must(concurrency.NewSession(other)), "/job-in-namespace")
		must(0, mutex.Lock(ctx))
		defer mutex.Unlock(ctx)
		emit(map[string]string{"event": "locked", "name": name, "key": "/activities" + mutex.Key()})
		keepWorking()
	},
}

func holdInManyWays() {
	shareSession("/other/")
	for name, activity := range activities {
		go activity("/activities/" + name)
	}
	emit(map[string]string{"event": "activities", "count": fmt.Sprint(len(activities))})
}

func bake(name string, oven <-chan time.Time) {
	defer acquire(shared, name).Unlock(ctx)
	for range oven { // where the hung job waits
	}
}

// runKitchen has two leaks, a hung job, a working job in the same function, and a leader.
func runKitchen() {
	shareSession("/kitchen/")
	go acquire(shared, "/kitchen/locks/shelves/1")
	go func() { acquire(newSession(), "/kitchen/locks/orders/2") }()
	go bake("/kitchen/locks/ovens/3", make(chan time.Time))
	go bake("/kitchen/locks/ovens/4", time.Tick(time.Second))
	go underOwnSession("/kitchen/locks/leader", hang)
}

// serveBurst leaves the client's map of keepalives with room for over 400. A read finds nothing
// dropped if that map grows and a collection follows while it reads, and scenes collect all the time.
func serveBurst() {
	for i := 0; i < 250; i++ {
		defer newSession().Close()
	}
}

// runGateway leaks a session with each request until SIGUSR1. It also has a pool, and standbys.
func runGateway() {
	serveBurst()
	sessions := make(chan *concurrency.Session, 4)
	for i := 0; i < cap(sessions); i++ {
		sessions <- label{"pool", pointer}.open(concurrency.WithTTL(15))
		go standby.Poll(int64(label{"standby", onlyID}.open(concurrency.WithTTL(15)).Lease()), claim)
	}
	retain(sessions)
	var isIdle atomic.Bool
	onSignal(func() { isIdle.Store(true); dumpGoroutines() })
	go func() {
		for ; !isIdle.Load(); time.Sleep(time.Second) {
			go func() {
				timeout, cancel := context.WithTimeout(ctx, 10*time.Second)
				defer cancel()
				// Sessions that began a third of their TTL apart are renewed together, and a collection at
				// that moment keeps all their IDs. With this TTL, each of the first 20 has its own moment.
				session := label{"request", dropped}.open(concurrency.WithTTL(60))
				if mutex := concurrency.NewMutex(session, "/gateway/lock"); mutex.Lock(timeout) == nil {
					mutex.Unlock(ctx)
				}
			}()
		}
	}()
}
