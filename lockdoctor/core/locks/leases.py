"""Lease IDs, and the samples that LeaseTimeToLive requests produce."""

import enum
import re
import zlib
from typing import NamedTuple, NewType

from msgspec import Struct

LeaseId = NewType("LeaseId", int)

NO_LEASE = LeaseId(0)
"""The value of a key's lease field in etcd when the key has no lease."""

QUARANTINE_MARK = 0x10CD0C70
"""
The upper half of the ID of every lease that lockdoctor grants for a quarantine.

A quarantined key's name no longer ends in the ID of its current lease, so recipes rely on this mark
to recognize the key as a lock. etcd itself will not generate an ID with this mark before 2041: bits
32 to 47 of its IDs come from a timestamp, which does not reach this value until then.
"""

RESTORE_MARK = QUARANTINE_MARK + 1
"""The upper half of the ID of every lease that lockdoctor grants for restored keys."""

MAX_LOOKUPS_PER_S = 5_000
"""The default limit on lease lookups per second: a tenth to a third of what a member can serve."""

FOREVER_TTL_S = 9_223_372_036
"""
The remaining TTL that a non-leader reports for any lease: MaxInt64 nanoseconds, in seconds.

etcd 3.4.0-3.4.31 and 3.5.0-3.5.13 return it during a leader change. It says nothing about the
lease. Source: Remaining() in etcd's lease/lessor.go; etcd PR 17642.
"""


class LeaseSample(Struct, frozen=True, gc=False):
    """
    One LeaseTimeToLive response for a lease that exists.

    etcd measured the TTL at some point between `asked_at` and `answered_at`. Both are seconds since
    the Unix epoch, on a clock that never steps back.
    """

    lease_id: LeaseId
    asked_at: float
    answered_at: float
    granted_ttl_s: int
    remaining_ttl_s: int
    """Whole seconds, truncated toward zero. Negative if etcd is late in expiring the lease."""
    raft_term: int
    """The last term that the responding member applied, which can lag behind the leader's."""
    attached_keys: tuple[bytes, ...] | None = None
    """The lease's keys, sorted. None if they were not requested or the user may not read them."""


class LeaseNotFound(Struct, frozen=True, kw_only=True):
    """A response that the lease does not exist: it was revoked, expired, or was never granted."""

    lease_id: LeaseId
    asked_at: float
    answered_at: float
    raft_term: int


class NoSampleReason(enum.Enum):
    """Why a lease has no usable sample, in the cases that have no error message of their own."""

    DENIED = "denied"
    TIMED_OUT = "timed out"
    KEYS_HIDDEN = "keys hidden"
    """The etcd user may not see whether the lease has keys."""
    RUN_ENDED = "run ended"
    """The run ended before the lease was sampled."""
    NOT_FOLLOWED = "not followed"
    """The lease was not tracked: the key was attached to it during the scan."""
    NO_TTL = "no remaining TTL"
    """A member that was not the leader responded, so the remaining TTL is meaningless."""


class FailedSample(Struct, frozen=True, kw_only=True):
    """A lookup that produced no sample, because it was denied, timed out or failed."""

    lease_id: LeaseId
    reason: NoSampleReason | str
    """A known reason, or an error message, which may quote the server."""


type Sample = LeaseSample | LeaseNotFound


def choose_lease_id(mark: int, original: LeaseId, at: float) -> LeaseId:
    """
    Return a lease ID whose upper half is `mark`, and whose lower half hashes `original` and `at`.

    lockdoctor chooses the ID instead of leaving that to etcd. It can then write the ID to the
    journal before it grants the lease.
    """
    return LeaseId(mark << 32 | zlib.crc32(b"%d %f" % (original, at)))


def is_quarantine_lease(lease_id: LeaseId) -> bool:
    """Return whether lockdoctor granted a lease to quarantine keys."""
    return lease_id >> 32 == QUARANTINE_MARK


def hex_id(lease_id: LeaseId) -> str:
    """
    Format a lease ID for people: hexadecimal, without leading zeros.

    Go's clients write the ID into their keys in this form. A grep for it therefore matches both
    those keys and etcdctl's zero-padded output.
    """
    return f"{lease_id:x}"


def padded_hex_id(lease_id: LeaseId) -> str:
    """
    Format a lease ID for programs, as etcdctl does: hexadecimal, zero-padded to 16 digits.

    Source: the %016x in etcdctl's printer_simple.go.
    """
    return f"{lease_id:016x}"


def parse_lease_id(text: str) -> LeaseId:
    """
    Parse a hexadecimal lease ID, with or without zero padding or a 0x prefix.

    Raises:
        ValueError: The text is not a signed 64-bit hexadecimal number, or it is zero.
    """
    is_number = re.fullmatch(r"\s*[+-]?(0x)?[0-9a-f]+\s*", text, re.ASCII | re.IGNORECASE)
    number = int(text, 16) if is_number else NO_LEASE
    if number == NO_LEASE or not -(2**63) <= number < 2**63:
        raise ValueError(f"{text!r} is not a lease ID")
    return LeaseId(number)


def try_parse_lease_id(word: str) -> LeaseId | None:
    """
    Parse an argument that may or may not be a lease ID; return None if it is not one.

    A number that is too long for a hexadecimal ID is read as decimal, which is how Vitess, go-zero
    and etcd's JSON output write lease IDs.
    """
    try:
        return parse_lease_id(word)
    except ValueError:
        number = int(word) if re.fullmatch(r"[1-9][0-9]{16,18}", word) else NO_LEASE
        return LeaseId(number) if NO_LEASE < number < 2**63 else None


class LeadershipProbe(NamedTuple):
    """The raft term and leader that one response reported."""

    asked_at: float
    raft_term: int
    leader_id: int | None = None
    """None if the response does not name the leader; 0 if the cluster has no leader."""
