// Package stock has five callers of the lock helper. Reserve forgets one release.
package stock

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"lockdoctor.test/warehouse/internal/locking"
)

const catalogLock = "catalog"

var errSoldOut = errors.New("sold out")

// Service changes the stock under locks.
type Service struct {
	locks  locking.Locker
	inside atomic.Int32
}

func NewService(locks locking.Locker) *Service {
	return &Service{locks: locks}
}

func itemLock(sku string) string {
	return "stock/" + sku
}

func (s *Service) Restock(ctx context.Context, sku string, _ int) error {
	held, err := s.locks.Acquire(ctx, itemLock(sku))
	if err != nil {
		return err
	}
	defer held.Release()
	return s.write()
}

func (s *Service) Reserve(ctx context.Context, sku string, amount int) error {
	held, err := s.locks.Acquire(ctx, itemLock(sku)) // Reserve
	if err != nil {
		return err
	}
	if amount > 10 {
		return errSoldOut
	}
	err = s.write()
	held.Release()
	return err
}

func (s *Service) Invoice(ctx context.Context, customer string, number int) error {
	held, err := s.locks.Acquire(ctx, fmt.Sprintf("invoices/%s/%06d", customer, number))
	if err != nil {
		return err
	}
	if err := s.write(); err != nil {
		held.Release()
		return err
	}
	return held.Release()
}

func (s *Service) Refund(ctx context.Context, order string, _ int) (err error) {
	name := "refunds/"
	name += order
	held, err := s.locks.Acquire(ctx, name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, held.Release()) }()
	return s.write()
}

func (s *Service) Reindex(ctx context.Context, _ string, seconds int) error {
	held, err := s.locks.Acquire(ctx, catalogLock)
	if err != nil {
		return err
	}
	defer held.Release()
	time.Sleep(time.Duration(seconds) * time.Second) // Reindex
	return nil
}

// write fails if another request is writing, which shows that a lock did not exclude it.
func (s *Service) write() error {
	defer s.inside.Add(-1)
	if s.inside.Add(1) > 1 {
		return errors.New("overlap")
	}
	time.Sleep(50 * time.Millisecond)
	return nil
}
