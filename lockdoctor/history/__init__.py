"""
Store runs in SQLite or PostgreSQL, and read them back.

No other package imports sqlite3.
"""
