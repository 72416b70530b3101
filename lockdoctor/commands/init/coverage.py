"""Find the declared and force-released locks whose next leak cron would not report."""

from collections.abc import Container, Iterator, Mapping, Sequence

from lockdoctor.commands.init.family import Family
from lockdoctor.commands.init.scope import reaches
from lockdoctor.commands.init.screen import MAX_LISTED_LOCKS
from lockdoctor.config.tables import TOP
from lockdoctor.config.unchecked_locks import list_unchecked_locks
from lockdoctor.core.formatting import brief_name, count, format_datetime
from lockdoctor.core.locks.grouping import QueueId, build_released_lock
from lockdoctor.core.locks.locks import Kind, Lock
from lockdoctor.core.locks.name_pattern import compile_name_pattern
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope
from lockdoctor.core.model.history_rows import StoredRun
from lockdoctor.core.report.report import Report

_FILE_WIDE_LIMITS = {name for name, _ in TOP.values()}


def find_lock_prefixes(
    declared: Sequence[Family], freed: Sequence[Family], policy: Policy, report: Report
) -> dict[bytes, list[ConfigTable]]:
    """
    Return each prefix that checks must read, with the [[lock]] tables that need it.

    Args:
        declared: The families that a person has just given a table. A lock that has one already
            counts too, if the command line names it.
        freed: The force-released families that a person was asked about. If /jobs/* already has a
            warning, a narrower line for /jobs/a would repeat the mails of the line for /jobs/.
    """
    names = {prefix.rstrip(b"/") for prefix in report.prefixes}
    locks = [held.lock for held in report.all_locks]
    locks += (lock for family in declared for lock in family.freed)
    directories = {*report.prefixes, *(lock.name + b"/" for lock in locks if lock.has_queue)}
    tables = [family.new_table for family in declared]
    tables += (table for table in policy.tables if table.start.rstrip(b"/") in names)
    tables += (t for family in freed for t in family.tables if is_warning_pattern(t))
    needed: dict[bytes, list[ConfigTable]] = {}
    for table in list_unchecked_locks(tables, ()):
        if prefix := _find_narrowest_prefix(table, directories):
            needed.setdefault(prefix, []).append(table)
    return needed


def is_warning_pattern(table: ConfigTable) -> bool:
    """Return whether a table is a pattern that warns, and leaves its locks to --max-hold."""
    has_warning = "suspect_after_s" in table.limits and "max_hold_s" not in table.limits
    return table.scope is Scope.PATTERN and has_warning


def _find_narrowest_prefix(table: ConfigTable, directories: Container[bytes]) -> bytes:
    """
    Return the narrowest prefix that covers the keys of a table's locks.

    The prefix /jobs also covers /jobs-old. So if the lock's keys are known to be under /jobs/,
    because it is a mutex or because the user typed that slash, the prefix is /jobs/.
    """
    start = table.start
    return start + b"/" if table.scope is Scope.NAME and start + b"/" in directories else start


def hides_settings(prefix: bytes, policy: Policy) -> bool:
    """Return whether a new [[prefix]] would take its keys from another, such as an ignored one."""
    around = policy.settings_for(prefix).prefix_table
    return around is not None and not around.limits.keys() <= _FILE_WIDE_LIMITS


def describe_gap(subject: bytes) -> str:
    """Say that checks miss a declared lock or pattern."""
    return (
        f"No [[prefix]] in the file covers {brief_name(subject)}, so cron will not check it unless"
        " a line lists it."
    )


def describe_prefix(prefix: bytes, subject: bytes, locks: Sequence[Lock]) -> Iterator[str]:
    """Yield why a prefix is offered, and what else it covers: the keys of `locks`."""
    keys = (key.key for lock in locks for key in lock.contenders)
    others = sorted(key for key in keys if _is_other_key(key, subject))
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


def covers_other_leased_key(tables: Sequence[ConfigTable], locks: Sequence[Lock]) -> bool:
    """
    Return whether the locks under a prefix have a leased key that none of the tables is about.

    The prefix for the lock /job covers /jobs/leader, and that for /t/*/export covers /t/a/leader.
    A pattern with a warning accounts for no key, because it sets no limit for a job there.
    """
    names = {key.key: lock.name for lock in locks for key in lock.contenders if key.has_lease}
    others = list(names)
    for table in tables:
        if is_warning_pattern(table):
            continue
        if table.scope is Scope.PATTERN:
            pattern = compile_name_pattern(table.prefix)
            others = [key for key in others if not pattern.fullmatch(names[key])]
        else:
            others = [key for key in others if _is_other_key(key, table.prefix)]
    return bool(others)


def _is_other_key(key: bytes, subject: bytes) -> bool:
    return key != subject and not key.startswith(subject + b"/")


def describe_last_checks(
    needed: Mapping[bytes, Sequence[ConfigTable]], checks: Sequence[StoredRun]
) -> Iterator[str]:
    """Yield when a check last read each declared lock or pattern, or that none has."""
    for prefix, tables in needed.items():
        times = [check.ended_at for check in checks if reaches(check.prefixes, prefix)]
        for name in dict.fromkeys(brief_name(table.prefix) for table in tables):
            if times:
                yield f"A check read {name} at {format_datetime(max(times))}."
            else:
                yield f"No check in the history has read {name}."


def list_silent_leaks(
    families: Sequence[Family], tables: Sequence[Family], policy: Policy
) -> Iterator[str]:
    """
    Yield a warning for each force-released family whose next leak cron may never report.

    Args:
        tables: This run's answers. The effects of a warning have said which locks need a limit.
        policy: That of the cron line, with the config file as `init` has left it.
    """
    warned = {
        name
        for table in tables
        for name in (*table.names, *table.also_matches)
        # The user may have declined to save the warning.
        if "suspect_after_s" in table.table.keys() & policy.settings_for(name).limits.keys()
    }
    for family in families:
        locks = [build_released_lock(QueueId(*lock.id), policy) for lock in family.freed]
        single_keys = (lock.name for lock in locks if lock.kind is Kind.LOCK and not lock.has_queue)
        name = brief_name(family.subject)
        if any(lock.kind is Kind.UNKNOWN for lock in locks):
            yield f"Cron will not warn about {name}: it is not declared as a lock."
        # Checks see the waiters of a queue. A single key shows none, and may never be renewed.
        elif not all(key in warned or policy.has_limit(key) for key in single_keys):
            yield f"Cron may not warn about {name} without a limit: its lease can expire first."
