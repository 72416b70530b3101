"""The remarks under a lock's row: the facts that no column shows, but that change what to do."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property

from msgspec import Struct

from lockdoctor.core.evidence.holder_state import HolderState
from lockdoctor.core.evidence.holds import UsualLength
from lockdoctor.core.evidence.queue import Blocks
from lockdoctor.core.evidence.short_holds import ShortHolds, SlowExpiry
from lockdoctor.core.formatting import display_name
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages import findings as wording
from lockdoctor.output.messages.block import Block
from lockdoctor.output.messages.findings import name_some, underlying_leak
from lockdoctor.output.messages.groups import TEXTS, Group, explain_own_hold
from lockdoctor.output.messages.row_notes import RowNote, build_row_note
from lockdoctor.output.messages.situations import Situation
from lockdoctor.output.rows import LockRow, last_segments

_SAID_ELSEWHERE = frozenset(
    {
        # Why a key counts as a lock matters only before a write, and `show` and `revoke` print it.
        wording.NAME_ONLY,
        wording.SHORT_HOLDS_ONLY,
        wording.IN_CYCLE,
        wording.LEADER_NAME,
        wording.MAY_BE_WAITING,
    }
)


class Remarks(Struct, frozen=True, dict=True):
    """Words the remarks of one report, in which a lock with a row goes by a short name."""

    report: Report

    @cached_property
    def _short_names(self) -> dict[bytes, str]:
        names = {lock.lock.name: display_name(lock.lock.name) for lock in self.report.flagged_locks}
        ends = Counter(map(last_segments, names.values()))
        return {raw: end for raw, name in names.items() if ends[end := last_segments(name)] == 1}

    def _name(self, *names: bytes) -> str:
        return name_some(names, lambda name: self._short_names.get(name) or display_name(name))

    @cached_property
    def _by_session(self) -> dict[LeaseId, list[LockReport]]:
        """The long-lived work of each session: its flagged locks, elections and declared jobs."""
        by_session = defaultdict(list)
        for lock in self.report.recognized_groups:
            key = None if lock.is_released or lock.lock.foreign_holder else lock.lock.holder
            is_lasting = lock.has_finding or lock.is_running_job or lock.lock.kind is Kind.ELECTION
            if key and key.has_lease and is_lasting:
                by_session[key.lease_id].append(lock)
        return by_session

    @cached_property
    def _retry_cycles(self) -> dict[bytes, Sequence[bytes]]:
        return {name: cycle for cycle in self.report.session_waits.retry_cycles for name in cycle}

    def build_note(self, row: LockRow, group: Group) -> RowNote:
        """Return all that is known of a row's locks, except what their group's heading says."""
        note = build_row_note(row.locks, self.describe(row, group), self.report)
        if group.situation is Situation.RAN and note.state and not note.state.age_s:
            return note._replace(
                state=HolderState(stack=note.state.stack, timer_s=note.state.timer_s)
            )
        return note

    def describe(self, row: LockRow, group: Group) -> Iterator[str]:
        """Yield a row's remarks. A folded row gets only those that name their locks."""
        for lock in row.locks:
            # Name the locks of a cycle, unless the group is exactly that cycle.
            cycle = list(lock.cycle.locks) if lock.cycle else []
            if group.situation is Situation.RETRIES:
                cycle = list(self._retry_cycles[lock.lock.name])
            if cycle and not _is_whole_group(cycle, group):
                yield f"{self._name(*cycle)} form a cycle."
        if row.report:
            block = Block.of_lock(row.report, self.report)
            yield from (line.text for line in block.also)
            yield from self._list_facts(block, row.report, group)
        for lock in row.locks:
            yield from self._describe_session(lock, is_folded=row.report is None)

    def _list_facts(self, block: Block, lock: LockReport, group: Group) -> Iterator[str]:
        if group.situation not in TEXTS:  # its sentence has the caveats
            return
        if text := explain_own_hold(lock) if lock.cycle else "":
            yield text
        verdict = underlying_leak(block.finding).verdict
        omitted = set(_SAID_ELSEWHERE)
        # The table shows these facts, and the waits within a cycle are its group's sentence.
        in_row = ShortHolds, UsualLength, SlowExpiry, Blocks
        omitted |= {fact.sentence() for fact in verdict.evidence if isinstance(fact, in_row)}
        # On a shared session, a wait that timed out is usually an unrelated request's. But if the
        # lock is called leaked, that wait may be the only reason why it is over its limit.
        is_attempt = lock.waits_for and lock.waits_for.is_attempt
        is_unrelated = is_attempt and verdict.kind is not VerdictKind.LEAKED_LOCK
        if group.situation is Situation.RETRIES or is_unrelated:
            omitted.update(wording.describe_waits(lock))
        yield from (text for text in wording.list_caveats(verdict, lock) if text not in omitted)

    def _describe_session(self, lock: LockReport, *, is_folded: bool) -> Iterator[str]:
        """Say what else a session has, under the row of its worst lock."""
        work = self._by_session.get(lock.lock.holder.lease_id, ()) if lock.lock.holder else ()
        if len(work) < 2 or work[0].lock.id != lock.lock.id:  # noqa: PLR2004
            return
        leads = [other.lock.name for other in work[1:] if other.lock.kind is Kind.ELECTION]
        holds = [other.lock.name for other in work[1:] if other.lock.kind is not Kind.ELECTION]
        also = [f"holds {self._name(*holds)}"] if holds else []
        also += [f"leads {self._name(*leads)}"] if leads else []
        subject = f"The session of {self._name(lock.lock.name)}" if is_folded else "Its session"
        yield f"{subject} also {' and '.join(also)}."


def _is_whole_group(names: Sequence[bytes], group: Group) -> bool:
    return len(names) == len(group.locks) and {*names} == {lock.lock.name for lock in group.locks}
