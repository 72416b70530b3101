"""One package per command, with its help, options, runner and own output."""
