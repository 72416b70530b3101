"""
Data-flow analysis of Go code, which follows etcd sessions, leases and locks along every path.

A *resource* is a session, a kept-alive lease or a held lock. A *handle* is an expression through
which it can be closed: its variable, a field that stores it, its client, or a cancel function. A
resource *escapes* when it is passed to code that the analysis does not follow.
"""
