"""Find the [[lock]] tables that no prefix reaches. A [[lock]] itself selects no keys."""

from collections.abc import Collection, Iterable

from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, Scope, is_under_prefix


def list_unchecked_locks(
    tables: Iterable[ConfigTable], prefixes: Collection[bytes]
) -> list[ConfigTable]:
    """Return the [[lock]] tables of locks and elections that no key under the prefixes matches."""

    def is_reached(table: ConfigTable, prefix: bytes) -> bool:
        start = table.start
        is_wider = start != table.prefix and prefix.startswith(start)  # /jobs/* around /jobs/a/
        return is_wider or is_under_prefix(start, prefix)

    return [
        table
        for table in tables
        if table.scope is not Scope.PREFIX
        and table.limits.get("kind", Kind.LOCK) in {Kind.LOCK, Kind.ELECTION}
        and not any(is_reached(table, prefix) for prefix in prefixes)
    ]
