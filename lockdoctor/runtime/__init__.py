"""The operating system's side of a command: clock, signals, terminal, logging and HTTP."""
