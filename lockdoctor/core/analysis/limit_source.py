"""Find the setting that gives a lock its hold limit, and any limit that it overrides."""

from lockdoctor.core.evidence.holds import LimitSource
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope, Thresholds


def find_limit_source(policy: Policy, name: bytes) -> LimitSource | None:
    """
    Return which setting gives a lock its hold limit; None if it has no limit.

    The result also names the longest limit that was overridden, because the hold may be within that
    limit. It omits a shorter limit from a less specific table, because [[lock]] tables exist to
    override such limits.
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
    # The limit comes from the most specific table or from the flag. Less specific tables are worth
    # mentioning only if their limit is at least as long.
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
