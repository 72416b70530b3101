"""Find the setting that gives a lock its hold limit, and the limit that lost to it."""

from __future__ import annotations

from lockdoctor.core.evidence.holds import LimitSource
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope, Thresholds


def find_limit_source(policy: Policy, name: bytes) -> LimitSource | None:
    """
    Return which setting gives a lock its hold limit; None if it has no limit.

    It names the longest limit that lost, since by that one the hold may be healthy. A table's
    shorter limit is left out if it lost to another table: that is what a [[lock]] is for.
    """
    settings = policy.settings_for(name)
    limit_s = settings.thresholds.configured_limit_s
    if limit_s is None:
        return None
    tables = [
        (_table_name(table), own_s)
        for table in reversed(settings.tables)
        if (own_s := Thresholds(**table.limits).configured_limit_s) is not None
    ]
    flag = "--max-hold" if "max_hold_s" in policy.overrides else "--critical-hold"
    flag_s = Thresholds(**policy.overrides).configured_limit_s
    flags = [] if flag_s is None else [(flag, flag_s)]
    # The most specific table competes with the flag. The others matter only if they allow more.
    candidates = [*tables[:1], *flags, *(table for table in tables[1:] if table[1] >= limit_s)]
    winner = next((setting for setting, own_s in candidates if own_s == limit_s), None)
    if winner is None:
        return None
    losers = [candidate for candidate in candidates if candidate[1] != limit_s]
    if not losers:
        return LimitSource(winner)
    return LimitSource(winner, *max(losers, key=lambda loser: loser[1]))


def _table_name(table: ConfigTable) -> str:
    return "[[prefix]]" if table.scope is Scope.PREFIX else "[[lock]]"
