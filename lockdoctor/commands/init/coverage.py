"""Find the declared and force-released locks whose next leak cron would not report."""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence

from lockdoctor.commands.init.family import Family
from lockdoctor.commands.init.scope import Prefixes
from lockdoctor.commands.init.screen import MAX_LISTED_LOCKS
from lockdoctor.config.tables import TOP
from lockdoctor.config.unchecked_locks import find_table_start, list_unchecked_locks
from lockdoctor.core.formatting import brief_name, count
from lockdoctor.core.locks.grouping import QueueId, build_released_lock
from lockdoctor.core.locks.locks import Kind, Lock, outermost_prefixes
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope, is_under_prefix
from lockdoctor.core.report.report import Report

_FILE_WIDE_LIMITS = {name for name, _ in TOP.values()}


def find_missing_prefixes(
    declared: Sequence[Family], policy: Policy, configured: Prefixes, report: Report
) -> dict[bytes, bytes]:
    """
    Return each prefix that the config file lacks, with the lock or pattern that needs it.

    Args:
        declared: The families that a person has just given a table. A lock that has one already
            counts too, if the command line names it.
        configured: The file's prefixes. Without any, the cron line selects the keys.
    """
    names = {prefix.rstrip(b"/") for prefix in report.prefixes}
    locks = [held.lock for held in report.all_locks]
    locks += (lock for family in declared for lock in family.freed)
    directories = {*report.prefixes, *(lock.name + b"/" for lock in locks if lock.has_queue)}
    tables = [family.new_table for family in declared]
    tables += (table for table in policy.tables if find_table_start(table).rstrip(b"/") in names)
    needed = {
        _find_narrowest_prefix(table, directories): table.prefix
        for table in list_unchecked_locks(tables if configured else (), ())
        if not any(is_under_prefix(find_table_start(table), prefix) for prefix in configured)
    }
    prefixes = outermost_prefixes(sorted(filter(None, needed)))
    return {prefix: needed[prefix] for prefix in prefixes if not _hides_settings(prefix, policy)}


def _find_narrowest_prefix(table: ConfigTable, directories: Container[bytes]) -> bytes:
    """
    Return the narrowest prefix that covers the keys of a table's locks.

    The prefix /jobs also covers /jobs-old. So if the lock's keys are known to be under /jobs/,
    because it is a mutex or because the user typed that slash, the prefix is /jobs/.
    """
    start = find_table_start(table)
    return start + b"/" if table.scope is Scope.NAME and start + b"/" in directories else start


def _hides_settings(prefix: bytes, policy: Policy) -> bool:
    """Return whether a new [[prefix]] would take its keys from another, such as an ignored one."""
    around = policy.settings_for(prefix).prefix_table
    return around is not None and not around.limits.keys() <= _FILE_WIDE_LIMITS


def describe_gap(subject: bytes) -> str:
    """Say that checks miss a declared lock or pattern."""
    return f"No [[prefix]] in the file covers {brief_name(subject)}, so cron will not check it."


def describe_prefix(prefix: bytes, subject: bytes, report: Report) -> Iterator[str]:
    """Yield why a prefix is offered, and what else it covers according to a scan of it."""
    others = sorted(key.key for key in report.keys if _is_other_key(key.key, subject))
    covered = (
        f"also covers {count(len(others), 'key')} now:" if others else "covers no other key now."
    )
    yield f"\n{describe_gap(subject)}"
    yield f"The prefix {brief_name(prefix)} {covered}"
    yield from (f"  {brief_name(key)}" for key in others[:MAX_LISTED_LOCKS])
    if rest := others[MAX_LISTED_LOCKS:]:
        yield f"  and {len(rest):,} more"
    # The prefix for the single key n/eu reads like that lock's name, but it also covers n/eu-west.
    yield f"It will cover any later key that begins with {brief_name(prefix)}."
    yield "`revoke --yes` reads the file's prefixes too."


def covers_other_leased_key(prefix: bytes, subject: bytes, report: Report) -> bool:
    """Return whether one lock's prefix covers another leased key, as /job covers /jobs/leader."""
    keys = (key.key for key in report.keys if key.has_lease)
    return prefix == subject and any(_is_other_key(key, subject) for key in keys)


def _is_other_key(key: bytes, subject: bytes) -> bool:
    return key != subject and not key.startswith(subject + b"/")


def names_freed_locks(scanned: Prefixes, families: Sequence[Family]) -> bool:
    """Return whether each scanned prefix is the name of a force-released lock."""
    names = {lock.name.rstrip(b"/") for family in families for lock in family.freed}
    return all(prefix.rstrip(b"/") in names for prefix in scanned)


def list_silent_leaks(families: Sequence[Family], policy: Policy) -> Iterator[str]:
    """
    Yield a warning for each force-released family whose next leak cron may never report.

    Args:
        policy: That of the cron line, with the config file as `init` has left it.
    """
    for family in families:
        locks = [build_released_lock(QueueId(*lock.id), policy) for lock in family.freed]
        name = brief_name(family.subject)
        if any(lock.kind is Kind.UNKNOWN for lock in locks):
            yield f"Cron will not warn about {name}: it is not declared as a lock."
        # Checks see the waiters of a queue. A single key shows none, and may never be renewed.
        elif any(_is_unlimited(lock, policy) and not lock.has_queue for lock in locks):
            yield f"Cron may not warn about {name} without a limit: its lease can expire first."


def _is_unlimited(lock: Lock, policy: Policy) -> bool:
    return lock.kind is Kind.LOCK and not policy.has_limit(lock.name)
