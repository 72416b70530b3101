"""Notes on a run that are not findings. Their text is in output/messages/run_notes.py."""

import re
from collections.abc import Iterable, Iterator, Sequence
from datetime import date
from itertools import islice
from urllib.parse import unquote_to_bytes

from msgspec import Struct

from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.locks.leases import LeaseSample
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Basis, Hold, Kind, Lock
from lockdoctor.core.locks.policy import Policy, Scope
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.duplicate_candidates import RepeatedValue
from lockdoctor.core.report.findings import LockReport, expand_locks


class AcceptanceWithoutEffect(Struct, frozen=True):
    """An acceptance in lockdoctor.toml that has expired, or that matches no finding."""

    where: str
    """The file and line of the entry."""
    verdict: VerdictKind
    until: date
    has_expired: bool
    is_found: bool = False
    """The finding that the expired entry used to accept still exists."""


class CycleNote(Struct, frozen=True):
    """The holders of some locks wait for each other, but this does not count as a deadlock."""

    locks: tuple[bytes, ...]
    is_excused: bool
    """
    Why the cycle is not a deadlock.

    True if each hold is within the limit of its own [[lock]] table. False if the cycle has not yet
    lasted long enough.
    """


class RetryCycleNote(Struct, frozen=True):
    """A declared job is in a cycle of waits that time out, which gets no verdict."""

    locks: tuple[bytes, ...]


class UnmatchedTable(Struct, frozen=True):
    """A [[lock]] in lockdoctor.toml that matches no scanned lock, and looks like a mistake."""

    scope: Scope
    written: bytes
    """The table's name or pattern."""
    missed: tuple[bytes, ...]
    """The locks that the table nearly matches, sorted. Revoking them requires --force."""


class HistoryNotPruned(Struct, frozen=True):
    """This run was stored, but old runs could not be deleted."""

    why: str


class HistoryReplaced(Struct, frozen=True):
    """The history was damaged, and this run began a new one."""

    text: str


class KeysOmitted(Struct, frozen=True):
    """The lease being shown has more keys than can be listed."""

    count: int


class EarlierKey(Struct, frozen=True):
    """The keyless lease being shown had this key when an earlier run read it."""

    key: bytes
    seen_at: float


class SamplesReused(Struct, frozen=True, kw_only=True):
    """The report reuses samples from recent runs, instead of waiting for new keepalives."""

    since_at: float
    until_at: float
    """When the oldest of the reused runs ended. `since_at` is when it began."""
    holds: tuple[Hold, ...]
    """The holds for which this run did not wait for a new keepalive."""
    keepalive_ago_s: float | None
    """
    An upper bound on the time since the last keepalive of each of `holds`, as of the end of this
    run; None if there are no such holds.
    """
    leak: SessionLeak | None = None
    """The session leak that a recent run reported for these locks, if this run listed no leases."""
    free_locks: tuple[tuple[bytes, bool], ...] = ()
    """
    The locks that recent scans saw but that are free now, as (name, whether its TTL was long).
    """


class SimilarPrefix(Struct, frozen=True, kw_only=True):
    """No run has seen a key under a prefix, but a similar prefix has keys."""

    prefix: bytes
    similar: bytes
    keys: int
    """The number of keys under the similar prefix; 0 if only earlier runs saw some."""


class EmptyPrefix(Struct, frozen=True):
    """No run has seen a key under a prefix, and no similar prefix has keys."""

    prefix: bytes


class KeysOutside(Struct, frozen=True):
    """The cluster has keys that do not start with a slash, which a scan of / does not read."""

    keys: int | None
    """None if the user is not allowed to count them."""
    leases: int | None = None
    """The number of leases that have only such keys; None if leases were not listed."""


class KindNotApplied(Struct, frozen=True):
    """The configured kind does not apply to some keys: they are data, or of a known kind."""

    configured: Kind
    actual: Kind
    """The example's actual kind; UNKNOWN for keys that have a value and no lease."""
    key_count: int
    example: bytes
    """The name of one such lock."""


class KeyIsData(Struct, frozen=True):
    """The key that the user asked about is a known product's data, not a lock."""

    key: bytes
    product: str
    """The product's name; empty for a client library's data."""
    holders: bytes = b""
    """Who holds a slot, if the value is a record of slots."""


class LeaseOfData(Struct, frozen=True):
    """The lease being shown has only data or ignored keys, so no lock shows its TTL."""

    sample: LeaseSample


