package main

import (
	"context"
	"net/http"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

type orders struct {
	client *clientv3.Client
	lock   string
}

func (o *orders) ServeHTTP(answer http.ResponseWriter, request *http.Request) {
	session, err := concurrency.NewSession(o.client, concurrency.WithTTL(6))
	if err != nil {
		http.Error(answer, err.Error(), http.StatusBadGateway)
		return
	}
	mutex := concurrency.NewMutex(session, o.lock)
	ctx, cancel := context.WithTimeout(request.Context(), time.Second)
	defer cancel()
	if err := mutex.Lock(ctx); err != nil {
		http.Error(answer, err.Error(), http.StatusServiceUnavailable)
		return
	}
	answer.WriteHeader(http.StatusNoContent)
}
