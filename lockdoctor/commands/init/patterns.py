"""
List the [[lock]] patterns for a lock, and keep them from overriding another table.

A lock has no keys while it is free, so the scan cannot tell: /locks/* also matches a monthly job
that only the file knows. The tables themselves are compared instead.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import chain, repeat

from msgspec.structs import replace

from lockdoctor.commands.init.family import Family
from lockdoctor.commands.init.grouping import select_holds
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.name_pattern import WILDCARD, compile_name_pattern
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope
from lockdoctor.core.model.hold_lengths import family_pattern

_FILLER = b"\x00\xff"
"""What a * stands for in an example. No table is expected to name it."""


def find_overridden_table(family: Family, policy: Policy) -> ConfigTable | None:
    """Return a table of other locks whose kind, limit or warning the new table would change."""
    if family.scope is not Scope.PATTERN:
        return None
    own = policy.settings_for(min(family.names)).tables  # these are meant to lose
    extended = replace(policy, tables=(*policy.tables, family.new_table))
    for table in policy.tables:
        if table.concerns_holds and table not in own:
            name = _build_example(family.subject, table)
            before, after = policy.settings_for(name), extended.thresholds_for(name)
            old = before.thresholds.kind, before.thresholds.configured_limit_s
            is_changed = old != (after.kind, after.configured_limit_s)
            if "suspect_after_s" in table.limits and after.configured_limit_s is None:
                is_changed |= before.thresholds.suspect_after_s != after.suspect_after_s
            if table in before.tables and is_changed:
                return table
    return None


def delays_warning(family: Family, before: Policy, after: Policy) -> bool:
    """Return whether a lock under a family's new table will warn later than it did before."""
    names = {family.subject}
    if family.scope is Scope.PATTERN:
        names = {*family.names, *family.also_matches, family.subject.replace(WILDCARD, _FILLER)}
        names.update(_build_example(family.subject, table) for table in before.tables)
    return any(
        after.thresholds_for(name).suspect_after_s > before.thresholds_for(name).suspect_after_s
        for name in names
    )


def _build_example(pattern: bytes, table: ConfigTable) -> bytes:
    """Return the most general name that a pattern and a table both match, if any name does."""
    # Each path segment is a list of fixed parts. Any text may lie between two of them.
    ours = [segment.split(WILDCARD) for segment in pattern.split(b"/")]
    theirs = [
        segment.split(WILDCARD) if table.scope is Scope.PATTERN else [segment]
        for segment in table.prefix.split(b"/")
    ]
    if table.scope is Scope.PREFIX:  # anything may follow, in this segment and in deeper ones
        theirs[-1].append(b"")
    return b"/".join(map(_merge_segments, ours, chain(theirs, repeat([b"", b""])), strict=False))


def _merge_segments(first: list[bytes], second: list[bytes]) -> bytes:
    if len(first) == 1 or len(second) == 1:
        return min(first, second, key=len)[0]
    head, tail = max(first[0], second[0], key=len), max(first[-1], second[-1], key=len)
    return _FILLER.join((head, *first[1:-1], *second[1:-1], tail))


def split_by_name(family: Family) -> Iterator[Family]:
    """
    Yield a family of one name for each lock that is in doubt, deadlocked or was force-released.

    The family's other locks are left out. Their names often contain an ID, such as /orders/4711,
    so a table for that name might never apply again.
    """
    names = {hold.lock.name for hold in family.long_holds}
    names.update(lock.lock.name for lock in family.held if lock.leak or lock.is_undetermined)
    names.update(lock.lock.name for lock in family.deadlocked)
    names.update(lock.name for lock in family.freed)
    for name in sorted(names & family.names):
        yield replace(narrow(family, {name}), subject=name, scope=Scope.NAME)


def list_named_locks(family: Family, *, is_one_hold: bool) -> list[Family]:
    """
    Return the locks that an answer is about, each as a family of its own.

    Args:
        is_one_hold: If the question named a suspect hold, return only its lock. Another suspect of
            the family may be a job beside a leak.
    """
    locks = list(split_by_name(family)) if family.scope is Scope.PATTERN else [family]
    if is_one_hold and family.suspect:
        return [one for one in locks if one.suspect is family.suspect]
    in_doubt = [one for one in locks if one.suspect or (one.long_holds and not one.freed)]
    return in_doubt or [one for one in locks if one.freed] or locks


def select_subjects(family: Family, subjects: Iterable[bytes]) -> list[bytes]:
    """Return those of some typed names and patterns that match a lock in question."""
    named = list_named_locks(family, is_one_hold=True) or [family]
    names = [name for one in named for name in one.names]
    return [one for one in subjects if any(map(compile_name_pattern(one).fullmatch, names))]


def narrow(family: Family, names: set[bytes]) -> Family:
    """Return a family with only some of its locks."""
    held = tuple(lock for lock in family.held if lock.lock.name in names)
    freed = tuple(lock for lock in family.freed if lock.name in names)
    family = replace(family, names=frozenset(names), held=held, freed=freed, also_matches=())
    return replace(family, holds=select_holds(family.holds, names))


def select_matches(family: Family, names: Iterable[bytes], policy: Policy) -> Iterator[bytes]:
    """Yield the names that a new pattern affects: no declared leader, and no job with a table."""
    extended = replace(policy, tables=(*policy.tables, family.new_table))
    for name in filter(compile_name_pattern(family.subject).fullmatch, names):
        applies = family.table.items() & extended.settings_for(name).limits.items()
        if applies and policy.specific_kind_of(name) in {None, Kind.LOCK}:
            yield name


def list_patterns(name: bytes) -> list[bytes]:
    """
    Return a name's family, and then patterns that replace one more part from the right.

    So /bins/north/b09 gives /bins/north/b*, /bins/north/* and /bins/*/*. The first part stays,
    or a pattern would match the locks of every team.
    """
    stem = name.rstrip(b"/")
    directory, slash, last = stem.rpartition(b"/")
    separators = b"[-_.]" if directory and b":" not in last else b":"
    last, patterns = family_pattern(last), [family_pattern(stem)]
    ends = [found.end() for found in re.finditer(separators, last)]
    patterns += (directory + slash + last[:end] + WILDCARD for end in reversed(ends))
    while directory.strip(b"/"):
        patterns.append(directory + b"/*" * stem.count(b"/", len(directory)))
        directory = directory.rpartition(b"/")[0]
    patterns = [re.sub(rb"\*+", WILDCARD, pattern) + name[len(stem) :] for pattern in patterns]
    return [pattern for pattern in dict.fromkeys(patterns) if pattern != name]


def build_warning_pattern(name: bytes) -> bytes:
    """
    Return the pattern that a lock's next leak probably matches, or the name if it has one part.

    The last part gets a *, and so do the parts with IDs directly before it. So /bins/north gives
    /bins/*, and /docks/d-17/c2 gives /docks/*/*. The first part stays, as in `list_patterns`.
    """
    parts = list(re.finditer(rb"[^/:]+", name))[1:]
    for part in reversed(parts):
        if part is not parts[-1] and family_pattern(part[0]) == part[0]:
            break
        name = name[: part.start()] + WILDCARD + name[part.end() :]
    return name


def is_shared_by_cluster(pattern: bytes) -> bool:
    """Return whether a pattern covers all of /locks/ or /lock/, which every team may use."""
    return pattern.strip(b"/:*") in {b"lock", b"locks"}


def build_sibling_pattern(name: bytes) -> bytes:
    """Return the pattern for the names that differ only after the last / or : of a name."""
    return name[: max(name.rfind(b"/"), name.rfind(b":")) + 1] + WILDCARD
