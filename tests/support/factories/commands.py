"""Example findings that lead to different suggested commands."""

from collections.abc import Iterator

from msgspec.structs import replace

from lockdoctor.core.locks.locks import Basis, Kind, Recipe
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import Finding
from tests.support.factories.report_examples import a_deadlock, an_eternal_lock, leaked_sessions
from tests.support.factories.reports import a_finding, a_key, a_lock, a_lock_report, a_verdict


def findings() -> Iterator[tuple[str, Finding]]:
    """Yield a titled finding for each verdict kind, then for each special case."""
    for kind in VerdictKind:
        if kind in {VerdictKind.LEAKED_SESSION, VerdictKind.SESSION_PILE_UP}:
            yield kind.value, Finding(replace(leaked_sessions(40), kind=kind), None)
        elif kind is not VerdictKind.DEADLOCK:
            yield kind.value, a_finding(a_lock_report(None, a_verdict(kind)))
    deadlock, stuck = (it for it in a_deadlock().located_findings if not it.is_part_of_cycle)
    yield "deadlock", deadlock
    yield "stuck behind a deadlock", stuck
    limited = replace(a_lock_report(), max_hold_s=90.0)
    yield "leaked-lock, over its limit", a_finding(limited)
    yield "a key without a lease", a_finding(an_eternal_lock(b"-it's"))
    yield "a key that no shell can carry", a_finding(an_eternal_lock(b"a\x00b"))
    data = a_lock(b"data", holder=a_key(b"data"), kind=Kind.UNKNOWN, recipe=Recipe.LEASED_KEY)
    yield "what might be data", a_finding(a_lock_report(data, a_verdict(lock=data)))
    configured = a_lock(b"x", holder=a_key(b"x"), recipe=Recipe.SINGLE_KEY, basis=Basis.POLICY)
    yield "a kind that was stated", a_finding(a_lock_report(configured, a_verdict(lock=configured)))
    negative = a_lock(holder=a_key(lease_id=-5))
    yield "a negative lease ID", a_finding(a_lock_report(negative))
