"""The values that the layers exchange: verdicts, and what the history stores and returns."""
