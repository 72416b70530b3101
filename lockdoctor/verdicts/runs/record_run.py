"""Select what of a run is stored for later runs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from lockdoctor.evidence.changes import joined_tenures
from lockdoctor.evidence.past.past import RevisionMark, joined_hold
from lockdoctor.evidence.past.run_record import FindingSeen, HoldSeen, ListedLeases, RunRecord
from lockdoctor.evidence.past.settled import SettledRecord
from lockdoctor.evidence.processes import OpenerPlace
from lockdoctor.evidence.queue import HoldExpired, LossSeenBefore
from lockdoctor.evidence.verdicts import VerdictKind
from lockdoctor.locks.locks import Hold, KeySnapshot, Kind, Lock
from lockdoctor.locks.recipes.grouping import queue_of
from lockdoctor.verdicts.report.findings import all_locks
from lockdoctor.verdicts.report.report import Report
from lockdoctor.verdicts.runs.ended_holds import ended_holds
from lockdoctor.verdicts.runs.recurring_findings import finding_seen
from lockdoctor.verdicts.runs.settled import newly_settled
from lockdoctor.verdicts.scan_facts import PrefixFacts, ScanFacts


def run_record(facts: ScanFacts, report: Report, command: str, judged_by: str) -> RunRecord:
    """Return what later runs need of this run."""
    listed, ended = _listed(facts, report), ended_holds(facts)
    return RunRecord(
        command=command,
        judged_by=judged_by,
        started_at=facts.started_at,
        ended_at=facts.ended_at,
        cluster_id=facts.cluster.cluster_id,
        prefixes=report.prefixes,
        raft_term=facts.cluster.raft_term,
        marks=tuple(own_marks(facts.prefixes)),
        severity=report.severity,
        endpoint=facts.cluster.endpoint,
        probes=facts.probes,
        holds=tuple(_holds_seen(facts, report)),
        whole_holds={
            each.lock.id: ended.whole[queue_of(each.lock)]
            for each in report.judged
            if each.lock.kind is Kind.LOCK and queue_of(each.lock) in ended.whole
        },
        ends=ended.others,
        kept_out=dict(_kept_out(facts, report)),
        readings={lease_id: facts.present(lease_id) for lease_id in facts.readings},
        tenures=tuple(joined_tenures(facts.known_past.tenures, report.tenures).values()),
        breaks=facts.breaks,
        pages=facts.pages.values(),
        openers={
            process.name: [
                OpenerPlace(site.frame.function, site.frame.place, site.ended)
                for site in process.openers
                if site.frame and site.ended
            ]
            for process in report.processes
            if process.profiles
        },
        findings=tuple(_new_findings(report)),
        sessions=len(listed.sessions) if listed else None,
        listed=listed,
        settled=_settled(facts, report),
    )


def _kept_out(facts: ScanFacts, report: Report) -> Iterator[tuple[Hold, float]]:
    """Yield the holds during which others wanted the lock, and since when."""
    for each in report.judged:
        if each.lock.kind is Kind.LOCK and (each.lock.waiters or each.kept_out_s):
            since_at = facts.ended_at - each.kept_out_s
            yield from ((lock.holder.hold, since_at) for lock in all_locks([each]) if lock.holder)


def _settled(facts: ScanFacts, report: Report) -> SettledRecord | None:
    """Return what the next checks need of the settled locks; None for other runs."""
    if facts.settled is None:
        return None
    return replace(facts.settled, added=newly_settled(facts, report.judged))


def _new_findings(report: Report) -> Iterator[FindingSeen]:
    """Yield what this run itself found; the losses of earlier runs are stored."""
    for finding in (*report.located_findings, *report.accepted):
        if not any(isinstance(each, LossSeenBefore) for each in finding.verdict.evidence):
            is_accepted = finding.verdict.accepted is not None
            lost_at = (e.seen_at for e in finding.verdict.evidence if isinstance(e, HoldExpired))
            yield finding_seen(*finding)._replace(is_accepted=is_accepted, at=next(lost_at, None))


def own_marks(prefixes: Iterable[PrefixFacts]) -> Iterator[RevisionMark]:
    """Yield the revisions that a run saw, with their times."""
    return map(_mark, _snapshots(prefixes))


def _snapshots(prefixes: Iterable[PrefixFacts]) -> Iterator[KeySnapshot]:
    for prefix in prefixes:
        yield prefix.first
        if prefix.last is not None and prefix.last is not prefix.first:
            yield prefix.last


def _mark(snapshot: KeySnapshot) -> RevisionMark:
    return RevisionMark(
        asked_at=snapshot.asked_at, answered_at=snapshot.answered_at, revision=snapshot.revision
    )


def _holds_seen(facts: ScanFacts, report: Report) -> Iterator[HoldSeen]:
    """Yield every hold, by the readings of the keys and by the watch."""
    began = {
        hold: how.seen_at for each in report.judged for hold, how in each.activity.began.items()
    }
    came = {hold: at for each in report.judged for hold, at in each.activity.came_at.items()}
    for seen in _between_readings(facts):
        began_at, came_at = began.get(seen.hold), came.get(seen.hold)
        if began_at is None and came_at is None:
            yield seen
            continue
        times = (at for at in (began_at, came_at, seen.first_answered_at) if at is not None)
        held_at = seen.held_first_answered_at if began_at is None else began_at
        yield replace(seen, first_answered_at=min(times), held_first_answered_at=held_at)


def _between_readings(facts: ScanFacts) -> Iterator[HoldSeen]:
    for prefix in facts.prefixes:
        first, last = facts.locks[prefix.prefix]
        before = {} if last is first else {each.hold: each for each in _holds(prefix.first, first)}
        for each in _holds(prefix.end, last):
            earlier = before.pop(each.hold, None)
            yield each if earlier is None else joined_hold(each, earlier)
        yield from before.values()


def _holds(snapshot: KeySnapshot, locks: Iterable[Lock]) -> Iterator[HoldSeen]:
    for lock in locks:
        waiting = {key.key for key in lock.waiters}
        for key in lock.keys[1:] if lock.foreign_holder else lock.keys:
            yield HoldSeen(
                hold=key.hold,
                mod_revision=key.mod_revision,
                lease_id=key.lease_id,
                lock=lock.id,
                first_answered_at=snapshot.answered_at,
                last_asked_at=snapshot.asked_at,
                held_first_answered_at=None if key.key in waiting else snapshot.answered_at,
            )


def _listed(facts: ScanFacts, report: Report) -> ListedLeases | None:
    """Return the listed leases and the sessions; None unless all were looked up."""
    if not (facts.sessions.is_counted and report.lists_sessions):
        return None
    idle = (each for each in report.sessions if each.verdict.kind is VerdictKind.IDLE_SESSION)
    sessions = tuple(each.trace.lease_id for each in idle)
    in_use = facts.sessions.in_use
    return ListedLeases(
        lease_ids=facts.sessions.listed,
        sessions=sessions,
        in_use=tuple(in_use),
        not_in_use=tuple(facts.readings.keys() - in_use),
    )
