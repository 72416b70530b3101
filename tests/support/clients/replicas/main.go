// Command replicas is one replica of a service that has one session, and gets requests for every lock.
//
// After SIGUSR1, its next request for the lock in -keeps never ends: an export is a long job, and a
// charge leaks its lock. It prints one JSON event per line.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	_ "net/http/pprof"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var (
	endpoint = flag.String("endpoint", "", "etcd's address")
	locks    = flag.String("locks", "", "the locks that requests take, such as export/1,wallet/2")
	keeps    = flag.String("keeps", "", "the lock that this replica keeps after SIGUSR1")
	patience = flag.Duration("patience", time.Hour, "how long a request waits for its lock")
	elects   = flag.Bool("elects", false, "campaign for leadership on the same session")

	session     *concurrency.Session
	errDeclined = errors.New("card declined")
)

func charge(ctx context.Context, id string, isDeclined bool) error {
	m := concurrency.NewMutex(session, "/shop/wallet/"+id)
	if err := m.Lock(ctx); err != nil {
		return err
	}
	if isDeclined {
		return errDeclined
	}
	return m.Unlock(context.Background())
}

func export(ctx context.Context, id string, isLong bool) error {
	m := concurrency.NewMutex(session, "/shop/export/"+id)
	if err := m.Lock(ctx); err != nil {
		return err
	}
	defer m.Unlock(context.Background())
	if isLong {
		emit("kept", "export/"+id)
		time.Sleep(time.Hour)
	}
	return nil
}

// serve sends one request after another for a lock.
func serve(lock string, trouble chan os.Signal) {
	kind, id, _ := strings.Cut(lock, "/")
	for {
		isTrouble := lock == *keeps && len(trouble) > 0
		ctx, cancel := context.WithTimeout(context.Background(), *patience)
		var err error
		if kind == "export" {
			err = export(ctx, id, isTrouble)
		} else {
			err = charge(ctx, id, isTrouble)
		}
		cancel()
		if err == errDeclined {
			emit("kept", lock)
			return
		}
		if err == nil {
			emit("served", lock)
		}
		time.Sleep(300 * time.Millisecond)
	}
}

func main() {
	flag.Parse()
	trouble := make(chan os.Signal, 1)
	signal.Notify(trouble, syscall.SIGUSR1)
	client, err := clientv3.NewFromURL(*endpoint)
	check(err)
	session, err = concurrency.NewSession(client, concurrency.WithTTL(6))
	check(err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	go http.Serve(listener, nil)
	fmt.Printf(`{"event": "started", "pprof": "%s"}`+"\n", listener.Addr())

	if *elects {
		go concurrency.NewElection(session, "/election").Campaign(context.Background(), listener.Addr().String())
	}
	for _, lock := range strings.Split(*locks, ",") {
		go serve(lock, trouble)
	}
	<-session.Done()
	emit("session ended", "")
}

func emit(event, lock string) { fmt.Printf(`{"event": %q, "lock": %q}`+"\n", event, lock) }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
