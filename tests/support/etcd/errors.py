"""
The errors that an etcd client can receive, grouped by what they imply for a write.

Source: api/v3rpc/rpctypes/error.go of etcd 3.4.0 to 3.7.1, and the places that return each error.
"""

from grpc import StatusCode

ETCD = "etcdserver: "

NOT_APPLIED = (
    (StatusCode.INVALID_ARGUMENT, "key is not provided"),
    (StatusCode.INVALID_ARGUMENT, "key not found"),
    (StatusCode.INVALID_ARGUMENT, "value is provided"),
    (StatusCode.INVALID_ARGUMENT, "lease is provided"),
    (StatusCode.INVALID_ARGUMENT, "too many operations in txn request"),
    (StatusCode.INVALID_ARGUMENT, "duplicate key given in txn request"),
    (StatusCode.INVALID_ARGUMENT, "invalid client api version"),
    (StatusCode.INVALID_ARGUMENT, "request is too large"),
    (StatusCode.INVALID_ARGUMENT, "user name is empty"),
    (StatusCode.INVALID_ARGUMENT, "revision of auth store is old"),
    (StatusCode.PERMISSION_DENIED, "permission denied"),
    (StatusCode.UNAUTHENTICATED, "invalid auth token"),
    (StatusCode.FAILED_PRECONDITION, "lease already exists"),
    (StatusCode.OUT_OF_RANGE, "too large lease TTL"),
    (StatusCode.UNAVAILABLE, "no leader"),
    (StatusCode.FAILED_PRECONDITION, "not capable"),
    (StatusCode.UNAVAILABLE, "not capable"),
    (StatusCode.FAILED_PRECONDITION, "rpc not supported for learner"),
    (StatusCode.UNAVAILABLE, "rpc not supported for learner"),
    (StatusCode.DATA_LOSS, "corrupt cluster"),
)
"""Errors that a member returns only before it applies a write."""

NOT_APPLIED_WITHOUT_STATUS = (
    "etcdserver: too many requests",
    "raft proposal dropped",
    "auth: revision in header is old",
)
"""Errors returned before a write is applied, which the member sends with status UNKNOWN."""

NOT_SENT = (
    "grpc: received message larger than max (2097160 vs. 2097152)",
    "trying to send message larger than max (1800015 vs. 1572864)",
    "CLIENT: Sent message larger than max (5 vs. 4)",
)
"""The request was too large for gRPC."""

FULL = (StatusCode.RESOURCE_EXHAUSTED, "mvcc: database space exceeded")
"""Returned either before or after a write is applied."""

LEASE_NOT_FOUND = (StatusCode.NOT_FOUND, "requested lease not found")

OUTCOME_UNKNOWN = (
    (StatusCode.UNAVAILABLE, "etcdserver: request timed out"),
    (
        StatusCode.UNAVAILABLE,
        "etcdserver: request timed out, possibly due to previous leader failure",
    ),
    (StatusCode.UNAVAILABLE, "etcdserver: request timed out, possibly due to connection lost"),
    (
        StatusCode.UNAVAILABLE,
        "etcdserver: request timed out, waiting for the applied index took too long",
    ),
    (StatusCode.UNAVAILABLE, "etcdserver: leader changed"),
    (StatusCode.UNAVAILABLE, "etcdserver: server stopped"),
    (StatusCode.UNAVAILABLE, "etcdserver: unhealthy cluster"),
    (StatusCode.UNKNOWN, "etcdserver: request cancelled"),
    (StatusCode.CANCELLED, "etcdserver: request canceled"),
    (StatusCode.DEADLINE_EXCEEDED, "etcdserver: context deadline exceeded"),
    (StatusCode.UNKNOWN, "context deadline exceeded"),
    (StatusCode.UNKNOWN, "context canceled"),
    (StatusCode.UNKNOWN, "raft: stopped"),
    (StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded"),
    (StatusCode.UNAVAILABLE, "Socket closed"),
    (StatusCode.RESOURCE_EXHAUSTED, "RST_STREAM closed stream. HTTP/2 error code: 11"),
    (StatusCode.INTERNAL, ""),
    (StatusCode.CANCELLED, ""),
)
"""Errors after which the write may have been applied, or may still be."""

NOT_EXPECTED_FOR_WRITES = (
    (StatusCode.INVALID_ARGUMENT, "invalid sort option"),
    (StatusCode.OUT_OF_RANGE, "mvcc: required revision has been compacted"),
    (StatusCode.OUT_OF_RANGE, "mvcc: required revision is a future revision"),
    (StatusCode.FAILED_PRECONDITION, "not leader"),
    (StatusCode.FAILED_PRECONDITION, "authentication is not enabled"),
    (StatusCode.FAILED_PRECONDITION, "member ID already exist"),
    (StatusCode.NOT_FOUND, "member not found"),
    (StatusCode.FAILED_PRECONDITION, "an error of a later release"),
)
"""Errors that no write by lockdoctor is known to receive."""
