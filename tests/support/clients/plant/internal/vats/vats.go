// Package vats has two healthy jobs and a leak.
package vats

import (
	"context"
	"fmt"
	"log"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// Blend is small enough to be inlined, which changes the name of its closure.
func Blend(client *clientv3.Client) {
	withVat(client, "/plant/blend/1", func() {
		work()
	})
}

// Store is a generic type with generic methods.
type Store[K comparable] struct{ Client *clientv3.Client }

// Age works in a closure of a generic method.
func (s *Store[K]) Age[S ~[]E, E any](years S) {
	withVat(s.Client, "/plant/age/1", func() {
		work()
	})
}

// Update leaks its session.
func (s *Store[K]) Update[T any](value T) {
	session, err := concurrency.NewSession(s.Client, concurrency.WithTTL(6))
	check(err)
	mutex := concurrency.NewMutex(session, "/plant/update/1")
	check(mutex.Lock(context.Background()))
	log.Print(value)
}

func withVat(client *clientv3.Client, name string, job func()) {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(6))
	check(err)
	defer session.Close()
	mutex := concurrency.NewMutex(session, name)
	check(mutex.Lock(context.Background()))
	job()
}

func work() {
	fmt.Println(`{"event": "locked"}`)
	time.Sleep(time.Hour)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
