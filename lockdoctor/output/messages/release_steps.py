"""Build a single `revoke` command that frees a group of locks, or asks about each."""

from collections.abc import Iterator, Sequence
from itertools import chain, islice
from typing import NamedTuple

from lockdoctor.core.analysis.unmatched_tables import find_missed_locks
from lockdoctor.core.locks.locks import CONTENDED_KINDS
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.report.findings import Finding, LockReport, count_covered_locks
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.findings import underlying_leak
from lockdoctor.output.messages.suggested_commands import (
    DEFAULT_MAX_TARGETS,
    Release,
    prepare_release,
    release_command,
    repeat_search,
    revoke_command,
)

MIN_FOR_PREFIX = 3
"""Fewer locks than this are always named, instead of being selected by a prefix."""


class GroupRelease(NamedTuple):
    """A command that releases some or all locks of a group."""

    command: str
    lock_count: int


def release_group(findings: Sequence[Finding], report: Report) -> GroupRelease | None:
    """Return the command for a group's locks, or for the worst of them if there are too many."""
    leaks = [(lock, verdict) for verdict, lock in map(underlying_leak, findings) if lock]
    user_flags, notes = report.user_flags, report.notes
    # Use a generator, because a family can have thousands of locks.
    releases = (prepare_release(lock, user_flags, verdict, notes) for lock, verdict in leaks)
    # A portable command may run on a host without this history, where a prefix would select the
    # wrong locks. With the limit flag it would select none, and without the flag it would select
    # every held lock.
    may_use_prefix = len(leaks) >= MIN_FOR_PREFIX and not report.user_flags.is_portable
    # With --kind, a prefix would also treat any keys that appear under it later as locks.
    may_use_prefix = may_use_prefix and "--kind" not in report.user_flags.limits
    # A prefix does not select a lock whose name nearly matches a [[lock]] table.
    may_use_prefix = may_use_prefix and not find_missed_locks(notes)
    prefix = _find_family_prefix(findings, report) if may_use_prefix else None
    if prefix is None:
        return _release_by_name(releases, report)
    if next(releases) is None:
        return None
    search = repeat_search((lock for lock, _ in leaks), user_flags)
    command = revoke_command(user_flags, flags=search, prefixes=[prefix], count=len(leaks))
    return GroupRelease(command, len(leaks))


def ask_about_each(findings: Sequence[Finding], report: Report) -> str | None:
    """Return `revoke` with the scan's prefixes; None if it would ask about none of these holds."""
    user_flags = report.user_flags.for_several_locks()
    holds = [(lock, verdict) for verdict, lock in map(underlying_leak, findings) if lock]
    if not any(prepare_release(lock, user_flags, leak, report.notes) for lock, leak in holds):
        return None
    count = count_covered_locks(filter(_may_be_revoked, report.recognized_groups))
    search = repeat_search(report.flagged_locks, user_flags)
    return revoke_command(
        user_flags, (), search, prefixes=list_repeated_prefixes(report), count=count
    )


def list_repeated_prefixes(report: Report) -> Sequence[bytes]:
    """Return the prefixes for repeating a scan; none if the config file lists several."""
    return () if report.prefixes[1:] and not report.user_flags.prefixes else report.prefixes


def release_stopped_session(lock: LockReport, report: Report) -> GroupRelease | None:
    """Return the command that frees a lock without keepalives, and its session's other locks."""
    trace = lock.holder_trace
    others = (
        other
        for other in (report.recognized_groups if trace and trace.attached_keys[1:] else ())
        if other.is_not_kept_alive and other.lock.kind in CONTENDED_KINDS
        if other.holder_trace == trace and other.lock.id != lock.lock.id
    )
    releases = (
        prepare_release(held, report.user_flags, notes=report.notes)
        for held in chain([lock], others)
    )
    return _release_by_name(releases, report)


def _release_by_name(releases: Iterator[Release | None], report: Report) -> GroupRelease | None:
    """
    Build a command that names the first lock, and the others that need the same limit flags.

    A limit flag applies to every lock in a command, so locks with different limits cannot be mixed.
    """
    first = next(releases, None)
    if first is None:
        return None
    alike = (other for other in releases if other and other.limits == first.limits)
    named = [first, *islice(alike, DEFAULT_MAX_TARGETS - 1)]
    command = release_command(named, report.user_flags)
    return GroupRelease(command, len(named)) if command else None


def _find_family_prefix(findings: Sequence[Finding], report: Report) -> bytes | None:
    """
    Return a prefix that selects exactly these locks; None if they are not all of one family.

    Also None if `revoke` would pick up any other lock under that prefix.
    """
    locks = [finding.lock for finding in findings if finding.lock]
    families = {family_pattern(lock.lock.name) for lock in locks}
    if len(families) != 1:
        return None
    prefix = max(families.pop().partition(b"*")[0], locks[0].prefix, key=len)
    revocable = {
        lock.lock.id
        for lock in report.recognized_groups
        if lock.lock.name.startswith(prefix) and _may_be_revoked(lock)
    }
    return prefix if revocable == {lock.lock.id for lock in locks} else None


def _may_be_revoked(lock: LockReport) -> bool:
    """Return whether `revoke` would select a lock or prompt for it. It prompts for any suspect."""
    return lock.has_finding or (lock.leak is not None and not lock.leak.accepted)
