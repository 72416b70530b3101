package main

import (
	"io"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

var silentServer = sync.OnceValue(func() string {
	return serve(func(http.ResponseWriter, *http.Request) { <-never })
})

func query() error { return must(http.Get(silentServer())).Body.Close() }

func produce(items chan<- int) error { items <- 1; return nil }

func gather(work func() error, count int) {
	var group errgroup.Group
	for range count {
		group.Go(work)
	}
	group.Wait()
}

var waits = map[string]func(){
	"blocked-producer": func() { gather(func() error { return produce(make(chan int)) }, 1) },
	"slow-queries":     func() { gather(query, 3) },
	"http":             func() { query() },
	"tcp":              func() { io.ReadAll(must(net.Dial("tcp", strings.TrimPrefix(silentServer(), "http://")))) },
	"mutex":            func() { var mutex sync.Mutex; mutex.Lock(); mutex.Lock() },
	"child": func() {
		command := exec.Command("cat") // it ends with this process, which has its input
		defer must(command.StdinPipe()).Close()
		command.Run()
	},
	"retry": func() { time.Sleep(45 * time.Second) },
	"timeout": func() {
		select {
		case <-never:
		case <-time.After(9 * time.Minute):
		}
	},
	"orphaned-workers": func() {
		var group sync.WaitGroup
		group.Go(func() { group.Go(workUnderLock) })
		group.Wait()
	},
	"heartbeat": func() { go workUnderLock(); query() },
}

func waitInEachWay() {
	silentServer() // or its goroutines would be those of the first holder that calls it
	for name, wait := range waits {
		pending.Add(1)
		go func() {
			_, release := acquireWithFunction(name)
			defer release()
			wait()
		}()
	}
}
