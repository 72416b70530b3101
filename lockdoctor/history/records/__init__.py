"""Store and load each kind of record that a run leaves for later runs."""
