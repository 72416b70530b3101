"""Work out which lock names a call in Go source can produce."""
