"""The facts behind verdicts. Each defines its data, its name in JSON, and a sentence for users."""
