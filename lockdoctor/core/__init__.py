"""Values and decisions, from keys and samples to a report. Nothing here does I/O."""
