"""The facts behind verdicts: each with its numbers, its name in JSON, and its sentence."""
