package main

import (
	"context"
	"log"
	"log/slog"
	"os"
	"runtime"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func hex(lease clientv3.LeaseID) string { return strconv.FormatInt(int64(lease), 16) }

// tryLock does what TryLock does, which client 3.4 lacks.
func tryLock(session *concurrency.Session, name string) {
	if mutex, ok := any(concurrency.NewMutex(session, name)).(interface{ TryLock(context.Context) error }); ok {
		mutex.TryLock(ctx)
		return
	}
	key := name + "/" + hex(session.Lease())
	client.Txn(ctx).Then(clientv3.OpPut(key, "", clientv3.WithLease(session.Lease())), clientv3.OpGet(name+"/", clientv3.WithFirstCreate()...)).Commit()
	client.Delete(ctx, key)
}

// leak has the plainest leak, and one on a shared session that later requests go on trying.
func leak() {
	pending.Add(2)
	go func() { take(open(), "own") }()
	go func() {
		take(shared(), "shared")
		go func(other *concurrency.Session) {
			for range time.Tick(time.Second) {
				tryLock(other, "/styles/shared")
			}
		}(open())
	}()
}

func openAs(name string) *concurrency.Session {
	session := open()
	emit(map[string]string{"event": "lease", "name": name, "lease": hex(session.Lease())})
	return session
}

type task struct {
	name  string
	lease clientv3.LeaseID
}

// openLeases leaks keyless sessions whose IDs it logs, beside healthy ones that keep only an ID.
func openLeases() {
	pending.Add(1)
	kept.Store("busy", take(open(), "busy"))
	log.SetOutput(must(os.OpenFile(os.DevNull, os.O_WRONLY, 0)))
	idle, queue := make(chan clientv3.LeaseID, 4), make(chan *task, 4)
	// Each runs in a goroutine of its own, so that no dead word of a lasting stack has the ID.
	run := func(count int, work func()) {
		for range count {
			done := make(chan struct{})
			go func() { defer close(done); work() }()
			<-done
		}
	}
	run(20, func() {
		session := openAs("leaked")
		log.Printf("locking with lease %x", session.Lease())
		slog.Info("locking", "lease", session.Lease())
		timeout, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
		defer cancel()
		concurrency.NewMutex(session, "/styles/busy").Lock(timeout)
	})
	run(3, func() { kept.Store(hex(openAs("hex").Lease()), true) })
	run(3, func() { kept.Store(strconv.FormatInt(int64(openAs("decimal").Lease()), 10), true) })
	run(3, func() { kept.Store("/workers/"+hex(openAs("in-key").Lease()), true) })
	run(cap(idle), func() { idle <- openAs("queued").Lease() })
	go func() { // after the last collection, the pool's IDs move into tasks
		var stats runtime.MemStats
		for ; stats.NumForcedGC < 2; runtime.ReadMemStats(&stats) {
			time.Sleep(10 * time.Millisecond)
		}
		run(cap(idle), func() { queue <- &task{"export", <-idle} })
		kept.Store("queue", queue)
		emit(map[string]string{"event": "queued"})
	}()
}
