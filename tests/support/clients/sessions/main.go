// Command sessions holds etcd sessions in many ways, and drops some, for the tests of --local.
//
// Usage: sessions ENDPOINT MODE
//
// It prints one JSON line for each lease, with the truth about its Session, and then "ready".
//
//	uncollected  never collects garbage
//	calm         collects garbage before it is ready
//	storm        collects garbage all the time, and reuses the freed memory
//	lone         is calm, with one dropped session that gets a keepalive every second
//	large        is calm, with a heap of 1 GB and 5,000 more dropped sessions
//	crowd        is calm, with 50,000 more goroutines that wait
//
// The modes in scenes.go run other programs instead.
//
// It uses nothing newer than Go 1.21, because it is built with every supported release.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// What is true of a lease's Session.
const (
	pointer   = "pointer"    // the program has a pointer to it
	copied    = "copied"     // the program has only a copy of the struct
	shortLife = "short-life" // the program has it until it closes it, which it soon does
	noSession = "no-session" // the lease never had one
	onlyID    = "only-id"    // it is garbage, but the program has the lease's ID, or the channel of Done
	dropped   = "dropped"    // it is garbage, and so is the ID
)

var (
	client *clientv3.Client
	ctx    = context.Background()

	mu       sync.Mutex
	retained []any
	garbage  [64]any
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func emit(event map[string]string) {
	fmt.Println(string(must(json.Marshal(event))))
}

// A label says how a lease is held, and what follows for its Session.
type label struct{ name, truth string }

func (l label) announce(lease clientv3.LeaseID) {
	emit(map[string]string{"event": "lease", "lease": fmt.Sprintf("%016x", lease), "name": l.name, "truth": l.truth})
}

func (l label) open(options ...concurrency.SessionOption) *concurrency.Session {
	session := must(concurrency.NewSession(client, options...))
	l.announce(session.Lease())
	return session
}

func (l label) lock(session *concurrency.Session) *concurrency.Mutex {
	mutex := concurrency.NewMutex(session, "/sessions/"+l.name)
	must(0, mutex.Lock(ctx))
	return mutex
}

func retain(value any) {
	mu.Lock()
	defer mu.Unlock()
	retained = append(retained, value)
}

// churn allocates objects in the size classes of sessions, their options and their keepalives.
func churn() {
	for i := 0; i < 5000; i++ {
		garbage[i%32] = make([]*int, 1+i%16)
		garbage[32+i%32] = make([]byte, 16+i%100)
	}
}

func growHeap() {
	for i := 0; i < 5000; i++ {
		label{"one-of-many", dropped}.open(concurrency.WithTTL(600))
		rows := make([]*[24]int, 1000)
		for j := range rows {
			rows[j] = &[24]int{i, j, i ^ j}
		}
		retain(rows)
	}
}

func main() {
	mode := os.Args[2]
	if mode == "uncollected" {
		debug.SetGCPercent(-1)
	}
	client = must(clientv3.New(clientv3.Config{Endpoints: []string{os.Args[1]}, DialTimeout: time.Minute}))
	if scene, ok := scenes[mode]; ok {
		scene()
		emit(map[string]string{"event": "ready", "pid": fmt.Sprint(os.Getpid())})
		collectRegularly()
	}
	if mode == "lone" {
		holders = map[label]func(label, func()){{"leaked-lock", dropped}: func(l label, ready func()) {
			l.lock(l.open(concurrency.WithTTL(3)))
			ready()
		}}
	}
	var started sync.WaitGroup
	for l, hold := range holders {
		started.Add(1)
		go hold(l, started.Done)
	}
	started.Wait()
	if mode == "large" {
		growHeap()
	}
	for i := 0; mode == "crowd" && i < 50000; i++ {
		go func(never chan bool) { <-never }(make(chan bool))
	}
	if mode != "uncollected" {
		for i := 0; i < 3; i++ { // a sync.Pool keeps its content for two collections
			runtime.GC()
		}
	}
	emit(map[string]string{"event": "ready", "pid": fmt.Sprint(os.Getpid())})
	if mode != "storm" {
		debug.SetGCPercent(-1) // the garbage of the keepalives stays
		select {}
	}
	for i := 0; i < 3; i++ {
		go runShortJobs(label{fmt.Sprint("short-job-", i), shortLife})
	}
	for {
		churn()
		runtime.GC()
		emit(map[string]string{"event": "collected"})
		time.Sleep(5 * time.Millisecond)
	}
}
