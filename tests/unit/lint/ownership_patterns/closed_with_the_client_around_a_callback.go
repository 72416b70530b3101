// A callback's session ends with the client that the function around it closes.
package form

import (
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func closes(retry func(func() error) error) error {
	client, err := clientv3.New(clientv3.Config{})
	if err != nil {
		return err
	}
	defer client.Close()
	return retry(func() error {
		session, err := concurrency.NewSession(client)
		if err != nil {
			return err
		}
		log.Print(session.Lease())
		return nil
	})
}

func keeps(schedule func(func())) {
	client, err := clientv3.New(clientv3.Config{})
	if err != nil {
		return
	}
	schedule(func() {
		session, err := concurrency.NewSession(client) // want session-not-closed
		if err != nil {
			return
		}
		log.Print(session.Lease())
	})
}
