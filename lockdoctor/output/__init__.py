"""The report in each output format, and the status words and text that all commands share."""
