"""The types of a report: its locks, findings and notes. `output` turns them into text."""