class UnleasedLockNames(Struct, frozen=True):
    """Some keys are named like locks but have no lease, and there is no other sign of a lock."""

    first: Lock
    key_count: int


class SharedName(Struct, frozen=True):
    """Two clients hold the same lock name: one as a single key, the other as a queue under it."""

    name: bytes


MAX_SHARED_NAMES = 3

_PASTE_DEBRIS = b" \t\r\n\"'`*/"
"""What may surround a pasted prefix: whitespace, quotes, slashes, and a shell's `*`."""

LEASE_ID_SUFFIX = re.compile(rb"/[0-9a-f]{12,16}$")
"""The lease ID with which Go's clients end a lock key."""


def suggest_prefixes(prefix: bytes) -> tuple[bytes, ...]:
    """
    Return the prefixes that the user may have meant, most similar first.

    They fix missing or extra slashes, stray pasted characters, URL encoding and uppercase letters,
    or turn a full key into its lock's name.
    """
    name = prefix.strip(_PASTE_DEBRIS)
    names = (
        name,
        unquote_to_bytes(name).strip(b"/"),
        name.lower(),
        LEASE_ID_SUFFIX.sub(b"", name),
    )
    # Try each name with and without a leading and a trailing slash.
    forms = (b"/%b/", b"%b/", b"/%b", b"%b")
    candidates = dict.fromkeys(form % variant for variant in names if variant for form in forms)
    # A candidate that extends the prefix cannot match any key that the prefix did not.
    return tuple(other for other in candidates if not other.startswith(prefix))


type Note = (
    AcceptanceWithoutEffect
    | CycleNote
    | RetryCycleNote
    | EarlierKey
    | EmptyPrefix
    | HistoryNotPruned
    | HistoryReplaced
    | KeysOmitted
    | KeysOutside
    | KindNotApplied
    | KeyIsData
    | LeaseOfData
    | RepeatedValue
    | SamplesReused
    | SharedName
    | SimilarPrefix
    | UnleasedLockNames
    | UnmatchedTable
    | str
)
"""A plain string is a warning about the config file, or a message that may quote a server."""


def find_shared_names(reports: Sequence[LockReport]) -> list[SharedName]:
    """Find the first few names that two clients hold at once, because their layouts differ."""
    # All locks in one report share a layout, so filter whole reports instead of single locks. In
    # most runs, this leaves no single-key locks at all.
    single_keys = {
        lock.name: lock.holder.lease_id
        for lock in expand_locks(filter(_is_single_key, reports))
        if lock.holder and lock.holder.has_lease
    }
    held = (report for report in reports if not report.is_released)
    queues = (report for report in held if report.lock.kind in CONTENDED_KINDS)
    names = (
        lock.name
        for lock in expand_locks(queues if single_keys else ())
        # If both keys are on one lease, the single key is just the data that the holder guards.
        if lock.name in single_keys
        and lock.holder
        and lock.holder.lease_id != single_keys[lock.name]
    )
    return list(map(SharedName, islice(names, MAX_SHARED_NAMES)))


def _is_single_key(report: LockReport) -> bool:
    lock = report.lock
    is_contended = lock.kind in CONTENDED_KINDS or lock.kind is Kind.UNKNOWN
    is_held = lock.holder is not None and not report.is_released
    return is_contended and is_held and not lock.has_queue


def find_unapplied_kinds(locks: Iterable[Lock], policy: Policy) -> Iterator[KindNotApplied]:
    """
    Yield notes on the keys that kept their own kind although another was configured.

    Keys of known kinds come first, then data. Keys that match a user-defined recipe are not
    reported, because a recipe is more specific than a prefix.
    """
    if not policy.configures_kinds:
        return
    # Group by (whether the actual kind is unknown, as for plain data; the configured kind).
    groups: dict[tuple[bool, Kind], list[Lock]] = {}
    for lock in locks:
        configured = policy.kind_of(lock.name)
        if not lock.contenders:  # the lock was released during the run
            continue
        if configured not in {None, lock.kind} and lock.basis is not Basis.OWN_RECIPE:
            groups.setdefault((lock.kind is Kind.UNKNOWN, configured), []).append(lock)
    for (_, configured), group in sorted(groups.items(), key=lambda item: item[0][0]):
        # Prefer a lock or an election as the example.
        example = min(group, key=lambda lock: (lock.kind not in CONTENDED_KINDS, lock.name))
        yield KindNotApplied(
            configured, example.kind, sum(len(lock.contenders) for lock in group), example.name
        )
