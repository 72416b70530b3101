"""Lead from a finding of a scan to a line of the client's source, for --source."""
