"""The rules that give a lock, a lease or a session its verdict, and the contexts they read."""
