package main

import (
	"context"
	"net"
	"net/http"
	"sync"
	"time"

	"example.com/keeper"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// Only the goroutine that really works under a lock calls one of these two.

//go:noinline
func hangUnderLock() { <-never }

//go:noinline
func workUnderLock() {
	for time.Now().Year() > 0 { // the compiler must not see that the loop is endless
		time.Sleep(50 * time.Millisecond)
	}
}

// shared is opened on first use, and also serves short holds.
var shared = sync.OnceValue(func() *concurrency.Session {
	session := open()
	emit(map[string]string{"event": "shared", "lease": hex(session.Lease())})
	go func() {
		for range time.Tick(200 * time.Millisecond) {
			if mutex := concurrency.NewMutex(session, "/short"); mutex.Lock(ctx) == nil {
				mutex.Unlock(ctx)
			}
		}
	}()
	return session
})

// A store's handle wraps that of its back end.
type (
	releaser    interface{ Release() }
	etcdHandle  struct{ mutex *concurrency.Mutex }
	storeHandle struct {
		name    string
		backEnd releaser
	}
)

func (h *etcdHandle) Release()  { h.mutex.Unlock(ctx) }
func (h *storeHandle) Release() { h.backEnd.Release() }

var acquireFromStore = func(name string) releaser {
	return &storeHandle{name, &etcdHandle{take(shared(), name)}}
}

// acquireWithFunction is a helper whose goroutine cancels the job if the session ends.
var acquireWithFunction = func(name string) (job context.Context, release func()) {
	session := open()
	mutex := take(session, name)
	job, cancel := context.WithCancel(ctx)
	go func(lost <-chan struct{}) { <-lost; cancel() }(session.Done())
	return job, func() { mutex.Unlock(ctx); session.Close() }
}

// service has its Mutex in a field, where a ticker, a router and a signal handler reach it.
type service struct {
	session *concurrency.Session
	mutex   *concurrency.Mutex
	ticks   int
}

func startService(name string, export func(*service)) {
	s := &service{session: open()}
	s.mutex = concurrency.NewMutex(s.session, "/styles/"+name)
	serve(s.showHealth)
	go s.reportMetrics()
	go export(s)
	awaitSignal()
	s.session.Close()
}

func (s *service) showHealth(http.ResponseWriter, *http.Request) { s.ticks++ }

//go:noinline
func (s *service) reportMetrics() {
	for range time.Tick(50 * time.Millisecond) {
		s.ticks++
	}
}

func (s *service) lock(name string) { must(0, s.mutex.Lock(ctx)); announce(name, s.mutex.Key()) }

// Each style holds a lock while `body` runs. Without a body, it returns early and leaks the lock.
var styles = map[string]func(name string, body func()){
	"own-session": func(name string, body func()) {
		session := open()
		if mutex := take(session, name); body != nil {
			defer session.Close()
			defer mutex.Unlock(ctx)
			body()
		}
	},
	"until-close": func(name string, body func()) {
		session := open()
		if take(session, name); body != nil {
			body()
			session.Close()
		}
	},
	"shared-session": func(name string, body func()) {
		if mutex := take(shared(), name); body != nil {
			defer mutex.Unlock(ctx)
			body()
		}
	},
	"mutex-on-stack": func(name string, body func()) {
		mutex := *concurrency.NewMutex(shared(), "/styles/"+name)
		must(0, mutex.Lock(ctx))
		if announce(name, mutex.Key()); body != nil {
			body()
			mutex.Unlock(ctx)
		}
	},
	"deferred-in-loop": func(name string, body func()) {
		for range len(name) / len(name) {
			if mutex := take(shared(), name); body != nil {
				defer mutex.Unlock(ctx)
			}
		}
		if body != nil {
			body()
		}
	},
	"two-wrappers": func(name string, body func()) {
		if handle := acquireFromStore(name); body != nil {
			defer handle.Release()
			body()
		}
	},
	"release-function": func(name string, body func()) {
		if _, release := acquireWithFunction(name); body != nil {
			defer release()
			body()
		}
	},
	"http-handler": func(name string, body func()) {
		go http.Get(serve(func(http.ResponseWriter, *http.Request) {
			if mutex := take(open(), name); body != nil {
				defer mutex.Unlock(ctx)
				body()
			}
		}))
	},
	"before-a-server": func(name string, body func()) {
		listener := must(net.Listen("tcp", "127.0.0.1:0"))
		leaveIDOnStack(name, body)
		http.Serve(listener, nil)
	},
	"service-field": func(name string, body func()) {
		startService(name, func(s *service) {
			if s.lock(name); body != nil {
				defer s.mutex.Unlock(ctx)
				body()
			}
		})
	},
	"service-method": func(name string, body func()) {
		startService(name, func(s *service) {
			if s.lock(name); body != nil {
				defer func() { s.mutex.Unlock(ctx) }()
				body()
			}
		})
	},
	"shutdown-handler": func(name string, body func()) {
		mutex := take(open(), name)
		go func() { awaitSignal(); mutex.Unlock(ctx) }()
		if body != nil {
			defer mutex.Unlock(ctx)
			body()
		}
	},
	"registry": func(name string, body func()) {
		if kept.Store(name, take(shared(), name)); body != nil {
			defer func() { mutex, _ := kept.LoadAndDelete(name); mutex.(*concurrency.Mutex).Unlock(ctx) }()
			body()
		}
	},
	"library-keeper": func(name string, body func()) {
		var key func() string
		release := keeper.Hold(func() keeper.Mutex {
			mutex := concurrency.NewMutex(open(), "/styles/"+name)
			key = mutex.Key
			return mutex
		})
		if announce(name, key()); body != nil {
			defer release()
			body()
		}
	},
	"own-keeper": func(name string, body func()) {
		held, released := make(chan struct{}), make(chan struct{})
		go func() {
			defer take(open(), name).Unlock(ctx)
			close(held)
			<-released
		}()
		if <-held; body != nil {
			defer close(released)
			body()
		}
	},
	"consumer": func(name string, body func()) { // one session for all its messages, but none comes
		session := open()
		defer session.Close()
		if mutex := take(session, name); body != nil {
			body()
			mutex.Unlock(ctx)
		}
		<-never
	},
}

// leaveIDOnStack fills a dead part of the stack, as a few real calls do a part of it.
//
//go:noinline
func leaveIDOnStack(name string, body func()) {
	session := open()
	var words [300]int64
	for n := range words {
		words[n] = int64(session.Lease())
	}
	if mutex := take(session, name); body != nil && words[len(name)] != 0 {
		defer mutex.Unlock(ctx)
		body()
	}
}

// These healthy holders cannot unlock, or could do so only by building the key again.
var lookAlikes = map[string]func(name string){
	"job/for-life": func(name string) { take(open(), name) },
	"job/rebuilt-key": func(name string) {
		take(shared(), name)
		workUnderLock()
		client.Delete(ctx, "/styles/"+name+"/"+hex(shared().Lease()))
	},
	"job/waits-for-done": func(name string) { session := open(); take(session, name); <-session.Done() },
	"job/closes-its-session": func(name string) {
		session := open()
		defer session.Close()
		emit(map[string]string{"event": "shared", "lease": hex(session.Lease())})
		take(session, name)
		workUnderLock()
	},
}

func holdInEachStyle() {
	for truth, body := range map[string]func(){"leak": nil, "hang": hangUnderLock, "job": workUnderLock} {
		for name, style := range styles {
			pending.Add(1)
			go style(truth+"/"+name, body)
		}
	}
	for name, hold := range lookAlikes {
		pending.Add(1)
		go hold(name)
	}
}
