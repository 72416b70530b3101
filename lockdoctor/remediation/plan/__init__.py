"""What may be revoked, and why the rest may not."""
