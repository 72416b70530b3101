"""Leases by etcd's answers: identifiers, and readings with their times."""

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
The remaining TTL of a lease on a member that is not the leader, in seconds (MaxInt64 nanoseconds).

Versions 3.4.0-3.4.31 and 3.5.0-3.5.13 return it while the leader changes. It has no information on
the lease. Source: Remaining() in etcd's lease/lessor.go; etcd PR 17642.
"""


class LeaseSample(Struct, frozen=True, gc=False):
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


class NoSample(enum.Enum):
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


class FailedSample(Struct, frozen=True, kw_only=True):
    """One look-up that brought no reading: refused, or out of time."""

    lease_id: LeaseId
    asked_at: float
    reason: NoSample | str
    """Text is an error's message, which can quote a server."""


Sample: TypeAlias = LeaseSample | LeaseNotFound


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


# Find the living leases that a mistyped or cut-off lease ID might mean.


DIGITS = "0123456789abcdef"
WHOLE = len(hex_id(LeaseId(1)))
"""The number of digits that etcdctl prints."""

_HEX = re.compile("[0-9a-f]+")

MIN_DIGITS = 4
"""The fewest digits that are taken for a part of an ID."""

MOST_ZEROS = 3
"""The most zeros with which an ID is taken to begin: of 4,096 members, one has more."""

COUNTED = 5
"""
The number of last digits in which the leases of one member differ.

etcd counts its IDs up. So two leases that differ only there are two leases, not a slip. Source:
pkg/idutil/id.go of etcd.
"""


def might_be_lease(word: str) -> bool:
    """Return whether a word might be an ID with a slip; names of locks mostly cannot."""
    return (
        re.fullmatch(rf"(0x)?[0-9a-z]{{{MIN_DIGITS},{WHOLE + 4}}}", word.strip().lower())
        is not None
    )


def is_whole(word: str, *, are_listed: bool) -> bool:
    """
    Return whether a word is a whole ID; its lease has then ended.

    Go's clients write IDs without leading zeros.

    Args:
        are_listed: Whether all living leases are known, and none is similar.
    """
    digits = len(word.strip().lower().removeprefix("0x"))
    return digits >= (WHOLE - MOST_ZEROS if are_listed else WHOLE)


def similar_leases(word: str, alive: Collection[LeaseId]) -> tuple[LeaseId, ...]:
    """
    Return the living leases that a word might mean, ordered.

    A word has a digit too many or too few, a wrong one or two that are swapped; or it is a
    beginning or an end of an ID; or it is a short decimal ID.
    """
    if not might_be_lease(word):
        return ()
    text = word.strip().lower().removeprefix("0x")
    meant = {int(slip, 16) for slip in _slips(text) if _HEX.fullmatch(slip)}
    if text.isdecimal():
        meant.add(int(text))
    found = {lease for lease in alive if lease in meant}
    if len(text) < WHOLE:
        found |= {lease for lease in alive if _has_part(lease, text)}
    return tuple(sorted(found))


def _has_part(lease: LeaseId, text: str) -> bool:
    """Return whether an ID, padded or not, begins or ends with a text."""
    padded = hex_id(lease)
    return padded.startswith(text) or padded.endswith(text) or f"{lease:x}".startswith(text)


def _slips(text: str) -> Iterator[str]:
    """Yield the texts from which a text differs by one slip."""
    last = len(text) - (COUNTED if _HEX.fullmatch(text) else 0)
    for at in range(len(text) + 1):
        before, after = text[:at], text[at:]
        yield before + after[1:]
        yield from (before + digit + after for digit in DIGITS)
        if at < last:
            yield from (before + digit + after[1:] for digit in DIGITS)
            yield before + after[1::-1] + after[2:]
