"""Database access for the history: connections, schema migrations and named SQL queries."""
