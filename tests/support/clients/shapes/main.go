// Command shapes runs a service without a bug, in any of the ordinary ways to use etcd's locks.
// Its flags are the axes of tests/simulation/clients/shapes.py, and two of them add trouble:
//
//	shapes                                          three busy replicas with one session each
//	shapes -leak export                             one of them has also leaked a fourth lock
//	shapes -leak ledger -nested                     a busy lock leaks, and others are stuck behind it
//	shapes -cross accounts,stock                    a deadlock beside busy locks on the same sessions
//	shapes -cross accounts,stock -goroutines 0      a deadlock alone
//	shapes -cross accounts,stock -call timeout      a deadlock of replicas that keep retrying
//	shapes -cross indexer,scheduler -goroutines 0   two leaders, which look the same from etcd
//
// It prints "ready" once all replicas have started, and runs until it is killed.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"slices"
	"strings"
	"time"
)

var (
	endpoint   = flag.String("endpoint", "127.0.0.1:2379", "etcd's address")
	prefix     = flag.String("prefix", "/shared/", "the prefix of all keys")
	sessionPer = choice("session", "what gets a session", "process", "slot", "goroutine", "hold")
	replicas   = flag.Int("replicas", 3, "replicas, each with a client of its own")
	goroutines = flag.Int("goroutines", 3, "busy goroutines in each replica")
	locks      = choice("locks", "how many locks there are", "several", "one", "entity")
	nested     = flag.Bool("nested", false, "acquire the ledger while holding another lock")
	call       = choice("call", "how a lock is acquired", "lock", "timeout", "try", "rw")
	beside     = choice("beside", "what else a session is for", "nothing", "registration", "election", "both")
	hold       = flag.Duration("hold", 500*time.Millisecond, "the average length of a job")
	rest       = flag.Duration("rest", 50*time.Millisecond, "the average pause between two jobs")
	ttl        = flag.Int("ttl", 60, "the sessions' TTL in seconds")
	leak       = flag.String("leak", "", "a lock that the first replica never unlocks, and the others want")
	cross      = flag.String("cross", "", "locks A,B: each replica holds one, and waits for the next")

	ctx = context.Background()
)

func main() {
	flag.Parse()
	all := make([]*replica, *replicas)
	for number := range all {
		all[number] = newReplica(number)
	}
	if *leak != "" {
		all[0].keep(all[0].newSource(), *leak)
		for _, other := range all[1:] {
			go other.work(other.newSource(), func() []string { return []string{*leak} })
		}
	}
	if *cross != "" {
		waitInCircle(all, strings.Split(*cross, ","))
	}
	for _, replica := range all {
		for number := range *goroutines {
			go replica.work(replica.newSource(), func() []string { return chooseLocks(number) })
		}
	}
	fmt.Println("ready")
	select {}
}

// waitInCircle has each replica acquire one of the locks, and then wait for the next one's.
// A job that gets both releases them, without checking that it still holds the first.
func waitInCircle(all []*replica, names []string) {
	if len(all) < len(names) {
		log.Fatal("-cross needs a replica for each lock")
	}
	held := make([]*session, len(names))
	for number, name := range names {
		held[number] = all[number].keep(all[number].newSource(), name)
	}
	for number := range names {
		go func() {
			next := names[(number+1)%len(names)]
			release := all[number].acquire(held[number], next)
			for ; release == nil; release = all[number].acquire(held[number], next) {
				fmt.Println("gave up on", next)
				sleepAbout(*rest)
			}
			fmt.Println("acquired", next)
			release()
			must(held[number].Client().Delete(ctx, held[number].key(*prefix+names[number])))
			fmt.Println("released", names[number])
		}()
	}
}

// choice defines a flag that takes one of some words. The first is its default.
func choice(name, usage string, words ...string) *string {
	chosen := words[0]
	flag.Func(name, usage+": "+strings.Join(words, ", "), func(word string) error {
		if !slices.Contains(words, word) {
			return fmt.Errorf("choose from %s", strings.Join(words, ", "))
		}
		chosen = word
		return nil
	})
	return &chosen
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
