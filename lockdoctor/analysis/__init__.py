"""The rules: from evidence to verdicts to a report."""
