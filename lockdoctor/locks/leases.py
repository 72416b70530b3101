"""Leases by etcd's answers: identifiers, and readings with their times."""

from __future__ import annotations

import enum
import re
from typing import NamedTuple, NewType, TypeAlias

from msgspec import Struct

LeaseId = NewType("LeaseId", int)

NO_LEASE = LeaseId(0)
"""The value of a key's lease field in etcd when the key has no lease."""

FOREVER_S = 9_223_372_036
"""
The remaining TTL of a lease on a member that is not the leader, in seconds (MaxInt64 nanoseconds).

Versions 3.4.0-3.4.31 and 3.5.0-3.5.13 return it while the leader changes. It has no information on
the lease. Source: Remaining() in etcd's lease/lessor.go; etcd PR 17642.
"""


class LeaseReading(Struct, frozen=True, gc=False):
    """
    One reading of one lease that exists.

    Moments are seconds of one clock that never steps back, counted from the Unix epoch.
    """

    lease_id: LeaseId
    asked_at: float
    answered_at: float
    granted_ttl_s: int
    remaining_ttl_s: int
    """Whole seconds, rounded toward zero; negative when etcd is late in expiring the lease."""
    raft_term: int
    """The term last applied by the member that answered; it might lag behind the leader's."""
    attached_keys: tuple[bytes, ...] | None = None
    """Every key on the lease, sorted; None where they were not requested or may not be read."""


class LeaseNotFound(Struct, frozen=True, kw_only=True):
    """One reading that found no such lease: revoked, expired, or never granted."""

    lease_id: LeaseId
    asked_at: float
    answered_at: float
    raft_term: int


class NoReading(enum.Enum):
    """Why a lease has no usable reading, where no error's message says it."""

    DENIED = "denied"
    TIMED_OUT = "timed out"
    KEYS_HIDDEN = "keys hidden"
    """This user may not see whether the lease has keys."""
    RUN_ENDED = "run ended"
    """The run ended early, before the look-up."""
    NOT_FOLLOWED = "not followed"
    NO_TTL = "no remaining TTL"
    """A member without the lead answered: its answer has no remaining TTL."""


class FailedReading(Struct, frozen=True, kw_only=True):
    """One look-up that brought no reading: refused, or out of time."""

    lease_id: LeaseId
    asked_at: float
    reason: NoReading | str
    """Text is an error's message, which can quote a server."""


Reading: TypeAlias = LeaseReading | LeaseNotFound


def hex_id(lease_id: LeaseId) -> str:
    """
    Return a lease ID as etcdctl prints it: hexadecimal, padded to 16 places.

    Source: the %016x of etcdctl's printer_simple.go.
    """
    return f"{lease_id:016x}"


def parse_lease_id(text: str) -> LeaseId:
    """
    Read a lease ID as etcdctl accepts it: hexadecimal, padded or not, 0x or not.

    Raises:
        ValueError: The text is not a hexadecimal number of 64 bits, or it is zero.
    """
    is_number = re.fullmatch(r"\s*[+-]?(0x)?[0-9a-f]+\s*", text, re.ASCII | re.IGNORECASE)
    number = int(text, 16) if is_number else NO_LEASE
    if number == NO_LEASE or not -(2**63) <= number < 2**63:
        raise ValueError(f"{text!r} is not a lease ID")
    return LeaseId(number)


def lease_id_of(word: str) -> LeaseId | None:
    """
    Return the lease ID of a word that might name something else, or None.

    A number too long for a hexadecimal ID is a decimal one, as Vitess, go-zero and JSON write it.
    """
    try:
        return parse_lease_id(word)
    except ValueError:
        number = int(word) if re.fullmatch(r"[1-9][0-9]{16,18}", word) else NO_LEASE
        return LeaseId(number) if NO_LEASE < number < 2**63 else None


class LeadershipProbe(NamedTuple):
    """The raft leadership in one answer."""

    asked_at: float
    raft_term: int
    leader_id: int | None = None
    """None where the answer does not name the leader, 0 where there is no leader."""
