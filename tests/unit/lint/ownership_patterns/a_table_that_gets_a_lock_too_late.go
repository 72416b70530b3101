// A table of locks for others that a path does not reach.
package form

import (
	"context"

	"go.etcd.io/etcd/client/v3/concurrency"
)

var gates = map[int]*concurrency.Mutex{}

func take(ctx context.Context, life *concurrency.Session, id int) error {
	gate := concurrency.NewMutex(life, "/w")
	if err := gate.Lock(ctx); err != nil { // want lock-not-released
		return err
	}
	if err := watch(ctx); err != nil {
		return err
	}
	gates[id] = gate
	return nil
}

func free(ctx context.Context, id int) error { return gates[id].Unlock(ctx) }
