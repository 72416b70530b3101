"""Group the keys that may or may not be locks, so that a report can summarize them."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.locks.hand_made import (
    has_leader_word,
    looks_like_registration,
    may_be_unnamed_lock,
)
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Kind, Lock, LockKey
from lockdoctor.core.report.findings import LockReport, expand_in_order, expand_locks

MAX_UNKNOWN_ROWS = 3
"""How many keys of unknown kind get a table row, in addition to the recognized locks."""

MAX_KEYS_PER_DIRECTORY = 12
"""
A directory with more keys of unknown kind than this is probably a cache or a registry, so its keys
get no rows.
"""

MAX_RANKED_KEYS = 1000
"""The maximum number of keys to test for signs of a registration. The test runs several regexes."""

_NPM_LAYOUT = "single-key-empty"

_PROGRAM_NAME = re.compile(rb"^/?(?:worker|agent)/(?=[^/]+/)")

_SLASH = re.compile(rb"/")


class UnclassifiedKey(NamedTuple):
    """A leased key of unknown kind, with a lower bound on its age."""

    lock: Lock
    age_s: float


class UnknownGroup(NamedTuple):
    """A group of keys that may or may not be locks. They share a lease or a directory."""

    lease_id: LeaseId | None
    """The lease that all the keys are attached to; None if they are grouped by directory."""
    directory: bytes
    """The directory of the first key, including the trailing slash."""
    key_count: int
    first_key: bytes
    """The first key, as an example."""


def is_unknown_kind(report: LockReport) -> bool:
    """Return whether a key is of unknown kind, and all its verdicts have severity OK."""
    return report.lock.kind is Kind.UNKNOWN and not any(
        verdict.severity for verdict in report.verdicts
    )


def group_unknown_keys(locks: Iterable[LockReport]) -> tuple[UnknownGroup, ...]:
    """Group the keys of unknown kind by shared lease, or else by directory; largest first."""
    keys = [key for lock in expand_locks(filter(is_unknown_kind, locks)) for key in lock.contenders]
    keys_per_lease = Counter(key.lease_id for key in keys if key.lease_id != NO_LEASE)
    # A group is (lease, b"") for keys that share a lease, and (None, directory) for the others.
    names: dict[tuple[LeaseId | None, bytes], list[bytes]] = defaultdict(list)
    for key in keys:
        if keys_per_lease[key.lease_id] > 1:
            names[key.lease_id, b""].append(key.key)
        else:
            names[None, directory_of(key.key)].append(key.key)
    groups = (
        UnknownGroup(lease_id, directory_of(min(own)), len(own), min(own))
        for (lease_id, _), own in names.items()
    )
    return tuple(sorted(groups, key=lambda group: (-group.key_count, group.first_key)))


def count_leased_keys(locks: Iterable[LockReport]) -> Counter[bytes]:
    """Count the leased keys of unknown kind by directory."""
    return Counter(
        directory_of(lock.name) for lock in expand_locks(filter(_is_unclassified, locks))
    )


def rank_leased_keys(locks: Iterable[LockReport]) -> list[list[UnclassifiedKey]]:
    """
    Return the leased keys of unknown kind by directory, oldest first in each.

    The directories whose keys have the fewest neighbors come first, because registrations usually
    come in large groups. A neighbor is counted once for each ancestor directory that it shares with
    the key, so close neighbors weigh more.
    """
    by_directory: dict[bytes, list[UnclassifiedKey]] = defaultdict(list)
    for report in filter(_is_unclassified, locks):
        for lock in expand_locks([report]):
            by_directory[directory_of(lock.name)].append(UnclassifiedKey(lock, report.held_s))
    keys_under: Counter[bytes] = Counter()
    for directory, keys in by_directory.items():
        keys.sort(key=lambda key: key.lock.keys[0].create_revision)
        for ancestor in list_ancestors(directory):
            keys_under[ancestor] += len(keys)

    def rank(directory: bytes) -> tuple[int, int]:
        neighbors = sum(keys_under[ancestor] - 1 for ancestor in list_ancestors(directory))
        return neighbors, by_directory[directory][0].lock.keys[0].create_revision

    return [by_directory[directory] for directory in sorted(by_directory, key=rank)]


def rank_likely_locks(locks: Iterable[Lock]) -> Iterator[Lock]:
    """
    Yield the leased keys of unknown kind that do not look like registrations, likeliest lock first.

    Keys with an empty value, as npm's etcd3 writes for its locks, come first. Ties go to the keys
    with the fewest neighbors, and then to the oldest.
    """
    by_directory: dict[bytes, list[Lock]] = defaultdict(list)
    for lock in locks:
        if lock.kind is Kind.UNKNOWN and lock.holder and lock.holder.has_lease:
            by_directory[directory_of(lock.name)].append(lock)
    ranked = sorted(
        ((lock.layout != _NPM_LAYOUT, len(keys), lock.keys[0].create_revision, lock.name), lock)
        for keys in by_directory.values()
        for lock in _drop_crowd(keys)
    )
    likeliest = (lock for _, lock in ranked[:MAX_RANKED_KEYS])
    return (lock for lock in likeliest if may_be_unnamed_lock(lock, lock.keys[0]))


def _drop_crowd(keys: list[Lock]) -> list[Lock]:
    """Return the keys of one directory, unless they are so many that they are probably a cache."""
    # Names without a slash all share one directory. npm's lock yard:gate:north is empty, so it can
    # still be told from the cache entries yard:price:N.
    if len(keys) > MAX_KEYS_PER_DIRECTORY:
        keys = [lock for lock in keys if lock.layout == _NPM_LAYOUT]
    return keys if len(keys) <= MAX_KEYS_PER_DIRECTORY else []


def select_unknown_rows(reports: Iterable[LockReport]) -> tuple[LockReport, ...]:
    """Return reports for the likeliest locks among the unknown keys that lasted the whole run."""
    steady = [
        report
        for report in filter(_is_unclassified, reports)
        if not (report.activity.ends or report.activity.began)
    ]
    return tuple(
        next(report.for_lock(lock) for report in steady if lock in expand_locks([report]))
        for lock in islice(rank_likely_locks(expand_locks(steady)), MAX_UNKNOWN_ROWS)
    )


def select_traced_keys(
    unknown_rows: Sequence[LockReport], possible_locks: Sequence[LockReport]
) -> Sequence[LockReport]:
    """Return the keys of unknown kind whose process and code --local and --source should find."""
    first = (report.for_lock(lock) for lock, report in expand_in_order(possible_locks))
    return (
        unknown_rows or select_unknown_rows(possible_locks) or list(islice(first, MAX_UNKNOWN_ROWS))
    )


def pick_key_to_declare(locks: Iterable[Lock]) -> Lock | None:
    """
    Choose a key of unknown kind to suggest declaring: a possible lock, or else a possible leader.

    A key that looks like a registration is never suggested. If the user declared it as a lock, it
    would look leaked, and the user might then revoke it.
    """
    leader = None
    for lock in locks:
        if has_leader_word(lock.name):
            leader = leader or lock
        elif not looks_like_registration(_strip_program_name(lock)):
            return lock
    return leader


def _strip_program_name(lock: Lock) -> LockKey:
    """Return a lock's key, without a first directory that only says which program wrote it."""
    # npm's lock worker/assign/a belongs to the program `worker`, while worker/web-1 lists a worker.
    key = lock.keys[0]
    is_npm_key = lock.layout == _NPM_LAYOUT
    return replace(key, key=_PROGRAM_NAME.sub(b"", key.key)) if is_npm_key else key


def _is_unclassified(report: LockReport) -> bool:
    if not is_unknown_kind(report) or report.is_released:
        return False
    return any(key.has_lease for key in report.lock.contenders)


def directory_of(key: bytes) -> bytes:
    """Return a key's directory with its trailing slash; b"" if it has none."""
    return key[: key.rfind(b"/") + 1]


def list_ancestors(directory: bytes) -> list[bytes]:
    """
    Return a directory and its ancestors, except the root: /a/ and /a/b/ for /a/b/.

    For the root directory itself, return just the root.
    """
    return [directory[: slash.end()] for slash in _SLASH.finditer(directory, 1)] or [directory]
