// Command story is the program that lockdoctor was written for: a service that opens a session for
// each request, never closes it, and never unlocks.
//
// lint, and scan with --pprof and --source, must name the same line of orders.go.
package main

import (
	"fmt"
	"log"
	"net"
	"net/http"
	_ "net/http/pprof" // answers under /debug/pprof/
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	client, err := clientv3.New(clientv3.Config{Endpoints: os.Args[1:2]})
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	http.Handle("/order", &orders{client, os.Args[2]})
	fmt.Printf("{\"event\": \"pprof\", \"address\": %q}\n", listener.Addr())
	log.Fatal(http.Serve(listener, nil))
}
