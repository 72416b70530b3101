"""
Judge successive runs of a lasting watch as one.

Each run alone would forget what happened before it began. The window of the judged facts therefore
begins with the run before, and neither the events nor the readings pile up.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import chain

from msgspec.structs import replace

from lockdoctor.evidence.changes import TOLD_S, joined_tenures
from lockdoctor.evidence.inference.leadership import Leadership
from lockdoctor.evidence.inference.reading_spans import few
from lockdoctor.evidence.past.past import Past, PastHold, joined_hold
from lockdoctor.evidence.past.run_record import RunRecord
from lockdoctor.locks.locks import Hold
from lockdoctor.verdicts.scan_facts import PrefixFacts, ScanFacts, SessionFacts


def joined(before: ScanFacts, now: ScanFacts) -> ScanFacts:
    """Return the facts of two runs without a gap between them as those of one."""
    unread = {lease: why for lease, why in before.unread.items() if lease not in now.readings}
    return replace(
        now,
        started_at=before.started_at,
        probes=(*before.probes, *now.probes),
        marks=(*before.marks, *now.marks),
        prefixes=tuple(map(_joined, before.prefixes, now.prefixes)),
        readings={**before.readings, **now.readings},
        unread={**unread, **now.unread},
        leadership=now.leadership.joined(before.leadership),
        sessions=_sessions(before, now),
    )


def _joined(before: PrefixFacts, now: PrefixFacts) -> PrefixFacts:
    return replace(
        now,
        first=before.first,
        first_locks=before.first_locks,
        events=(*before.events, *now.events),
    )


def _sessions(before: ScanFacts, now: ScanFacts) -> SessionFacts:
    """Return the sessions; one of the first run counts while it is listed."""
    earlier, later = before.sessions, now.sessions
    listed = frozenset(later.listed)
    keyless = later.keyless | (earlier.keyless & listed - later.in_use)
    return replace(
        later,
        first_listed_at={
            **dict.fromkeys(listed.difference(earlier.listed), now.started_at),
            **later.first_listed_at,
            **earlier.first_listed_at,
        },
        at_start=keyless.intersection(earlier.listed) | later.at_start.intersection(earlier.listed),
        keyless=keyless,
        in_use=later.in_use | (earlier.in_use & listed - later.keyless),
    )


def for_next_run(before: ScanFacts | None, now: ScanFacts) -> ScanFacts:
    """Return what the next run needs of an ended run, and of the one before."""
    standing = {key.lease_id for prefix in now.prefixes for key in prefix.end.keys}
    standing |= now.sessions.keyless.intersection(now.sessions.listed)
    earlier = before.readings if before else {}
    kept = {lease: earlier[lease] for lease in standing & earlier.keys()}
    readings = {**kept, **{k: few(v) for k, v in now.readings.items()}}
    leadership = Leadership.of(chain.from_iterable(readings.values()), now.probes)
    return replace(now, readings=readings, leadership=leadership)


def past_after(run: RunRecord, past: Past) -> Past:
    """Return what a run leaves to the next one, whatever the history stores."""
    holds = {
        seen.hold: PastHold(
            first_answered_at=seen.first_answered_at,
            last_asked_at=seen.last_asked_at,
            held_first_answered_at=seen.held_first_answered_at,
        )
        for seen in with_earlier(run, past.holds).holds
    }
    since_at = run.ended_at - TOLD_S
    return replace(
        past,
        runs=past.runs + 1,
        holds=holds,
        kept_out=run.kept_out,
        tenures=tuple(each for each in run.tenures if (each.ended_at or since_at) >= since_at),
        breaks=tuple(each for each in run.breaks if each.by_at >= since_at),
    )


def with_earlier(run: RunRecord, holds: Mapping[Hold, PastHold]) -> RunRecord:
    """Return a run that also has when the runs before it first saw its holds."""
    seen = (joined_hold(each, holds.get(each.hold, each)) for each in run.holds)
    return replace(run, holds=tuple(seen)) if holds else run


def joined_past(stored: Past, before: Past) -> Past:
    """Return what the history has, with the times that only the runs before of a watch have."""
    holds = {
        hold: joined_hold(known, stored.holds.get(hold, known))
        for hold, known in before.holds.items()
    }
    return replace(
        stored,
        holds={**stored.holds, **holds},
        kept_out={**before.kept_out, **stored.kept_out},
        tenures=tuple(joined_tenures(before.tenures, stored.tenures).values()),
        breaks=tuple(dict.fromkeys((*before.breaks, *stored.breaks))),
    )
