"""
Adds to a report what memory says of each session, and of each mutex's holder.

Those are facts beside the verdicts, and change none. Healthy leaders and registrations drop their
sessions too, so only the holders of mutexes and the keyless leases get them.
"""

from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence

from msgspec.structs import replace

from lockdoctor.core.analysis.held_mutexes import find_mutex_key
from lockdoctor.core.evidence.holder_state import HeldMutex, HolderFact, HolderState
from lockdoctor.core.evidence.process_data import LocalProcess, SessionCreator, SessionState
from lockdoctor.core.evidence.processes import SessionDropped
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.model.verdict import SESSION_LEAKS, Verdict, VerdictKind
from lockdoctor.core.report.findings import LockReport, SessionReport
from lockdoctor.core.report.report import Report


class SessionStates:
    """The state of each lease's Session, across the processes of --pid and --local."""

    def __init__(self, processes: Iterable[LocalProcess]) -> None:
        self._owners: dict[LeaseId, list[LocalProcess]] = defaultdict(list)
        for process in processes:
            for lease_id in () if process.is_proxy else process.leases:
                self._owners[lease_id].append(process)

    def find(self, lease_id: LeaseId) -> SessionState:
        """Return a lease's state. Of two processes that share it, either can still close it."""
        owners = self._owners.get(lease_id, ())
        return SessionState.combine(owner.get_session_state(lease_id) for owner in owners)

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
            if not (creator.has_ended and self.find(lease_id) is SessionState.KEPT)
        }

    def add_to(
        self, report: Report, mutexes: Iterable[HeldMutex], holders: Mapping[bytes, HolderState]
    ) -> Report:
        """Return the report with the states, and with evidence for the dropped sessions."""
        if not (holders or any(owner.sessions for own in self._owners.values() for owner in own)):
            return report
        reused = {mutex.key for mutex in mutexes if mutex.is_session_reused}
        keyless = [session.trace.lease_id for session in report.sessions]
        # A growing leak's verdict lists only its newest leases, which no collection has seen yet.
        dropped = self._describe_dropped(keyless)
        return replace(
            report,
            lock_groups=tuple(
                self._add_to_lock(lock, reused, holders) for lock in report.all_locks
            ),
            sessions=tuple(map(self._add_to_session, report.sessions)),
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
        dropped = self._describe_dropped([lease_id], holds_lock=True)

        def extend(verdict: Verdict) -> Verdict:
            # All locks of a cycle share its verdict, in which "the Session" could be any of theirs.
            is_own = lease_id in verdict.leases and verdict.kind is not VerdictKind.DEADLOCK
            return verdict.with_evidence(*dropped) if dropped and is_own else verdict

        verdicts = tuple(map(extend, report.verdicts))
        # A leader waits for life, and need not keep its Mutex.
        may_lead = report.has_leader_name and not report.is_declared_job
        state = None if may_lead else holders.get(key.key)
        return replace(
            report,
            session_state=self.find(lease_id),
            is_session_reused=key.key in reused,
            holder_state=HolderState(fact=HolderFact.SESSION_DROPPED) if dropped else state,
            verdicts=verdicts,
        )

    def _add_to_session(self, session: SessionReport) -> SessionReport:
        lease_id = session.trace.lease_id
        verdict = session.verdict.with_evidence(*self._describe_dropped([lease_id]))
        return replace(session, session_state=self.find(lease_id), verdict=verdict)

    def _describe_dropped(
        self, leases: Sequence[LeaseId], *, holds_lock: bool = False
    ) -> list[SessionDropped]:
        """Return evidence for each process that has dropped any of these leases' sessions."""
        counts = Counter(
            (owner.name, owner.pid)
            for lease_id in leases
            if self.find(lease_id) is SessionState.DROPPED
            for owner in self._owners[lease_id]
        )
        return [
            SessionDropped(name, pid, session_count, holds_lock)
            for (name, pid), session_count in counts.most_common()
        ]
