//go:build library

package main

import "C"

import "os"

// Run is the entry point of the shared library. It takes the last arguments of its host program.
//
//export Run
func Run() {
	os.Args = os.Args[len(os.Args)-4:]
	main()
}
