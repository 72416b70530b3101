// Package keeper stands for a lock library whose own goroutine keeps the Mutex for its caller.
package keeper

import "context"

type Mutex interface {
	Lock(context.Context) error
	Unlock(context.Context) error
}

// Hold returns once the lock is held. The result releases it.
func Hold(open func() Mutex) (release func()) {
	held, released := make(chan struct{}), make(chan struct{})
	go func() {
		mutex := open()
		mutex.Lock(context.Background())
		defer mutex.Unlock(context.Background())
		close(held)
		<-released
	}()
	<-held
	return func() { close(released) }
}
