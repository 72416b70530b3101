"""
Find [[lock]] tables that fail to match the intended lock, for example because of a typo.

A lock has no keys while it is free, so a table that matches nothing is usually fine. It is reported
only if a scanned lock has a very similar name, or if the name is implausible for a lock (it is
empty, or contains a wildcard).
"""

from collections.abc import Iterable, Iterator

from lockdoctor.core.analysis.similar_names import NameIndex, are_similar, split_words
from lockdoctor.core.locks.name_pattern import WILDCARD
from lockdoctor.core.locks.policy import ConfigTable, LockSettings, Policy, Scope
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.report.notes import LEASE_ID_SUFFIX, Note, UnmatchedTable


def find_unmatched_tables(names: Iterable[bytes], policy: Policy) -> Iterator[UnmatchedTable]:
    """Yield a note for each [[lock]] that looks like a mistake, given the scanned locks' names."""
    tables = [table for table in policy.tables if table.scope is not Scope.PREFIX]
    if not tables:
        return
    scanned = set(names)
    matched = {id(table) for name in scanned for table in policy.settings_for(name).lock_tables}
    tables = [table for table in tables if id(table) not in matched]
    index = NameIndex(scanned if tables else ())
    for table in tables:
        # The user may have pasted a whole key, so strip any lease ID from the end.
        meant = LEASE_ID_SUFFIX.sub(b"", table.prefix)
        missed = sorted(
            name
            for name in index.find_similar(meant)
            if not _is_another_lock(name, table, policy.settings_for(name))
        )
        is_odd_name = table.scope is Scope.NAME and (not meant or WILDCARD in meant)
        if missed or is_odd_name:
            yield UnmatchedTable(table.scope, table.prefix, tuple(missed))


def find_missed_locks(notes: Iterable[Note]) -> dict[bytes, bytes]:
    """Map each lock that a table almost matched to that table's name or pattern."""
    tables = (note for note in notes if isinstance(note, UnmatchedTable))
    return {name: table.written for table in tables for name in table.missed}


def is_misspelling(written: bytes, actual: bytes) -> bool:
    """Return whether two path segments differ, but only in case, punctuation or a typo."""
    is_sibling = family_pattern(written) == family_pattern(actual)
    return not is_sibling and are_similar(split_words(written), split_words(actual))


def _is_another_lock(name: bytes, table: ConfigTable, settings: LockSettings) -> bool:
    """Return whether a similar name is clearly not the lock that a table was meant for."""
    # A warning for /jobs/* says nothing about a mistyped limit for /jobs/export. If it counted, a
    # script could free that job. It only shows that another warning is no mistake.
    own_tables = settings.lock_tables if table.only_warns else settings.declaring_tables
    # If the user wrote a separate table for this lock, or a pattern for each spelling, the
    # difference between the names is intentional.
    if any(own.scope is Scope.NAME for own in own_tables):
        return True
    if table.scope is Scope.PATTERN:
        return bool(NameIndex(own.prefix for own in own_tables).find_similar(table.prefix))
    return WILDCARD not in table.prefix and family_pattern(name) == family_pattern(table.prefix)
