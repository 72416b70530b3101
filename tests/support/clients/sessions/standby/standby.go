// Package standby stands for a library in another module.
package standby

import "time"

// Poll keeps only a lease's ID, and tries to take over with it now and then.
func Poll(lease int64, claim func(int64)) {
	for {
		time.Sleep(2 * time.Second)
		claim(lease)
	}
}

// Call stands for a client of a service that may never answer.
//
//go:noinline
func Call(answers <-chan struct{}) {
	<-answers
}
