"""Apply the rules to all the data of a run, and assemble its report."""
