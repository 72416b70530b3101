"""The processes on this host, for --local and --pid: their connections and memory."""
