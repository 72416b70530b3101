"""Lease IDs, and the samples that LeaseTimeToLive requests produce."""

from __future__ import annotations

import enum
import re
from collections.abc import Collection, Iterator
from typing import NamedTuple, NewType, TypeAlias

from msgspec import Struct

LeaseId = NewType("LeaseId", int)

NO_LEASE = LeaseId(0)
"""The value of a key's lease field in etcd when the key has no lease."""

FOREVER_S = 9_223_372_036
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


class NoSample(enum.Enum):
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
    asked_at: float
    reason: NoSample | str
    """A known reason, or an error message, which may quote the server."""


Sample: TypeAlias = LeaseSample | LeaseNotFound


def hex_id(lease_id: LeaseId) -> str:
    """
    Format a lease ID as etcdctl does: hexadecimal, zero-padded to 16 digits.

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


def lease_id_of(word: str) -> LeaseId | None:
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


HEX_DIGITS = "0123456789abcdef"
WHOLE = len(hex_id(LeaseId(1)))
"""The number of digits in a lease ID as etcdctl prints it."""

_HEX = re.compile("[0-9a-f]+")

MIN_DIGITS = 4
"""The fewest digits that are treated as a partial lease ID."""

MAX_LEADING_ZEROS = 3
"""The most leading zeros that an ID is assumed to have. Only 1 member in 4,096 issues more."""

COUNTER_DIGITS = 5
"""
The number of trailing digits in which the lease IDs issued by one member differ.

etcd issues IDs from a counter, so an ID that differs only in these digits is another lease, not a
typo. Source: etcd's pkg/idutil/id.go.
"""


def might_be_lease(word: str) -> bool:
    """Return whether a word could be a mistyped lease ID. Most lock names cannot."""
    return (
        re.fullmatch(rf"(0x)?[0-9a-z]{{{MIN_DIGITS},{WHOLE + 4}}}", word.strip().lower())
        is not None
    )


def is_whole(word: str, *, are_listed: bool) -> bool:
    """
    Return whether a word is long enough to be a complete lease ID, rather than part of one.

    If no lease has a complete ID, the lease has expired or was revoked.

    Args:
        are_listed: Whether all live leases were listed and none resembles the word. A slightly
            shorter word then counts too, because Go clients omit leading zeros.
    """
    digits = len(word.strip().lower().removeprefix("0x"))
    return digits >= (WHOLE - MAX_LEADING_ZEROS if are_listed else WHOLE)


def similar_leases(word: str, live_leases: Collection[LeaseId]) -> tuple[LeaseId, ...]:
    """
    Return the live leases that the user may have meant by a mistyped ID, sorted.

    The word may have one extra, missing or wrong digit, or two adjacent digits swapped. It may also
    be the start or end of an ID, or a short decimal ID.
    """
    if not might_be_lease(word):
        return ()
    text = word.strip().lower().removeprefix("0x")
    candidates = {
        int(correction, 16) for correction in _typo_corrections(text) if _HEX.fullmatch(correction)
    }
    if text.isdecimal():
        candidates.add(int(text))
    matches = {lease for lease in live_leases if lease in candidates}
    if len(text) < WHOLE:
        matches |= {lease for lease in live_leases if _starts_or_ends_with(lease, text)}
    return tuple(sorted(matches))


def _starts_or_ends_with(lease: LeaseId, text: str) -> bool:
    """Return whether a lease ID, padded or not, starts or ends with the text."""
    padded = hex_id(lease)
    return padded.startswith(text) or padded.endswith(text) or f"{lease:x}".startswith(text)


def _typo_corrections(text: str) -> Iterator[str]:
    """Yield the strings that result from undoing one typo in the text."""
    # Replacing or swapping one of the counter digits would find a different lease, not the intended
    # one. That does not apply to text with a non-hex character, which must be a typo.
    counter_start = len(text) - (COUNTER_DIGITS if _HEX.fullmatch(text) else 0)
    for index in range(len(text) + 1):
        before, after = text[:index], text[index:]
        yield before + after[1:]  # remove an extra digit
        yield from (before + digit + after for digit in HEX_DIGITS)  # insert a missing one
        if index < counter_start:
            yield from (before + digit + after[1:] for digit in HEX_DIGITS)  # replace a wrong one
            yield before + after[1::-1] + after[2:]  # swap two neighbors
