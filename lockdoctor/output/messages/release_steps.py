"""Build the one `revoke` command that releases a group of leaked locks, and no other lock."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from lockdoctor.analysis.findings import Finding, LockReport
from lockdoctor.analysis.report import Report
from lockdoctor.model.hold_lengths import family_pattern
from lockdoctor.output.messages.findings import underlying_leak
from lockdoctor.output.messages.suggested_commands import (
    DEFAULT_MAX_TARGETS,
    Release,
    prepare_release,
    release_command,
    revoke_command,
)

MAX_NAMED = 3
"""The most locks of different sessions that one command names."""


class GroupRelease(NamedTuple):
    """A command that releases some or all locks of a group."""

    command: str
    lock_count: int
    keeps_session: bool


def release_group(
    findings: Sequence[Finding], report: Report, *, is_one_session: bool
) -> GroupRelease | None:
    """Return the command for a group's locks, or for the worst of them if they are too many."""
    releases: list[Release] = []
    for verdict, lock in map(underlying_leak, findings):
        release = prepare_release(lock, report.user_flags, verdict) if lock else None
        if release is not None:
            releases.append(release)
    max_named = DEFAULT_MAX_TARGETS if is_one_session else MAX_NAMED
    prefix = find_family_prefix(findings, report) if releases[MAX_NAMED - 1 :] else None
    if prefix is None or len(releases) < len(findings):
        # A flag applies to every lock that the command names, so only equal limits go together.
        releases = [other for other in releases if other.limits == releases[0].limits][:max_named]
        prefix = None
    if not releases:
        return None
    keeps_session = any(release.keeps_session for release in releases)
    command = release_command(releases, report.user_flags) if prefix is None else None
    if prefix is not None:
        flags = {"--how": "release" if keeps_session else None}
        command = revoke_command(
            report.user_flags, (), flags, prefixes=[prefix], count=len(releases)
        )
    return GroupRelease(command, len(releases), keeps_session) if command else None


def find_family_prefix(findings: Sequence[Finding], report: Report) -> bytes | None:
    """Return the prefix of the findings' one family, if no other lock under it is in doubt."""
    locks = [finding.lock for finding in findings if finding.lock]
    families = {family_pattern(lock.lock.name) for lock in locks}
    if len(families) != 1:
        return None
    prefix = max(families.pop().partition(b"*")[0], locks[0].prefix, key=len)
    in_doubt = {
        lock.lock.id
        for lock in report.recognized_groups
        if lock.lock.name.startswith(prefix) and _is_in_doubt(lock)
    }
    return prefix if in_doubt == {lock.lock.id for lock in locks} else None


def _is_in_doubt(lock: LockReport) -> bool:
    """Return whether `revoke` would plan or offer a lock. It offers even a young suspect."""
    return lock.has_finding or (lock.leak is not None and not lock.leak.accepted)
