// Released with a context that lasts.
package form

import (
	"context"

	"go.etcd.io/etcd/client/v3/concurrency"
)

type latch struct {
	gate *concurrency.Mutex
	life context.Context
}

func (l *latch) Take(ctx context.Context) error {
	short, stop := context.WithTimeout(ctx, 9)
	defer stop()
	l.life = context.WithoutCancel(ctx)
	return l.gate.Lock(short)
}

func (l *latch) Free() { l.gate.Unlock(l.life) }
