"""Scan: read now, sample until each lease is decided or the window ends, judge."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain

from msgspec.structs import replace

from lockdoctor.errors import ClusterError
from lockdoctor.evidence import Evidence
from lockdoctor.evidence.inference.deadlines import TERM_CONFIRM_DELAY_S, Leadership
from lockdoctor.evidence.inference.lookup_schedule import ROUND_TRIP_S
from lockdoctor.evidence.inference.renewals import Traces, trace
from lockdoctor.evidence.inference.sessions import growth_over_runs
from lockdoctor.evidence.past import NO_PAST, Past
from lockdoctor.evidence.unseen import Part, Stage, Unseen, UnseenReason
from lockdoctor.locks.leases import LeaseId, Reading
from lockdoctor.locks.locks import WHOLE_CLUSTER, Kind, Lock, LockId, LockKey
from lockdoctor.ports import (
    Clock,
    Cluster,
    History,
    Progress,
    ReadPage,
    ReportViewer,
    ScanProgress,
    StopRequest,
)
from lockdoctor.processes.comparison import ProcessSource
from lockdoctor.scan.earlier_holds import EarlierHoldsReader
from lockdoctor.scan.lease_sampler import MAX_PAUSE_S, LeaseSampler
from lockdoctor.scan.prefix_reader import NextHolders, PrefixReader, note_on_empty, note_on_outside
from lockdoctor.scan.request import ScanRequest, pause
from lockdoctor.scan.run_history import RunHistory, SettledFilter
from lockdoctor.scan.side_readings import ClusterState, HolderProgress, ProcessPoll
from lockdoctor.verdicts.build_case import needed_renewals
from lockdoctor.verdicts.judge import judge
from lockdoctor.verdicts.notes import EmptyPrefix, KeysOutside, SimilarPrefix
from lockdoctor.verdicts.record_run import own_marks
from lockdoctor.verdicts.report import Report
from lockdoctor.verdicts.scan_facts import ScanFacts

REPORT_INTERVAL_S = 0.9
"""
The minimum time between two reports of a run that goes on, in seconds. The sampler wakes each
second.
"""


JUDGE_SHARE = 13
"""The same as a multiple of the time that one takes."""


async def scan(
    cluster: Cluster,
    clock: Clock,
    request: ScanRequest,
    progress: Progress,
    stop: StopRequest,
    history: History | None = None,
    sources: Sequence[ProcessSource] = (),
    read_page: ReadPage | None = None,
) -> Report:
    """
    Examine the locks below some prefixes, and return the report.

    Args:
        history: What earlier runs saw, if there is a history; this run is added to it. A history
            that fails never prevents the report, which lists the failure.
        sources: Additional data sources, read at both ends of the window. They never prevent the
            report.
        read_page: Reads the pages that the policy names as progress.

    Raises:
        ClusterError: The keys could not be read even once. A later failure ends the run early, with
            a report of what was seen until then.
        WrongClusterError: Another cluster has answered: there is no report, and no data is stored.
    """
    run = Scan(cluster, clock, request, progress, stop, history, read_page)
    poll = ProcessPoll(sources, stop)
    try:
        poll.open()
        return await run.report(poll)
    finally:
        await poll.close()
        await run.close()


class Scan:
    """The steps of one scan, and the data that they have gathered."""

    sampler_type = LeaseSampler

    def __init__(
        self,
        cluster: Cluster,
        clock: Clock,
        request: ScanRequest,
        progress: Progress,
        stop: StopRequest,
        history: History | None,
        read_page: ReadPage | None,
        past: Past | None = None,
    ) -> None:
        self.history = RunHistory(history, request, past)
        self.cluster = cluster
        self.clock = clock
        self.request = request
        self.progress = progress
        self.viewer = progress if isinstance(progress, ReportViewer) else None
        self.stop = stop
        self.started_at = clock.now()
        until = self.started_at + request.window_s
        limits = request.policy.thresholds_for(b"")
        self.sampler = self.sampler_type(cluster, clock, stop, until, limits.max_idle_session_s)
        self.sampler.decides_sessions |= request.all_sessions or bool(request.leases)
        self.settled = SettledFilter(cluster, request, self.history)
        self.prefixes: list[PrefixReader] = []
        self.without_keys: list[EmptyPrefix | SimilarPrefix] = []
        self.last_limit_at = 0.0
        self.next_report_at = 0.0
        self.state = ClusterState(cluster)
        self.work = HolderProgress(cluster, read_page)
        self.earlier_holds = EarlierHoldsReader(cluster, clock, of_all=request.whole_queue)
        self.next_holders = NextHolders()
        self.earlier: Mapping[LockId, Evidence] = {}
        self.earlier_leaders: dict[LockId, LockKey] = {}
        self.outside: KeysOutside | None = None

    async def report(self, poll: ProcessPoll) -> Report:
        """Take all steps, and return the report."""
        self.stop.stage = Stage.READ_KEYS
        await self.state.read_status()
        await self._read_keys()
        is_whole = True
        for stage, step in self._steps.items():
            self.stop.stage = stage
            if not await self._try(step) or self._is_mistyped:
                is_whole = False
                break
        for keys in self.prefixes:
            keys.require_right_cluster()
        facts = self._facts() if is_whole else self._facts_of_a_part()
        self.sampler.finish()
        if self.request.leaves_out_settled:
            facts = replace(facts, settled=self.settled.record())
        judged = replace(facts, openers=await poll.finish())
        report = poll.add_to(judge(judged))
        return self._record(facts, self._noted(report))

    @property
    def _steps(self) -> Mapping[Stage, Callable[[], Awaitable[None]]]:
        return {
            Stage.CHOOSE_LEASES: self._follow_locks,
            Stage.LIST_LEASES: self._list_leases,
            Stage.READ_HISTORY: self._recall,
            Stage.COUNT_KEYS: self._count_other_keys,
            Stage.READ_LEASES: self._sample,
            Stage.CONFIRM_TERM: self._confirm,
            Stage.WAIT_FOR_LIMIT: self._grow_old,
            Stage.READ_KEYS_AGAIN: self._read_keys_again,
            Stage.READ_PAST: self._read_earlier_holds,
        }

    def _noted(self, report: Report) -> Report:
        outside = [self.outside] if self.outside else []
        if self.outside and self.outside.keys and report.lists_sessions:
            leases = (self.sampler.in_use & self.sampler.lists.at_start) - self.prefixes[0].leases
            outside = [replace(self.outside, leases=len(leases))]
        notes = (*self.without_keys, *outside, *report.notes, *self.cluster.notes)
        return replace(report, notes=notes)

    def _record(self, facts: ScanFacts, report: Report) -> Report:
        return self.history.record(facts, report)

    async def close(self) -> None:
        """Stop watching the keys."""
        for keys in self.prefixes:
            await keys.close()

    async def _try(self, step: Callable[[], Awaitable[None]]) -> bool:
        """
        Run a step; return whether it succeeded. A failure ends the run early.

        The report then has what was seen before.
        """
        try:
            await step()
        except ClusterError as failed:
            self.stop.request(str(failed))
            return False
        except asyncio.CancelledError:
            if self.stop.reason is None:  # a requested stop does not wait any longer
                raise
            return False
        return True

    async def _read_keys(self) -> None:
        may_matter = self.request.policy.may_matter
        snapshots = [
            await self.cluster.keys(prefix, may_matter) for prefix in self.request.prefixes
        ]
        if snapshots and self.request.leaves_out_settled:
            snapshots = await self.settled.leave_out(self.state.status, snapshots)
            self.sampler.left_out = self.settled.leases
            self.sampler.lookups += self.settled.lookups
        for prefix, snapshot in zip(self.request.prefixes, snapshots, strict=True):
            self.state.add(snapshot)
            keys = PrefixReader(prefix, snapshot, self.request.policy)
            self.prefixes.append(keys)
            if self.request.window_s:
                keys.watch(self.cluster, self._left_queue, self.stop)

    async def _list_leases(self) -> None:
        if self.settled.listed:
            self.sampler.take_list(self.settled.listed)
        elif self.request.sessions:
            await self.sampler.list_leases()
        if self.request.sessions or self.request.whole_queue:
            await self.state.read_members()

    async def _recall(self) -> None:
        wanted = frozenset(self.sampler.followed_ids)
        others = self.sampler.lists.at_start - wanted
        snapshots = [keys.first for keys in self.prefixes]
        readings = self.history.recall(self.state.status, snapshots, wanted, others)
        self.sampler.remember(readings)
        self._count_from_hold(readings)

    def _count_from_hold(self, readings: Mapping[LeaseId, Sequence[Reading]]) -> None:
        """Leave out the renewals from before a hold: its holder might have waited then."""
        past, now = self.history.past or NO_PAST, self.clock.now()
        for holder in (lock.holder for lock in self._examined()):
            earlier = readings.get(holder.lease_id) if holder else None
            if holder and earlier:
                since = past.held_since(holder, now)
                if earlier[0].asked_at < since:
                    self.sampler.count_from(holder.lease_id, since)

    async def _count_other_keys(self) -> None:
        """Count the keys beside a prefix that is probably mistyped, and those outside /."""
        seen = (self.history.past or NO_PAST).seen_below
        for keys in self.prefixes:
            if not (keys.first.keys or keys.first.left_out) and keys.prefix not in seen:
                self.without_keys.append(await note_on_empty(keys.prefix, self.cluster))
        if self.request.prefixes == (b"/",) and self.request.command != "check":
            self.outside = await note_on_outside(self.cluster)

    def _has_doubts(self) -> bool:
        """
        Return whether confirming the raft term would prove more renewals of a lease.

        Without a window only the first one matters.
        """
        several = {lease: each for lease, each in self.sampler.readings.items() if len(each) > 1}
        traces = Traces(several, self._leadership()).values()
        watches = self.request.window_s > 0
        return any(trace.unconfirmed and (watches or not trace.renewals) for trace in traces)

    async def _follow_locks(self) -> None:
        self._follow(self._examined())
        for lease_id in self.request.leases:
            self.sampler.follow_session(lease_id)

    def _follow(self, locks: Iterable[Lock]) -> None:
        for lock in locks:
            needed = needed_renewals(lock, self.request.policy.thresholds_for(lock.name))
            for key in lock.keys:
                if key.has_lease:
                    matters = key is lock.holder and self._can_be_decided(lock)
                    self.sampler.follow(key, needed if matters or self.request.whole_queue else 0)

    def _can_be_decided(self, lock: Lock) -> bool:
        """Return whether renewals can change the verdict on a lock."""
        is_cut = lock.kind is Kind.LOCK and not lock.queue_is_whole
        return not (is_cut or lock.kind is Kind.UNKNOWN)

    async def _sample(self) -> None:
        # The window begins here: reading many keys can take longer than it.
        self.sampler.until = self.clock.now() + self.request.window_s
        if self.request.window_s:
            self.last_limit_at = max((at for _, at in self._limits()), default=0.0)
        await self.sampler.run(self._tick)
        if not self.request.window_s:
            return
        if self._might_pile_up() and self.sampler.decide_sessions():
            await self.sampler.run(self._tick)
        gave_up = {lease_id for keys in self.prefixes for lease_id in keys.gave_up()}
        if self.sampler.wait_for_sessions(gave_up):
            await self.sampler.run(self._tick)

    @property
    def _is_mistyped(self) -> bool:
        """
        Return whether the watch would answer another question than the user's.

        No prefix has keys, and a similar one has some. A run without a window looks up sessions
        nevertheless: a later run needs them.
        """
        if not self.request.window_s or self.request.all_sessions:
            return False
        has_keys = any(keys.first.keys or keys.first.left_out for keys in self.prefixes)
        return not has_keys and any(isinstance(each, SimilarPrefix) for each in self.without_keys)

    def _might_pile_up(self) -> bool:
        """Return whether renewed leases without keys would be a leak."""
        keyless, past = self.sampler.keyless, self.history.past or NO_PAST
        is_many = len(keyless) >= self.request.policy.thresholds_for(b"").pile_up
        grows = growth_over_runs(past.listings, keyless, frozenset()) is not None
        return is_many or grows or bool(self.sampler.new_sessions)

    async def _confirm(self) -> None:
        """Read the raft term once more: a rise counts only under a confirmed term."""
        while self._has_doubts():
            await self.clock.sleep(TERM_CONFIRM_DELAY_S)
            await self.state.read_status()
            self.sampler.reconsider(self._leadership())
            if not self.sampler.is_waiting:
                return
            await self.sampler.run(self._tick)

    async def _grow_old(self) -> None:
        """Wait until a renewed hold ends or exceeds its stated limit."""
        if not self.request.window_s:
            return
        leadership = self._leadership()
        limits = {lease: at for lease, at in self._limits() if self._is_renewed(lease, leadership)}
        while not self.stop.ends_watch:
            standing = (at for lease, at in limits.items() if not self.sampler.has_left(lease))
            self.last_limit_at = max(standing, default=0.0)
            left_s = self.last_limit_at + ROUND_TRIP_S - self.clock.now()
            if left_s <= 0:
                return
            await self._tick()
            await pause(self.clock, self.stop, min(MAX_PAUSE_S, left_s))

    def _limits(self) -> Iterator[tuple[LeaseId, float]]:
        """Yield when holds exceed their stated limits within the window, by their leases."""
        past = self.history.past or NO_PAST
        for lock, at in chain.from_iterable(keys.stated_limits(past) for keys in self.prefixes):
            if lock.holder and self._can_be_decided(lock) and at <= self.sampler.until:
                yield lock.holder.lease_id, at

    async def _read_keys_again(self) -> None:
        for keys in self.prefixes:
            await keys.read_again(self.cluster, self.clock)
        thresholds_for = self.request.policy.thresholds_for
        await self.work.read(thresholds_for(lock.name) for lock in self._examined())

    async def _read_earlier_holds(self) -> None:
        prefixes = [keys.facts() for keys in self.prefixes]
        past = (self.history.past or NO_PAST).last_marks
        marks = [*past, *own_marks(prefixes)]
        self.earlier = await self.earlier_holds.read(prefixes, marks)
        for prefix in prefixes if self.request.command == "scan" else ():
            if prefix.prefix in WHOLE_CLUSTER:
                book = self.request.policy.recipes
                self.earlier_leaders |= await self.earlier_holds.leaders(prefix, book)

    async def _tick(self) -> None:
        """Report the progress, once it is known how long the watch takes."""
        if self.sampler.readings and (decided_at := self.sampler.ends_at) is not None:
            confirmed_at = decided_at + TERM_CONFIRM_DELAY_S
            ends_at = max(confirmed_at, self.last_limit_at)
            self.progress.update(
                ScanProgress(
                    elapsed_s=self.clock.now() - self.started_at,
                    total_s=ends_at - self.started_at,
                )
            )
        await self._report_meanwhile()

    async def _report_meanwhile(self) -> None:
        """Show what is known so far, if it is time for that."""
        is_due = self.clock.now() >= self.next_report_at
        if self.viewer and is_due and self.sampler.can_report:
            facts = await self._facts_now()
            began_at = self.clock.now()
            self._show(facts, self.viewer)
            took_s = self.clock.now() - began_at
            self.next_report_at = began_at + max(REPORT_INTERVAL_S, JUDGE_SHARE * took_s)

    def _show(self, facts: ScanFacts, viewer: ReportViewer) -> None:
        viewer.show(self._noted(judge(facts)), ())

    async def _facts_now(self) -> ScanFacts:
        """Return what was seen so far, with the keys as the watch has them."""
        if self.request.prefixes:
            mark = await self.state.mark(self.request.prefixes[0])
            for keys in self.prefixes:
                keys.confirm(mark)
        return self._facts(watched_until=self.clock.now())

    def _facts_of_a_part(self) -> ScanFacts:
        """Return what was seen before the keys could be read again."""
        facts = self._facts(watched_until=self.clock.now())
        if self._is_mistyped or not self.request.window_s:
            return facts
        why = UnseenReason.NOT_READ_AGAIN
        unread = Unseen(what=Part.KEYS_AT_END, count=None, why=why, is_failure=True)
        return replace(facts, unseen=(*facts.unseen, unread))

    def _examined(self) -> Iterator[Lock]:
        found = chain.from_iterable(keys.locks for keys in self.prefixes)
        return (lock for lock in found if lock.kind is not Kind.IGNORE)

    def _left_queue(self, lease_id: LeaseId) -> None:
        """
        Follow a lease whose key was deleted as a session without keys.

        Its lock needs no more look-ups.
        """
        if self.request.sessions and self.sampler.lists.denied is None:
            self.sampler.follow_session(lease_id, has_left=True)
        else:
            self.sampler.let_go(lease_id)
        now, readings = self.clock.now(), self.sampler.readings.get(lease_id, ())
        if self.stop.stage is Stage.READ_LEASES and now < self.sampler.until:
            for holder in self.next_holders.after(lease_id, readings, self.prefixes, now):
                self.sampler.follow(holder, 1, wait=True)

    def _is_renewed(self, lease_id: LeaseId, leadership: Leadership) -> bool:
        readings = self.sampler.readings.get(lease_id, ())
        return trace(lease_id, readings, leadership).renewals > 0

    def _leadership(self) -> Leadership:
        past = (self.history.past or NO_PAST).probes
        return self.sampler.leadership.with_probes([*past, *self.state.probes])

    def _facts(self, watched_until: float | None = None) -> ScanFacts:
        sampler = self.sampler
        return ScanFacts(
            started_at=self.started_at,
            ended_at=self.clock.now(),
            window_s=self.request.window_s,
            lookups=sampler.lookups,
            interrupted=self.stop.reason,
            policy=self.request.policy,
            cluster=self.state.facts(),
            past=self.history.past,
            probes=self.state.probes,
            marks=tuple(self.state.marks),
            prefixes=tuple(keys.facts(watched_until) for keys in self.prefixes),
            readings=sampler.readings,
            unread=sampler.unread,
            leadership=self._leadership(),
            sessions=sampler.lists.facts(sampler.keyless, sampler.in_use, self.request.leases),
            unseen=tuple(self._unseen()),
            progress=self.work.keys,
            pages=self.work.pages,
            earlier=self.earlier,
            earlier_leaders=self.earlier_leaders,
        )

    def _unseen(self) -> Iterator[Unseen]:
        for why in sorted(self.work.failures):
            yield Unseen(what=Part.PROGRESS, count=None, why=why, is_failure=True)
        if self.sampler.lists.denied is not None:
            yield Unseen(what=Part.LEASE_LIST, count=None, why=self.sampler.lists.denied)
        elif not self.request.sessions:
            yield Unseen(what=Part.KEYLESS_LEASES, count=None, why=UnseenReason.NOT_REQUESTED)
        elif any(self.sampler.awaits_first_look):
            yield Unseen(what=Part.KEYLESS_LEASES, count=None, why=UnseenReason.NOT_ALL_READ)
