"""What one run passes on to the next, and how its findings relate to earlier ones."""
