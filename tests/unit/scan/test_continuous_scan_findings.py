"""A continuous scan tells its viewer and the history about findings before a run is over."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis.live_events import EndedFinding, EventKind, LiveState, LockEvent
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.locks import Hold, LockId, Recipe
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.model.prior_runs import ClockAnchor, HistoryQuery
from lockdoctor.core.model.run_record import ForceReleasedHold, RunRecord
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.errors import HistoryError
from lockdoctor.history.sqlite_store import SqliteHistory
from lockdoctor.scan.continuous_scan import RUN_DURATION_S, scan_continuously
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.support.scan.scans import job, leak, lock

MAX_HOLD_S = 60.0
SERVE = ScanRequest(
    prefixes=(b"/l/",),
    policy=Policy(overrides=Limits(max_hold_s=MAX_HOLD_S), is_alerting=True),
    window_s=0.0,
    scans_sessions=True,
    mode=ScanMode.SERVE,
)


class Server:
    """A continuous scan of a fake cluster, with a real history."""

    def __init__(self, directory: Path) -> None:
        self.clock = FakeClock()
        self.cluster = FakeCluster(self.clock)
        self.saves: list[RunRecord] = []
        self.failures_left = 0
        self._path = directory / "history"

    @contextmanager
    def open_history(self) -> Iterator[SqliteHistory]:
        server, now = self, self.clock.now()

        class Observed(SqliteHistory):
            def record(self, run: RunRecord) -> list[PastHold]:
                if server.failures_left:
                    server.failures_left -= 1
                    raise HistoryError("it is locked")
                server.saves.append(run)
                return super().record(run)

        anchor = ClockAnchor(wall_at=now, boot_id="boot", steady_at=now)
        with Observed(self._path, anchor, wait_s=1.0) as history:
            yield history

    def after(self, seconds: float, action: Callable[..., object], *arguments: object) -> None:
        self.cluster.at(START + seconds, partial(action, self.cluster, *arguments))

    async def states(self, for_s: float, request: ScanRequest = SERVE) -> list[LiveState]:
        stop = StopRequest()
        self.cluster.at(START + for_s, stop.end_sampling)
        states = scan_continuously(self.cluster, self.clock, request, stop, self.open_history)
        return [state async for state in states]

    async def scan_after(self, seconds: float) -> Report:
        """Run a one-off scan that shares the history, as a pasted command does."""
        await self.clock.sleep(seconds)
        request = replace(
            SERVE, mode=ScanMode.SHOW, policy=replace(SERVE.policy, is_alerting=False)
        )
        with self.open_history() as history:
            return await scan(request, ScanEnvironment(self.cluster, self.clock, history=history))


def serve(directory: Path, setup: Callable[[Server], object], for_s: float):
    """Return the server, and the findings that its viewer saw end."""

    async def scenario() -> tuple[Server, list[EndedFinding]]:
        server = Server(directory)
        setup(server)
        return server, [ended for state in await server.states(for_s) for ended in state.ended]

    return run(scenario())


def pasted_after(directory: Path, seconds: float, setup: Callable[[Server], object], request=SERVE):
    """Return the only lock of a scan that runs beside the server."""

    async def scenario() -> Report:
        server = Server(directory)
        setup(server)
        _, report = await asyncio.gather(
            server.states(seconds + 5, request), server.scan_after(seconds)
        )
        return report

    (only,) = run(scenario()).all_locks
    return only


@pytest.mark.parametrize("failed_saves", [0, 2])
def test_command_beside_the_server_gives_a_leak_its_status_and_age(tmp_path, failed_saves):
    def setup(server: Server) -> None:
        server.failures_left = failed_saves
        server.after(2, leak)

    pasted = pasted_after(tmp_path, 90, setup)

    assert pasted.verdict.kind is VerdictKind.LEAKED_LOCK
    assert pasted.held_s == pytest.approx(88, abs=2)


def test_command_beside_the_server_knows_the_age_of_a_young_suspect(tmp_path):
    no_limit = replace(SERVE, policy=Policy(is_alerting=True))

    pasted = pasted_after(tmp_path, 90, lambda server: server.after(2, leak), no_limit)

    assert pasted.held_s == pytest.approx(88, abs=2)


def test_leak_that_is_freed_within_a_run_ends_once_with_its_length(tmp_path):
    server, (ended,) = serve(tmp_path, lambda server: server.after(2, job, 72), for_s=90)

    assert ended.finding.kind is VerdictKind.LEAKED_LOCK
    assert ended.past.length_bounds_s == pytest.approx((72, 72), abs=1)
    first_finding = next(finding for saved in server.saves for finding in saved.findings)
    assert first_finding.at - START == pytest.approx(2 + MAX_HOLD_S, abs=3)
    *_, early, _ = server.saves
    assert early.ended_at - START == pytest.approx(74, abs=3)
    assert [past.was_reported for past in early.ended] == [True]


def test_short_holds_end_no_finding_and_cause_no_early_save(tmp_path):
    def setup(server: Server) -> None:
        for start_s in range(2, 80, 10):
            server.after(start_s, job, 5)

    server, ended = serve(tmp_path, setup, for_s=90)

    assert (ended, len(server.saves)) == ([], 1)


def test_short_hold_that_ends_while_the_server_is_suspended_is_not_stored_as_a_leak(tmp_path):
    def setup(server: Server) -> None:
        server.after(5, job, 4, 6)
        server.after(8, lambda _: server.clock.advance(2 * MAX_HOLD_S))

    server, ended = serve(tmp_path, setup, for_s=150)

    (past,) = stored_holds(server)
    assert (ended, past.was_reported) == ([], False)
    assert past.at_least_s <= 4


def test_finding_on_keyless_leases_ends_with_them(tmp_path):
    def setup(server: Server) -> None:
        for _ in range(3):
            lease_id = server.cluster.session(6)
            server.after(40, FakeCluster.revoke, lease_id)

    idle = Policy(overrides=Limits(max_idle_session_s=10.0), is_alerting=True)

    async def scenario() -> list[LiveState]:
        server = Server(tmp_path)
        setup(server)
        return await server.states(70, replace(SERVE, policy=idle))

    (ended,) = (ended for state in run(scenario()) for ended in state.ended)

    assert ended.finding.lock is None
    assert ended.ended_at - START >= 40


def test_session_leak_that_becomes_a_pile_up_has_not_ended(tmp_path):
    async def scenario() -> list[LiveState]:
        server = Server(tmp_path)
        for number in range(60):
            server.after(1 + 2 * number, FakeCluster.session, 30)
        return await server.states(150, replace(SERVE, policy=Policy(is_alerting=True)))

    states = run(scenario())

    kinds = [verdict.kind for state in states for verdict in state.report.findings]
    assert (kinds[0], kinds[-1]) == (VerdictKind.LEAKED_SESSION, VerdictKind.SESSION_PILE_UP)
    assert [ended for state in states for ended in state.ended] == []


def test_stream_of_findings_is_saved_about_once_a_minute_and_each_hold_counts_once(tmp_path):
    holds = 30

    def setup(server: Server) -> None:
        for number in range(holds):
            server.after(1 + 4 * number, job, MAX_HOLD_S + 3, 60, b"/l/%d" % number)

    server, ended = serve(tmp_path, setup, for_s=200)

    assert len(ended) == holds
    assert 4 <= len(server.saves) <= 8
    assert sum(past.count for past in stored_holds(server)) == holds


def test_early_save_in_a_new_run_keeps_an_older_finding_and_counts_no_hold_twice(tmp_path):
    short_holds = 20

    def campaign_twice(cluster: FakeCluster) -> None:
        for session in (cluster.session(60), cluster.session(60)):
            cluster.put(b"/l/leader/%x" % session, b"10.0.0.7:8080", lease_id=session)

    def setup(server: Server) -> None:
        campaign_twice(server.cluster)
        for number in range(short_holds):
            server.after(RUN_DURATION_S - 50 + 2 * number, job, 1, 60, b"/l/short")
        server.after(RUN_DURATION_S - MAX_HOLD_S + 3, leak, b"/l/late")

    server, _ = serve(tmp_path, setup, for_s=RUN_DURATION_S + 20)

    *_, early, _ = server.saves
    assert RUN_DURATION_S < early.ended_at - START < RUN_DURATION_S + 10
    assert VerdictKind.SELF_DEADLOCK in {finding.kind for finding in early.findings}
    assert sum(past.count for past in stored_holds(server)) == short_holds


def test_hold_that_revoke_stored_first_gets_the_length_that_the_watch_timed(tmp_path):
    def revoke(cluster: FakeCluster, server: Server, hold: Hold) -> None:
        cluster.delete(hold.key)
        with server.open_history() as history:
            freed = ForceReleasedHold(hold, LockId(b"/l/a", Recipe.GO_MUTEX))
            for saved in server.saves[-1:]:
                history.note_freed(saved.cluster_id, [freed])

    def acquire(cluster: FakeCluster, server: Server) -> None:
        key = lock(cluster, b"/l/a", cluster.session(60))
        server.after(92, revoke, server, Hold(key, cluster.revision))

    def setup(server: Server) -> None:
        server.after(2, acquire, server)

    server, _ = serve(tmp_path, setup, for_s=100)

    (past,) = stored_holds(server)
    assert (past.ending, past.was_reported) == (Ending.FORCE_RELEASED, True)
    assert past.length_bounds_s == pytest.approx((90, 90), abs=1)


@pytest.mark.parametrize("began_s", [0, 2], ids=["before the scan", "during the scan"])
@pytest.mark.parametrize(
    ("is_forced", "kind"), [(True, EventKind.REVOKED), (False, EventKind.RELEASED)]
)
def test_event_says_revoked_if_revoke_stores_the_hold_just_after_its_write(
    tmp_path, began_s, is_forced, kind
):
    def store(_: FakeCluster, server: Server, hold: Hold) -> None:
        with server.open_history() as history:
            freed = ForceReleasedHold(hold, LockId(b"/l/a", Recipe.GO_MUTEX))
            history.note_freed(server.cluster.cluster_id, [freed])

    def acquire(cluster: FakeCluster, server: Server) -> None:
        hold = Hold(lock(cluster, b"/l/a", cluster.session(60)), cluster.revision)
        server.after(92, lambda cluster: cluster.delete(hold.key))
        server.after(93.5, store, server, hold if is_forced else hold._replace(create_revision=1))

    async def scenario() -> list[LockEvent]:
        server = Server(tmp_path)
        server.after(began_s, acquire, server) if began_s else acquire(server.cluster, server)
        return [event for state in await server.states(100) for event in state.events]

    events = run(scenario())

    assert [event.kind for event in events if event.ended_hold] == [kind]


def stored_holds(server: Server) -> list[PastHold]:
    last = server.saves[-1]
    query = HistoryQuery(
        cluster_id=last.cluster_id,
        revision=server.cluster.revision,
        raft_term=last.raft_term,
        prefixes=last.prefixes,
        judged_by=last.judged_by,
        keys=(),
    )
    with server.open_history() as history:
        records = history.load_prior_runs(query).records
    return [past for record in records.values() for past in record.holds]
