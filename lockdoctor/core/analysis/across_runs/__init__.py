"""What one run hands on to the next, and how its findings relate to earlier ones."""
