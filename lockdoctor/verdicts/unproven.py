"""Why the readings of a lease prove too few renewals, and what would decide."""

from __future__ import annotations

import math
from typing import NamedTuple

from lockdoctor.evidence import Evidence
from lockdoctor.evidence.inference.lookup_schedule import shows_within_s
from lockdoctor.evidence.inference.renewals import RenewalTrace
from lockdoctor.evidence.remedies import Advice, Remedy, WatchLonger
from lockdoctor.evidence.renewals import LeaderChanged, ReadFailed, TermUnconfirmed, Unobservable
from lockdoctor.evidence.unjudged import Unjudged
from lockdoctor.locks.leases import NoReading
from lockdoctor.wording import coarse


class Missing(NamedTuple):
    """A reason, the evidence for it, and what would decide."""

    reason: Unjudged
    evidence: tuple[Evidence, ...]
    remedy: Remedy


def of_lease(trace: RenewalTrace, needed_window_s: float) -> Missing:
    """Return why too few renewals are proven of a lease that was read and is not gone."""
    longer = WatchLonger(math.ceil(needed_window_s))
    last, refreshed = trace.last, trace.last_refresh
    if last is None or refreshed is None:
        return Missing(Unjudged.NO_TTL, (ReadFailed(NoReading.NO_TTL),), Advice.SCAN_AGAIN)
    change = leader_change(trace)
    if isinstance(change, LeaderChanged):
        return Missing(Unjudged.NEW_LEADER, (change,), Advice.SCAN_AGAIN_STEADY_LEADER)
    if isinstance(change, TermUnconfirmed):
        return Missing(Unjudged.TERM_UNCONFIRMED, (change,), Advice.LET_RUN_END)
    if trace.renewals:
        return Missing(Unjudged.FEW_RENEWALS, (), longer)
    waits = Unobservable(
        needed_s=float(longer.window_s),
        granted_s=last.granted_ttl_s,
        unrenewed_for_s=coarse(trace.unrenewed_for_s, math.floor),
        shows_within_s=coarse(shows_within_s(last, refreshed), math.ceil),
    )
    return Missing(Unjudged.NO_RENEWAL_SEEN, (waits,), longer)


def leader_change(trace: RenewalTrace) -> LeaderChanged | TermUnconfirmed | None:
    """Return why rises of the TTL are not counted as renewals, if some are not."""
    if not trace.unconfirmed:
        return None
    return (LeaderChanged if trace.term_rose else TermUnconfirmed)(trace.unconfirmed)
