package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestOrder passes, and leaves the lock taken: `lockdoctor guard` must fail it.
func TestOrder(t *testing.T) {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{os.Getenv("ETCD_ENDPOINTS")}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	answer := httptest.NewRecorder()
	service := &orders{client, os.Getenv("ETCD_PREFIX") + "orders"}
	service.ServeHTTP(answer, httptest.NewRequest(http.MethodPost, "/order", nil))
	if answer.Code != http.StatusNoContent {
		t.Fatal(answer.Code)
	}
}
