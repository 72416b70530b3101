"""The rules that turn scan data into verdicts and a report. Nothing here does I/O."""
