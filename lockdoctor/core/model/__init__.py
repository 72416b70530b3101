"""The data types shared between layers: verdicts, and the records of the history."""
