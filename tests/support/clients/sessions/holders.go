package main

import (
	"context"
	"fmt"
	"math/rand"
	"runtime"
	"sync"
	"time"

	"example.com/standby"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type job struct {
	attempts int
	session  concurrency.Session
}

var (
	never = make(chan struct{})
	pool  sync.Pool

	globalPointer *concurrency.Session
	// A variable with an initial value is in the executable's data segment, not in anonymous memory.
	initializedJob = job{attempts: 1}
	zeroJob        job

	initializedLease clientv3.LeaseID = 1
	zeroLease        clientv3.LeaseID
	latestState      any
	latestBox        any
)

// contextOf returns Session.Ctx. Client 3.5 lacks it, and gets a context that ends with Session.Done.
func contextOf(session *concurrency.Session) context.Context {
	if newer, ok := any(session).(interface{ Ctx() context.Context }); ok {
		return newer.Ctx()
	}
	return doneContext{context.Background(), session.Done()}
}

type doneContext struct {
	context.Context
	done <-chan struct{}
}

func (c doneContext) Done() <-chan struct{} { return c.done }

// work stands for a job that takes longer than any test.
func work(ready func()) {
	ready()
	<-never
}

// moveStack makes Go move the goroutine's stack all the time: it grows here, and collections shrink it.
func moveStack(ready func()) {
	ready()
	for {
		recurse(100)
		select {
		case <-never:
			return
		case <-time.After(40 * time.Millisecond):
		}
	}
}

//go:noinline
func recurse(depth int) int {
	var frame [64]int
	frame[depth%64] = depth
	if depth == 0 {
		return 0
	}
	return recurse(depth-1) + frame[depth/2%64]
}

// claim tries to become the active worker, with a key that is always taken.
func claim(lease int64) {
	client.Txn(ctx).If(clientv3.Compare(clientv3.Version("/active"), "<", 0)).
		Then(clientv3.OpPut("/active", "", clientv3.WithLease(clientv3.LeaseID(lease)))).Commit()
}

func runShortJobs(l label) {
	for {
		session := l.open()
		l.lock(session)
		time.Sleep(time.Duration(rand.Intn(500)) * time.Millisecond)
		session.Close()
	}
}

// Each holder calls ready once it has, or has dropped, its session.
var holders = map[label]func(l label, ready func()){
	{"deferred-close", pointer}: func(l label, ready func()) {
		session := l.open()
		defer session.Close()
		l.lock(session)
		work(ready)
	},
	{"deferred-unlock", pointer}: func(l label, ready func()) {
		defer l.lock(l.open()).Unlock(ctx)
		work(ready)
	},
	{"moving-stack", pointer}: func(l label, ready func()) {
		defer l.open().Close()
		moveStack(ready)
	},
	{"global", pointer}: func(l label, ready func()) {
		globalPointer = l.open()
		work(ready)
		globalPointer.Close()
	},
	{"mutex-in-map", pointer}: func(l label, ready func()) {
		retain(map[string]*concurrency.Mutex{l.name: l.lock(l.open())})
		ready()
	},
	{"pool-in-channel", pointer}: func(l label, ready func()) {
		sessions := make(chan *concurrency.Session, 1000)
		for i := 0; i < 4; i++ {
			sessions <- l.open()
		}
		retain(sessions)
		ready()
	},
	{"timer", pointer}: func(l label, ready func()) {
		session := l.open()
		time.AfterFunc(24*time.Hour, func() { session.Close() })
		ready()
	},
	{"method-value", pointer}: func(l label, ready func()) {
		retain(l.open().Close)
		ready()
	},
	{"locker", pointer}: func(l label, ready func()) {
		locker := concurrency.NewLocker(l.open(), "/sessions/"+l.name)
		locker.Lock()
		retain(locker)
		ready()
	},
	{"election", pointer}: func(l label, ready func()) {
		election := concurrency.NewElection(l.open(), "/sessions/"+l.name)
		must(0, election.Campaign(ctx, "me"))
		retain(election)
		ready()
	},
	{"waiter", pointer}: func(l label, ready func()) {
		retain(l.lock(l.open()))
		session := l.open()
		ready()
		l.lock(session).Unlock(ctx)
	},
	{"context-value", pointer}: func(l label, ready func()) {
		retain(context.WithValue(ctx, l, l.open()))
		ready()
	},
	{"own-lease", pointer}: func(l label, ready func()) {
		retain(l.open(concurrency.WithLease(must(client.Grant(ctx, 60)).ID)))
		ready()
	},
	{"frequent-keepalives", pointer}: func(l label, ready func()) {
		retain(l.open(concurrency.WithTTL(10)))
		ready()
	},
	{"second-session-of-a-lease", pointer}: func(l label, ready func()) {
		retain(l.open(concurrency.WithLease(l.open().Lease())))
		ready()
	},
	{"second-client-of-a-lease", pointer}: func(l label, ready func()) {
		other := must(clientv3.New(clientv3.Config{Endpoints: client.Endpoints()}))
		retain(must(concurrency.NewSession(other, concurrency.WithLease(l.open().Lease()))))
		ready()
	},

	{"copy-in-struct", copied}: func(l label, ready func()) {
		retain(&job{session: *l.open()})
		ready()
	},
	{"copy-in-large-slice", copied}: func(l label, ready func()) {
		jobs := make([]job, 5000)
		jobs[3000].session = *l.open()
		retain(jobs)
		ready()
	},
	{"copy-in-moving-slice", copied}: func(l label, ready func()) {
		jobs := []job{{session: *l.open()}}
		ready()
		for {
			jobs = append(jobs[:1:1], make([]job, 20)...)
			time.Sleep(40 * time.Millisecond)
			runtime.KeepAlive(&jobs[0])
		}
	},
	{"copy-on-stack", copied}: func(l label, ready func()) {
		session := *l.open()
		work(ready)
		session.Close()
	},
	{"copy-on-moving-stack", copied}: func(l label, ready func()) {
		session := *l.open()
		moveStack(ready)
		session.Close()
	},
	{"copy-in-initialized-global", copied}: func(l label, ready func()) {
		initializedJob.session = *l.open()
		work(ready)
		initializedJob.session.Close()
	},
	{"copy-in-zero-global", copied}: func(l label, ready func()) {
		zeroJob.session = *l.open()
		work(ready)
		zeroJob.session.Close()
	},

	// Its goroutine does just what NewSession's does.
	{"drained-keepalive", noSession}: func(l label, ready func()) {
		lease := must(client.Grant(ctx, 60)).ID
		replies := must(client.KeepAlive(ctx, lease))
		l.announce(lease)
		ready()
		for range replies {
		}
	},
	{"undrained-keepalive", noSession}: func(l label, ready func()) {
		lease := must(client.Grant(ctx, 60)).ID
		must(client.KeepAlive(ctx, lease))
		l.announce(lease)
		ready()
	},

	{"id-in-struct", onlyID}: func(l label, ready func()) {
		// It starts like a Session: two pointers and the ID.
		retain(&struct {
			client *clientv3.Client
			job    *job
			lease  clientv3.LeaseID
		}{client, &job{attempts: 60}, l.open().Lease()})
		ready()
	},
	{"id-in-variable", onlyID}: func(l label, ready func()) {
		lease := l.open().Lease()
		work(ready)
		client.Revoke(ctx, lease)
	},
	{"id-on-moving-stack", onlyID}: func(l label, ready func()) {
		lease := l.open().Lease()
		moveStack(ready)
		client.Revoke(ctx, lease)
	},
	{"id-in-deferred-call", onlyID}: func(l label, ready func()) {
		defer client.Revoke(ctx, l.open().Lease())
		work(ready)
	},
	{"id-in-library", onlyID}: func(l label, ready func()) {
		go standby.Poll(int64(l.open().Lease()), claim)
		ready()
	},
	{"id-in-initialized-global", onlyID}: func(l label, ready func()) {
		initializedLease = l.open().Lease()
		work(ready)
		client.Revoke(ctx, initializedLease)
	},
	{"id-in-zero-global", onlyID}: func(l label, ready func()) {
		zeroLease = l.open().Lease()
		work(ready)
		client.Revoke(ctx, zeroLease)
	},
	{"id-as-map-key", onlyID}: func(l label, ready func()) {
		retain(map[clientv3.LeaseID]string{l.open().Lease(): l.name})
		ready()
	},
	{"id-in-channel", onlyID}: func(l label, ready func()) {
		leases := make(chan clientv3.LeaseID, 1)
		leases <- l.open().Lease()
		retain(leases)
		ready()
	},
	{"id-being-sent", onlyID}: func(l label, ready func()) {
		leases := make(chan clientv3.LeaseID)
		retain(leases)
		lease := l.open().Lease()
		ready()
		leases <- lease
	},
	{"id-in-option", onlyID}: func(l label, ready func()) {
		retain(clientv3.WithLease(l.open().Lease()))
		ready()
	},
	{"id-in-grant", onlyID}: func(l label, ready func()) {
		grant := must(client.Grant(ctx, 60))
		l.open(concurrency.WithLease(grant.ID))
		retain(grant)
		ready()
	},
	{"only-the-done-channel", onlyID}: func(l label, ready func()) {
		retain(l.open().Done())
		ready()
	},
	{"polling-watchdog", onlyID}: func(l label, ready func()) {
		done := l.open().Done()
		ready()
		for {
			select {
			case <-done:
				panic("the session has ended")
			default:
				time.Sleep(40 * time.Millisecond)
			}
		}
	},
	{"id-in-interface", onlyID}: func(l label, ready func()) {
		retain(l.open().Lease())
		ready()
	},
	{"id-in-slice-of-two", onlyID}: func(l label, ready func()) {
		retain([]clientv3.LeaseID{l.open().Lease(), l.open().Lease()})
		ready()
	},
	{"id-in-refreshed-reply", onlyID}: func(l label, ready func()) {
		status := &clientv3.LeaseTimeToLiveResponse{ID: l.open().Lease()}
		retain(status)
		ready()
		go func() {
			for range time.Tick(200 * time.Millisecond) {
				*status = *must(client.TimeToLive(ctx, status.ID))
			}
		}()
	},
	{"watchdog", onlyID}: func(l label, ready func()) {
		done := l.open().Done()
		go func() { <-done; panic("the session has ended") }()
		ready()
	},
	{"only-the-context", onlyID}: func(l label, ready func()) {
		retain(&struct{ ctx context.Context }{contextOf(l.open())})
		ready()
	},
	{"only-the-channel-of-the-context", onlyID}: func(l label, ready func()) {
		retain(contextOf(l.open()).Done())
		ready()
	},
	{"watchdog-of-the-context", onlyID}: func(l label, ready func()) {
		go func(ctx context.Context) { <-ctx.Done(); panic("the session has ended") }(contextOf(l.open()))
		ready()
	},
	{"callback-of-the-context", onlyID}: func(l label, ready func()) {
		context.AfterFunc(contextOf(l.open()), func() { panic("the session has ended") })
		ready()
	},
	{"child-of-the-context", onlyID}: func(l label, ready func()) {
		child, cancel := context.WithTimeout(contextOf(l.open()), time.Hour)
		defer cancel()
		ready()
		<-child.Done()
	},
	{"worker-that-polls-the-context", onlyID}: func(l label, ready func()) {
		ctx := contextOf(l.open())
		ready()
		for {
			select {
			case <-ctx.Done():
				panic("the session has ended")
			default:
				time.Sleep(40 * time.Millisecond)
			}
		}
	},
	{"id-in-reallocated-struct", onlyID}: func(l label, ready func()) {
		state := &struct{ lease clientv3.LeaseID }{l.open().Lease()}
		ready()
		for {
			next := *state
			state = &next
			latestState = state
			time.Sleep(40 * time.Millisecond)
		}
	},

	{"leaked-lock", dropped}: func(l label, ready func()) {
		l.lock(l.open())
		ready()
	},
	{"leaked-lock-taken-with-the-context", dropped}: func(l label, ready func()) {
		session := l.open()
		must(client.Get(contextOf(session), "/config"))
		l.lock(session)
		ready()
	},
	{"leaked-lock-of-running-goroutine", dropped}: func(l label, ready func()) {
		l.lock(l.open())
		work(ready)
	},
	{"leaked-sessions", dropped}: func(l label, ready func()) {
		for i := 0; i < 20; i++ {
			l.open()
		}
		ready()
	},
	{"leaked-beside-a-tiny-object", dropped}: func(l label, ready func()) {
		// Two allocations in a row share a block at least every other time.
		lease := l.open().Lease()
		for i := 0; i < 4; i++ {
			latestBox = lease
			retain(fmt.Sprint("u", i))
		}
		latestBox = nil
		ready()
	},
	{"sync-pool", dropped}: func(l label, ready func()) {
		pool.Put(l.open())
		ready()
	},
}
