"""Goroutine dumps of Go processes, for --pprof and --pprof-file."""
