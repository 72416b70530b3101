"""
Adds to a report what memory says of each session, and of each mutex's holder.

Those are facts beside the verdicts, and change none. Healthy leaders and registrations drop their
sessions too, so only the holders of mutexes and the keyless leases get them.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Mapping

from msgspec.structs import replace

from lockdoctor.core.analysis.held_mutexes import find_mutex_key
from lockdoctor.core.evidence.coverage import CoverageGap
from lockdoctor.core.evidence.holder_state import HeldMutex, HolderFact, HolderState
from lockdoctor.core.evidence.process_data import LocalProcess, SessionCreator, SessionState
from lockdoctor.core.evidence.processes import SessionDropped
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import SESSION_LEAKS, Verdict, VerdictKind
from lockdoctor.core.report.findings import LockReport, SessionReport
from lockdoctor.core.report.report import Report
from lockdoctor.core.rules.memory_rules import list_droppers


class SessionStates:
    """The state of each lease's Session, across the processes of --pid and --local."""

    def __init__(self, processes: Iterable[LocalProcess], gaps: Iterable[CoverageGap] = ()) -> None:
        """`gaps` are those of the search. After a failure, any process may have any lease."""
        self._has_failed = any(gap.is_failure for gap in gaps)
        self._owners: dict[LeaseId, list[LocalProcess]] = defaultdict(list)
        for process in processes:
            for lease_id in () if process.is_proxy else process.leases:
                self._owners[lease_id].append(process)

    def find(self, lease_id: LeaseId) -> SessionState:
        """Return a lease's state. Of two processes that share it, either can still close it."""
        owners = self._owners.get(lease_id, ())
        state = SessionState.combine(owner.get_session_state(lease_id) for owner in owners)
        is_cut_short = self._has_failed or any(owner.is_cut_short for owner in owners)
        is_final = state in {SessionState.KEPT, SessionState.DROPPED}
        return SessionState.UNREAD if is_cut_short and not is_final else state

    def drop_disproven(
        self, creators: Mapping[LeaseId, SessionCreator]
    ) -> dict[LeaseId, SessionCreator]:
        """
        Return a profile's creators, without those that have exited although the Session is kept.

        An exited creator suggests that nothing can close the session. But a pool or a job in a map
        outlives its creator too, and the collector has seen that reference.
        """
        return {
            lease_id: creator
            for lease_id, creator in creators.items()
            if not (creator.has_ended and self.find(lease_id).may_have_survived)
        }

    def add_to(
        self, report: Report, mutexes: Iterable[HeldMutex], holders: Mapping[bytes, HolderState]
    ) -> Report:
        """Return the report with the states, and with evidence for the dropped sessions."""
        if not (self._owners or self._has_failed):
            return report
        reused = {mutex.key for mutex in mutexes if mutex.is_session_reused}
        report = replace(report, sessions=tuple(map(self._add_to_session, report.sessions)))
        # A growing leak's verdict lists only its newest leases, which no collection has seen yet.
        dropped = list_droppers(report, report.dropped_sessions)
        return replace(
            report,
            lock_groups=tuple(
                self._add_to_lock(lock, reused, holders) for lock in report.all_locks
            ),
            session_verdicts=tuple(
                verdict.with_evidence(*dropped) if verdict.kind in SESSION_LEAKS else verdict
                for verdict in report.session_verdicts
            ),
        )

    def _add_to_lock(
        self, report: LockReport, reused: Container[bytes], holders: Mapping[bytes, HolderState]
    ) -> LockReport:
        key = find_mutex_key(report.lock)
        if key is None or report.is_released or report.is_presumed_leader:
            return report
        lease_id = key.lease_id
        owners, state = self._owners.get(lease_id, ()), holders.get(key.key)
        session_state = self.find(lease_id)
        if session_state is SessionState.NOT_KNOWN and any(o.has_never_collected for o in owners):
            session_state = SessionState.TOO_NEW
        if session_state is SessionState.DROPPED:
            state = HolderState(fact=HolderFact.SESSION_DROPPED)
        elif state and state.is_probable_leak and len(owners) > 1:  # the other one may unlock
            state = None
        is_dropped = state is not None and state.fact is HolderFact.SESSION_DROPPED
        dropped = [SessionDropped(o.name, o.pid, holds_lock=True) for o in owners if is_dropped]

        def extend(verdict: Verdict) -> Verdict:
            # All locks of a cycle share its verdict, in which "the Session" could be any of theirs.
            is_own = lease_id in verdict.leases and verdict.kind is not VerdictKind.DEADLOCK
            return verdict.with_evidence(*dropped) if dropped and is_own else verdict

        return replace(
            report,
            session_state=session_state,
            is_session_reused=key.key in reused,
            holder_state=state,
            verdicts=tuple(map(extend, report.verdicts)),
        )

    def _add_to_session(self, session: SessionReport) -> SessionReport:
        lease_id = session.trace.lease_id
        state = self.find(lease_id)
        # A program that has put a key on the lease meanwhile has its ID, in a form that we miss.
        if state is SessionState.DROPPED and session.was_in_use:
            state = SessionState.ID_KEPT
        owners = self._owners[lease_id] if state is SessionState.DROPPED else ()
        verdict = session.verdict.with_evidence(*(SessionDropped(o.name, o.pid) for o in owners))
        return replace(session, session_state=state, verdict=verdict)
