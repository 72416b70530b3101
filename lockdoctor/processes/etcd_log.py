"""Finds the clients that wrote keys with a lease, in etcd's debug log."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator

from lockdoctor.locks.leases import LeaseId
from lockdoctor.processes.evidence import MAX_CLIENTS, LeaseClient
from lockdoctor.processes.log_lines import unwrapped

_REMOTE = re.compile(r'\bremote"? ?[:=] ?"?([^\s",\[\]]{1,100}|\[[^\s"\]]{1,100}\]:\d{1,5})')
_CONTENT = re.compile(r'request content"? ?[:=] ?')
"""
The two fields of a logged request, in each format that etcd's logger is configured with.

    "remote":"10.0.3.7:46730", ... "request content":"..."      zap, JSON or console
    [remote=10.0.3.7:46730] ... ["request content"="..."]       embedded in PD and others
    remote = 10.0.3.7:46730, ... request content = ...          capnslog, the default up to 3.4

Source: logGenericRequestStats in etcd's v3rpc/interceptor.go.
"""

_KEY = re.compile(r'\bkey: ?"(?:[^"\\]|\\.)*"?(?: +value_size: ?\d+)?(?: +lease: ?(-?\d{1,19})\b)?')
"""
A key in a logged request, with its lease if it is written with one.

It matches every key, so that text inside a key is never taken for a field, and is read only once.
Source: NewLoggableTxnRequest in etcd's etcdserverpb/raft_internal_stringer.go.
"""

_OF_ETCD = re.compile(r"etcdserver|etcdmain|\bembed[/:]|\bmvcc[/:]|v3rpc|\braft[/:]")
_AT_DEBUG = re.compile(r"\bdebug\b| D \| ", re.IGNORECASE)


class EtcdLog:
    """The clients that wrote keys with a lease, as far as the log has been read."""

    def __init__(self) -> None:
        """Start with no writes."""
        self._writes: Counter[tuple[int, str]] = Counter()
        self._has_lines = self._is_of_etcd = self._logs_requests = False

    def add(self, lines: Iterable[str]) -> None:
        """Read the requests among the lines of a log."""
        for line in unwrapped(lines):
            self._has_lines = True
            content = _CONTENT.search(line) if "request content" in line else None
            remote = content and _REMOTE.search(line, 0, content.start())
            if not (content and remote):
                self._is_of_etcd = self._is_of_etcd or bool(_OF_ETCD.search(line))
                continue
            # Slow requests are logged at every level, so they do not show that debug is on.
            self._is_of_etcd = True
            self._logs_requests |= bool(_AT_DEBUG.search(line, 0, remote.start()))
            for lease_id in _leases(line[content.end() :]):
                if len(self._writes) < MAX_CLIENTS:
                    self._writes[lease_id, remote[1]] += 1

    def clients(self) -> Iterator[LeaseClient]:
        """Yield the clients that wrote keys."""
        for (lease_id, address), times in dict.copy(self._writes).items():
            yield LeaseClient(LeaseId(lease_id), address, times, None, wrote=True)

    def problem(self) -> str | None:
        """Return why no client was found."""
        if self._writes:
            return None
        if self._logs_requests:
            return (
                "none of the logged requests wrote a key with a lease. Use the log of the member"
                " that the client is connected to, from before the lock was acquired"
            )
        if self._is_of_etcd:
            return (
                "it contains no requests. etcd logs them only with --log-level debug (3.4 also"
                " needs --logger zap, or --debug)"
            )
        return "it is not an etcd log in text or JSON form" if self._has_lines else "it is empty"


def _leases(content: str) -> set[int]:
    if " lease:" not in content:
        return set()
    if content.startswith('"'):
        try:
            content = json.JSONDecoder().raw_decode(content)[0]
        except ValueError:
            return set()  # the line was truncated
    return {int(key[1]) for key in _KEY.finditer(content) if key[1]}
