"""
A minimal gRPC client over HTTP/2, for many small requests on one connection.

etcd has no request that looks up many leases at once, and the standard gRPC client uses ten times
as much CPU per request (see `make bench`). A request that fails here is retried with that client,
so errors mean the same with both.
"""
