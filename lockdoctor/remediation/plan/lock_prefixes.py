"""Find the locks that were scanned only because their names begin with another lock's name."""

from collections.abc import Sequence

from lockdoctor.core.locks.policy import ConfigTable, Scope
from lockdoctor.core.report.report import Report
from lockdoctor.options.cluster import list_configured_prefixes


def find_neighbors(report: Report, tables: Sequence[ConfigTable]) -> dict[bytes, bytes]:
    """
    Map each lock that only another lock's [[prefix]] selects to the name of that other lock.

    To get the single key n/eu checked, `init` adds a [[lock]] and a bare [[prefix]] of that name.
    The prefix also matches n/eu-west, to which an existing script's --max-hold must not spread.
    """
    named = [table for table in tables if table.scope is Scope.NAME]
    names = {table.prefix for table in named if not table.prefix.endswith(b"/")}
    # Settings at the top of the file are copied into every [[prefix]], and into one for b"".
    top = next((table.limits for table in tables if not table.prefix), {}).items()
    bare = (table for table in tables if table.limits.items() <= top and not table.remediation)
    lock_prefixes = sorted(names.intersection(list_configured_prefixes(bare)))
    if not lock_prefixes:
        return {}
    other_prefixes = tuple(set(list_configured_prefixes(tables)).difference(lock_prefixes))
    # If n/eu-west is declared later, it gets no prefix of its own, because it is already scanned.
    # A script may free it then, since its own limit overrides --max-hold.
    meant = {table.prefix for table in named if "max_hold_s" in table.limits}.union(lock_prefixes)
    return {
        lock.name: prefix
        for lock in (found.lock for found in report.all_locks)
        if lock.name not in meant
        and not any(key.key.startswith(other_prefixes) for key in lock.keys)
        for prefix in lock_prefixes
        if lock.name.startswith(prefix)
    }
