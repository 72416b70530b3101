"""The data types and logic that turn keys and lease samples into a report. No I/O happens here."""
