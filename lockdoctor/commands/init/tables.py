"""The [[lock]] tables that `init` is about to write."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.init.families import Family, select_holds
from lockdoctor.commands.init.pattern_reach import find_overridden_table
from lockdoctor.config.rules import merge_rules
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Policy, Rule, Scope

LEADER = Limits(kind=Kind.ELECTION)


class LockTable(Struct, frozen=True):
    """A [[lock]] table to add, or the new limit of an existing one."""

    family: Family
    limits: Limits
    comment: str
    neighbors: Mapping[bytes, float] = {}
    """The locks of other rows to which a person extended it, each with its longest known hold."""

    @property
    def rule(self) -> Rule:
        """The table as the config reader will see it."""
        return Rule(self.family.subject, self.limits, scope=self.family.scope)

    def answers_for(self, other: Family) -> bool:
        """Return whether the person extended this table to all locks of another row."""
        has_table = any(rule.scope is Scope.NAME for rule in other.tables)
        return bool(self.neighbors) and other.names <= self.neighbors.keys() and not has_table


def confine_patterns(
    tables: Sequence[LockTable], policy: Policy
) -> tuple[list[LockTable], dict[bytes, Rule]]:
    """
    Replace each pattern that would override another table, old or new, with tables by name.

    Args:
        policy: That of lockdoctor.toml before the change.

    Returns:
        The tables, and each replaced pattern with the table that it would have overridden.
    """
    confined: list[LockTable] = []
    replaced = {}
    for table in tables:
        family, overridden = table.family, None
        if family.scope is Scope.PATTERN:
            others = (other.rule for other in tables if other is not table)
            extended = replace(policy, rules=merge_rules((*policy.rules, *others)))
            overridden = find_overridden_table(table.rule, min(family.names), extended)
        if overridden:
            replaced[family.subject] = overridden
        confined += _split_by_name(table) if overridden else [table]
    return confined, replaced


def _split_by_name(table: LockTable) -> Iterator[LockTable]:
    """Yield a table for each lock that the question was about. Other names may never recur."""
    family = table.family
    names = {hold.lock.name for hold in family.long_holds}
    names.update(lock.lock.name for lock in family.held if lock.leak or lock.is_undetermined)
    for name in sorted(names & family.names):
        held = tuple(lock for lock in family.held if lock.lock.name == name)
        record = select_holds(
            family.record.holds if family.record else (), own := frozenset({name})
        )
        one = replace(family, subject=name, scope=Scope.NAME, names=own, held=held, record=record)
        yield replace(table, family=one)
