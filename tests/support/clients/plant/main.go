// Command plant holds locks in the kinds of function that Go 1.27 introduced or renamed.
//
// Usage: plant ENDPOINT. It prints one JSON event per line.
package main

import (
	"fmt"
	"log"
	"net"
	"net/http"
	_ "net/http/pprof"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"

	"lockdoctor.test/plant/internal/vats"
)

func main() {
	client, err := clientv3.NewFromURL(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf(`{"event": "started", "pid": %d, "pprof": "%s"}`+"\n", os.Getpid(), listener.Addr())

	store := &vats.Store[string]{Client: client}
	go func() { vats.Blend(client) }()
	go store.Age([]int{12})
	store.Update(7)
	fmt.Println(`{"event": "locked"}`)
	log.Fatal(http.Serve(listener, nil))
}
