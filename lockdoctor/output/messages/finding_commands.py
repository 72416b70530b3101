"""Choose the etcdctl and lockdoctor commands that inspect or resolve a finding."""

from collections.abc import Iterator, Sequence

from msgspec import Struct

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.notes import Note
from lockdoctor.core.report.user_flags import NO_USER_FLAGS, UserFlags
from lockdoctor.output.messages.suggested_commands import (
    MAX_NAME_BYTES,
    add_connection_flags,
    lease_argument,
    prepare_release,
    quote_for_shell,
    release_command,
    revoke_command,
)

MAX_LEASE_COMMANDS = 3
"""The maximum number of leases per finding to suggest a command for."""


class SuggestedCommand(Struct, frozen=True):
    """One or more command lines, and what they are for."""

    purpose: str
    lines: tuple[str, ...]
    is_revoke: bool = False
    """Whether it is `lockdoctor revoke`, which shows a plan and asks before it writes."""


def suggest_commands(
    finding: Finding, user_flags: UserFlags = NO_USER_FLAGS, notes: Sequence[Note] = ()
) -> tuple[SuggestedCommand, ...]:
    """Return the commands to suggest for a finding: read-only ones first, then those that write."""
    candidates = _candidate_commands(finding, user_flags, notes)
    return tuple(suggestion for suggestion in candidates if suggestion.lines)


def _candidate_commands(
    finding: Finding, user_flags: UserFlags, notes: Sequence[Note]
) -> Iterator[SuggestedCommand]:
    """Yield the commands for a finding's verdict. Some may have no lines."""
    verdict, leases = finding.verdict, finding.verdict.leases[:MAX_LEASE_COMMANDS]
    if _may_be_data(finding):
        yield (
            _suggest_show_leases(leases, user_flags)
            if leases
            else _suggest_show_key(verdict.key, user_flags)
        )
        return
    match verdict.kind:
        case VerdictKind.LEAKED_LOCK | VerdictKind.SUSPECTED_LEAK:
            yield from (
                _suggest_show_leases(leases, user_flags),
                _suggest_release(finding, user_flags, notes),
            )
        case VerdictKind.DEADLOCK:  # each of its locks gets its own `revoke`
            yield _suggest_show_leases(leases, user_flags)
        case VerdictKind.SELF_DEADLOCK:
            yield from (
                _suggest_show_leases(leases, user_flags),
                _suggest_break_deadlock(finding, user_flags),
            )
        case VerdictKind.ETERNAL_LOCK:
            yield from (
                _suggest_show_key(verdict.key, user_flags),
                _suggest_release(finding, user_flags, notes),
            )
        case VerdictKind.DANGLING:
            yield from (
                _suggest_compare_members(user_flags),
                _suggest_show_key(verdict.key, user_flags),
            )
            purpose = "Delete the key, once you are sure that its owner has stopped"
            yield _suggest_etcdctl(purpose, _key_arguments("del", verdict.key), user_flags)
        case VerdictKind.OVERDUE:
            yield _suggest_show_leases(leases, user_flags)
            lines = [f"lease revoke {lease_argument(lease)}" for lease in leases if finding.lock]
            yield _suggest_etcdctl(
                "Revoke the expired lease, which deletes every key on it", lines, user_flags
            )
        case VerdictKind.GHOST_LEASE:
            yield from (
                _suggest_compare_members(user_flags),
                _suggest_show_leases(leases, user_flags),
            )
        case VerdictKind.LEAKED_SESSION | VerdictKind.SESSION_PILE_UP:
            purpose = "Count all leases now, and again in a minute"
            yield _suggest_etcdctl(purpose, ["lease list | head -n 1"], user_flags)
        case _:
            yield _suggest_show_holder(finding, user_flags)


def _may_be_data(finding: Finding) -> bool:
    """Return whether the finding's key might be application data rather than part of a lock."""
    if finding.lock is None:
        return False
    lock = finding.lock.lock
    return any(lock.may_be_data(key) for key in lock.keys if key.key == finding.verdict.key)


def _suggest_etcdctl(purpose: str, lines: Sequence[str], user_flags: UserFlags) -> SuggestedCommand:
    return SuggestedCommand(
        purpose, tuple(add_connection_flags(f"etcdctl {line}", user_flags) for line in lines)
    )


def _key_arguments(action: str, key: bytes | None) -> list[str]:
    """Return the etcdctl arguments to apply `action` to a key; [] if the key cannot be passed."""
    word = None if key is None or len(key) > MAX_NAME_BYTES else quote_for_shell(key)
    return [] if word is None else [f"{action} -- {word}"]


def _suggest_show_key(key: bytes | None, user_flags: UserFlags) -> SuggestedCommand:
    return _suggest_etcdctl(
        "Show the key's value and revisions", _key_arguments("get -w json", key), user_flags
    )


def _suggest_show_leases(leases: Sequence[LeaseId], user_flags: UserFlags) -> SuggestedCommand:
    lines = [f"lease timetolive --keys {lease_argument(lease)}" for lease in leases]
    return _suggest_etcdctl("Show the lease's TTL and keys", lines, user_flags)


def _suggest_show_holder(finding: Finding, user_flags: UserFlags) -> SuggestedCommand:
    # After a lost lock, the lease is gone and the current holder is not at fault.
    is_lost = finding.verdict.kind is VerdictKind.LOST_LOCK
    holder = finding.lock.lock.holder if finding.lock and not is_lost else None
    return _suggest_show_leases(
        [holder.lease_id] if holder and holder.has_lease else [], user_flags
    )


def _suggest_compare_members(user_flags: UserFlags) -> SuggestedCommand:
    lines = ["endpoint hashkv --cluster", "endpoint status --cluster -w table"]
    return _suggest_etcdctl("Compare the members' data and versions", lines, user_flags)


def _suggest_release(
    finding: Finding, user_flags: UserFlags, notes: Sequence[Note]
) -> SuggestedCommand:
    verdict, lock = finding
    release = prepare_release(lock, user_flags, verdict, notes) if lock else None
    line = release_command(release, user_flags) if release else None
    return SuggestedCommand("Free the lock (asks first)", (line,) if line else (), is_revoke=True)


def _suggest_break_deadlock(finding: Finding, user_flags: UserFlags) -> SuggestedCommand:
    """Suggest revoking the session that waits behind its own key."""
    # If only the held key were deleted, the pending Lock call would succeed, and the client would
    # continue as if it held both locks.
    lease, flags = finding.verdict.leases[0], {"--how": Action.REVOKE.value}
    prefixes = _prefix_if_keys_are_hidden(finding.lock, lease)
    line = revoke_command(user_flags.for_several_locks(), [lease], flags, prefixes=prefixes)
    return SuggestedCommand("Break the deadlock (asks first)", (line,), is_revoke=True)


def _prefix_if_keys_are_hidden(report: LockReport | None, lease: LeaseId) -> list[bytes]:
    """Return the prefix that `revoke` must search if this user cannot list the lease's keys."""
    if report is None:
        return []
    trace = report.traces.get(lease)
    return [] if trace and trace.attached_keys else [report.prefix]
