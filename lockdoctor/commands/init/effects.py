"""Say what the tables that `init` is about to write will change."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.families import Family
from lockdoctor.commands.init.messages import MAX_LISTED_LOCKS, format_age
from lockdoctor.commands.init.render import Paragraph
from lockdoctor.commands.init.tables import LEADER, LockTable
from lockdoctor.core.formatting import brief_name, count, safe
from lockdoctor.core.locks.durations import format_duration
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Rule, Scope
from lockdoctor.core.rules.outlier_rules import BLOCKING_WARNS_AFTER_S

_OVER_LIMIT = (
    "`revoke --yes` can free a hold over its limit. That counts as leaked: CRITICAL with waiters."
)


def list_changes(tables: Sequence[LockTable], file: ConfigFile) -> Iterator[Paragraph]:
    """Yield the TOML that a file will get, and its effects. Like effects are said once."""
    if file.beginning:
        yield f"\n{safe(str(file.path))} is new, so it begins with the settings of this run:"
        yield ["", *map(safe, file.beginning.splitlines())]
    lines_by_effects: dict[str, list[str]] = {}
    for table in tables:
        lines = table.list_lines(file.cluster)
        if numbers := file.find_limit_lines(table):
            lines[-1] += f"  # changes line {', '.join(map(str, numbers))}"
        shown = lines_by_effects.setdefault(" ".join(_list_effects(table)), [])
        shown += ["", *map(safe, lines)]
    for effects, lines in lines_by_effects.items():
        yield from (lines, f"\n{effects}")
    if any("max_hold_s" in table.limits for table in tables):
        yield _OVER_LIMIT


def explain_replaced_pattern(pattern: bytes, overridden: Rule) -> str:
    """Say why a family gets tables by name, or none."""
    heading = "[[prefix]]" if overridden.scope is Scope.PREFIX else "[[lock]]"
    table = (
        f"{heading} {brief_name(overridden.prefix)}" if overridden.prefix else "top-level limits"
    )
    return (
        f"The pattern {brief_name(pattern)} would override the {table}, so it is not added."
        " Only locks that had long holds get a table, by name."
    )


def _list_effects(table: LockTable) -> Iterator[str]:
    family = table.family
    if family.is_plain_key and family.scope is Scope.PATTERN and not table.neighbors:
        names = [brief_name(name) for name in sorted(family.names)[:MAX_LISTED_LOCKS]]
        more = len(family.names) - len(names)
        yield f"It matches {', '.join(names)}" + (f" and {more:,} more." if more else ".")
    if table.limits.get("kind") is Kind.LOCK:
        yield "It will count as a lock, so `revoke --yes` can delete it once it is leaked."
    if table.limits.get("kind") is Kind.REGISTRATION:
        yield "It will never be reported for its age, or offered by `revoke`."
    elif "max_hold_s" in table.limits:
        yield from _list_limit_effects(table.family, table.limits["max_hold_s"])
    elif table.limits == LEADER:
        yield (
            "A leader is never reported for its age, even if it is leaked, and `revoke` leaves it"
            " alone without --force."
        )
    if family.deadlocked and "max_hold_s" in table.limits:
        yield "The deadlock is not reported while each hold in it is within its own [[lock]] limit."
    elif family.deadlocked and table.limits.get("kind") is not Kind.LOCK:
        yield "No deadlock through it will be reported, not even a real one."


def _list_limit_effects(family: Family, limit_s: float) -> Iterator[str]:
    limit, max_wait_s = format_duration(limit_s), family.settings.get("max_wait_s")
    if family.limit_s is not None:
        old = format_duration(family.limit_s)
        yield f"The limit will then be {limit}, not {old}."
    elif max_wait_s is None and limit_s != BLOCKING_WARNS_AFTER_S:
        old = format_duration(BLOCKING_WARNS_AFTER_S)
        yield f"A hold that blocks others will then warn after {limit}, not {old}."
    else:
        yield f"A hold will then be reported after {limit}, whether or not it blocks others."
    if any(rule.remediation for rule in family.tables):
        yield "`check --treat` may free a longer hold, unattended."
    if max_wait_s is not None and max_wait_s < limit_s:
        yield f"Waits over {format_duration(max_wait_s)} still warn, because of max_wait."
    if longer := sum(hold.at_least_s > limit_s for hold in family.long_holds):
        yield f"{count(longer, 'earlier hold')} would have counted as leaked."
    if family.held_s >= limit_s:
        yield f"The current hold ({format_age(family.held_s)}) counts as leaked at once."
    elif family.suspect:
        yield f"The current hold ({format_age(family.held_s)}) is within the limit."
