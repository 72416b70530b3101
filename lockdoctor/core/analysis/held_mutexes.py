"""What etcd and recent runs say about the held Go mutexes, which their holders' memory cannot."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping

from lockdoctor.core.evidence.holder_state import MIN_SHOWN_WAIT_S, HeldMutex
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, Kind, Lock, LockKey
from lockdoctor.core.model.recent_runs import HoldFacts
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import LockReport, expand_locks
from lockdoctor.core.report.report import Report


def find_mutex_key(lock: Lock) -> LockKey | None:
    """Return the holder's key, if the lock is held and can be a concurrency.Mutex."""
    is_mutex = lock.kind is Kind.LOCK and lock.has_queue and not lock.foreign_holder
    return lock.holder if is_mutex else None


def list_held_mutexes(report: Report, recent: Mapping[Hold, HoldFacts]) -> Iterator[HeldMutex]:
    """Yield the report's held mutexes."""
    reused = find_reused_sessions(report.lock_groups, recent)
    locks = list(expand_locks(lock for lock in report.lock_groups if not lock.is_released))
    with_value = {key.lease_id for lock in locks for key in lock.keys if key.value_size}
    traces = report.lock_groups[0].traces if locks else {}
    reports = filter(_is_in_question, report.all_locks)
    in_question = {key.key for lock in reports for key in lock.lock.keys[:1]}
    for key in filter(None, map(find_mutex_key, locks)):
        # Outside the prefixes only names are known, and a mutex's key ends with its lease's ID.
        end, trace = key.key[key.key.rfind(b"/") :], traces.get(key.lease_id)
        has_other_key = trace and not all(other.endswith(end) for other in trace.attached_keys)
        yield HeldMutex(
            key.key,
            key.lease_id,
            is_session_reused=key.hold in reused,
            has_key_with_value=key.lease_id in with_value or bool(has_other_key),
            create_revision=key.create_revision,
            is_in_question=key.key in in_question,
            recent=recent[key.hold].holder if key.hold in recent else None,
        )


def _is_in_question(report: LockReport) -> bool:
    # A leader waits for life, and need not keep its Mutex.
    may_lead = report.has_leader_name and not report.is_declared_job
    is_busy = report.verdict.kind is VerdictKind.HEALTHY or bool(report.activity.ended)
    is_short = is_busy and report.held_s < MIN_SHOWN_WAIT_S and not report.has_finding
    return not (may_lead or is_short)


def find_reused_sessions(
    reports: Iterable[LockReport], recent: Mapping[Hold, HoldFacts]
) -> set[Hold]:
    """Return the holds of mutexes whose lease another lock's key was seen to leave."""
    reports = list(reports)
    left: dict[LeaseId, set[bytes]] = defaultdict(set)
    for report in reports:
        activity = report.activity
        if (activity.ended or activity.gave_up) and report.lock.has_queue:
            ended = (end.key.lease_id for end in activity.ended)
            for lease_id in (*ended, *activity.gave_up_at, *activity.tried):
                left[lease_id].add(report.lock.name)
    reused = {hold for hold, facts in recent.items() if facts.is_session_reused}
    for lock in expand_locks(reports) if left else ():
        if (key := find_mutex_key(lock)) and left[key.lease_id] - {lock.name}:
            reused.add(key.hold)
    return reused
