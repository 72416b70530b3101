"""Finds the clients that wrote keys with a lease, in etcd's debug log."""

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.evidence import MAX_CLIENTS, LeaseClient
from lockdoctor.processes.log_lines import unwrap_log_lines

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

_ETCD_LINE = re.compile(r"etcdserver|etcdmain|\bembed[/:]|\bmvcc[/:]|v3rpc|\braft[/:]")
_DEBUG_LEVEL = re.compile(r"\bdebug\b| D \| ", re.IGNORECASE)
_INDENTED_FIELD = re.compile(r'\s+"(?:msg|MESSAGE|log|textPayload)" ?: ')
"""The message of a log record that was printed over several lines, as by `jq .`."""


class EtcdLog:
    """Collects the client addresses that wrote keys with a lease, from etcd's debug log."""

    def __init__(self) -> None:
        self._writes: Counter[tuple[int, str]] = Counter()
        """The number of logged writes, by lease ID and client address."""
        self._has_lines = self._is_etcd_log = self._logs_requests = self._is_indented = False

    def add(self, lines: Iterable[str]) -> None:
        """Parse log lines, and count the requests that wrote a key with a lease."""
        for line in unwrap_log_lines(lines):
            self._has_lines = True
            content = _CONTENT.search(line) if "request content" in line else None
            remote = content and _REMOTE.search(line, 0, content.start())
            if not (content and remote):
                self._is_etcd_log = self._is_etcd_log or bool(_ETCD_LINE.search(line))
                self._is_indented = self._is_indented or bool(_INDENTED_FIELD.match(line))
                continue
            # Slow requests are logged at every level, so they do not show that debug is on.
            self._is_etcd_log = True
            self._logs_requests |= bool(_DEBUG_LEVEL.search(line, 0, remote.start()))
            for lease_id in _parse_lease_ids(line[content.end() :]):
                if len(self._writes) < MAX_CLIENTS:
                    self._writes[lease_id, remote[1]] += 1

    def list_clients(self) -> Iterator[LeaseClient]:
        """Yield one LeaseClient for each lease and address seen so far."""
        # Iterate over a copy, because the reader thread may still be adding entries.
        for (lease_id, address), count in dict.copy(self._writes).items():
            yield LeaseClient(LeaseId(lease_id), address, count, None, wrote=True)

    def describe_problem(self) -> str | None:
        """Return why no client was found and what to do about it, or None if one was."""
        if self._writes:
            return None
        if self._is_indented:
            return "indented JSON is not supported. Pipe it through `jq -c .`"
        if self._logs_requests:
            return (
                "none of the logged requests wrote a key with a lease. Use the log of the member"
                " that the client is connected to, from before the lock was acquired"
            )
        if self._is_etcd_log:
            return (
                "it contains no requests. etcd logs them only with --log-level debug (3.4 also"
                " needs --logger zap, or --debug)"
            )
        return "it is not an etcd log in text or JSON form" if self._has_lines else "it is empty"


def _parse_lease_ids(content: str) -> set[int]:
    """Return the IDs of the leases that a logged request attaches to keys."""
    if " lease:" not in content:
        return set()
    if content.startswith('"'):
        try:
            content = json.JSONDecoder().raw_decode(content)[0]
        except ValueError:
            return set()  # the line was truncated
    return {int(key[1]) for key in _KEY.finditer(content) if key[1]}
