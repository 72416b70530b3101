// Command warehouse is an HTTP service that locks through a helper package and an interface.
//
// Usage: warehouse ENDPOINT ROOT. It serves /OPERATION/ID/NUMBER and pprof on a free port.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	_ "net/http/pprof"
	"os"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"lockdoctor.test/warehouse/internal/locking"
	"lockdoctor.test/warehouse/internal/stock"
)

func route(name string, operation func(context.Context, string, int) error) {
	http.HandleFunc("/"+name+"/{id}/{number}", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 2*time.Second)
		defer cancel()
		number, _ := strconv.Atoi(r.PathValue("number"))
		fmt.Fprint(w, operation(ctx, r.PathValue("id"), number))
	})
}

func main() {
	client, err := clientv3.NewFromURL(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	service := stock.NewService(locking.New(client, os.Args[2]))
	route("restock", service.Restock)
	route("reserve", service.Reserve)
	route("invoice", service.Invoice)
	route("refund", service.Refund)
	route("reindex", service.Reindex)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	started := map[string]any{"event": "started", "address": listener.Addr().String(), "pid": os.Getpid()}
	json.NewEncoder(os.Stdout).Encode(started)
	log.Fatal(http.Serve(listener, nil))
}
