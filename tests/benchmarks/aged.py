"""Benchmark `check` with weeks of history against the same check with a new history."""

import asyncio
import json
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from lockdoctor.core.interfaces import MemberStatus
from lockdoctor.core.locks.leases import LeadershipProbe, LeaseId, LeaseSample
from lockdoctor.core.locks.locks import Hold, KeySnapshot, LockId, Recipe
from lockdoctor.core.model.prior_runs import ClockAnchor, RevisionTime
from lockdoctor.core.model.run_record import HoldSeen, RunRecord
from lockdoctor.core.model.verdict import Severity
from lockdoctor.history.sqlite_store import open_history
from tests.benchmarks.figures import Spread
from tests.benchmarks.scans import EXAMINED, LOCKDOCTOR, PREFIX
from tests.benchmarks.usage import BenchError, RunSpread, Usage, measured
from tests.benchmarks.writes import LOCK_TTL_S, take_locks, write_elsewhere
from tests.support.etcd.connections import connected
from tests.support.etcd.servers import EtcdServer

EVERY_S = 300.0
SHORT_LIVED = 10
"""One in this many locks has a new holder in each run; the others keep theirs."""

FILLING_S = 7_200
"""A TTL long enough for the locks to survive filling the history without keepalives."""

LONG_LEASES = ("--max-ttl", f"{FILLING_S}s", "--max-hold", "365d")
"""Limits that keep the long TTL and the old holds from being reported as findings."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Aged:
    """The cost of a long history."""

    runs: int
    locks: int
    file_mb: float
    """Size of the history file after all runs are stored."""
    record_ms: float
    """Average time to store one run, including pruning."""
    young: RunSpread
    """Checks with a history of only a few runs."""
    aged: RunSpread
    """Checks with the long history."""
    ratio: Spread
    """CPU with the long history divided by CPU with the new one, per repeat."""


def aged(days: float, locks: int, repeats: int) -> Aged:
    """Measure checks of `locks` locks, with `days` of five-minute checks in the history."""
    with tempfile.TemporaryDirectory() as directory, EtcdServer(Path(directory)) as server:
        take_locks(server.address, PREFIX, locks, FILLING_S)
        path = Path(directory) / "aged"
        runs = max(1, round(days * 86_400 / EVERY_S))
        write_elsewhere(server.address, runs)
        took_s = _fill(path, runs, *asyncio.run(_read(server)))
        size = path.stat().st_size
        young = Path(directory) / "young"
        first_checks = [_check(server, young), _check(server, path)]
        pairs = [(_check(server, young), _check(server, path)) for _ in range(repeats)]
        report = json.loads(_check(server, path, "--format", "json").output)
    if report["run"]["past_runs"] < runs:
        raise BenchError(f"the check found {report['run']['past_runs']} of {runs} runs")
    if not all(f" lookups={locks};" in usage.output for usage in first_checks):
        raise BenchError("a first check did not look every lease up once")
    if not all(usage.output.startswith("LOCKDOCTOR OK") for pair in pairs for usage in pair):
        raise BenchError("a check was not OK, so the two histories did not cause the same work")
    return Aged(
        runs=runs,
        locks=locks,
        file_mb=size / 1e6,
        record_ms=took_s / runs * 1e3,
        young=RunSpread.of([early for early, _ in pairs]),
        aged=RunSpread.of([late for _, late in pairs]),
        ratio=Spread.of(late.cpu_s / early.cpu_s for early, late in pairs),
    )


def _check(server: EtcdServer, history: Path, *flags: str) -> Usage:
    command = [LOCKDOCTOR, "check", "--endpoints", server.endpoint, "--prefix", PREFIX.decode()]
    return measured(
        [*command, "--history", str(history), "--timeout", "5m", *LONG_LEASES, *flags],
        statuses=EXAMINED,
    )


async def _read(server: EtcdServer) -> tuple[MemberStatus, KeySnapshot]:
    async with connected(server.address) as cluster:
        return await cluster.status(), await cluster.keys(PREFIX)


def _fill(path: Path, runs: int, status: MemberStatus, now: KeySnapshot) -> float:
    """Store `runs` past checks in the history, and return the elapsed seconds."""
    began = time.monotonic()
    first_at = time.time() - (runs + 1) * EVERY_S
    for number in range(runs):
        at = first_at + number * EVERY_S
        anchor = ClockAnchor(wall_at=at, boot_id="bench", steady_at=at - first_at)
        with open_history(path, anchor) as history:
            history.record(_run(number, runs, at, status, now))
            history.prune()
    return time.monotonic() - began


def _run(number: int, runs: int, at: float, status: MemberStatus, now: KeySnapshot) -> RunRecord:
    revision = now.revision - (runs - number)
    holds = list(_seen(number, at, now))
    return RunRecord(
        command="check",
        judged_by="check",
        started_at=at,
        ended_at=at + 1.0,
        cluster_id=status.cluster_id,
        prefixes=(PREFIX,),
        raft_term=status.raft_term,
        revision_times=(RevisionTime(asked_at=at, answered_at=at + 0.01, revision=revision),),
        severity=Severity.OK,
        probes=(LeadershipProbe(at + 0.9, status.raft_term, status.leader_id),),
        holds=holds,
        samples={
            held.lease_id: [
                LeaseSample(
                    lease_id=held.lease_id,
                    asked_at=at + 0.1,
                    answered_at=at + 0.2,
                    granted_ttl_s=LOCK_TTL_S,
                    remaining_ttl_s=LOCK_TTL_S - 1 - number * 7 % 200,
                    raft_term=status.raft_term,
                    attached_keys=(held.hold.key,),
                )
            ]
            for held in holds
        },
        sessions=0,
    )


def _seen(number: int, at: float, now: KeySnapshot) -> Iterator[HoldSeen]:
    for index, key in enumerate(now.keys):
        name, _, _ = key.key.rpartition(b"/")
        hold, lease_id = key.hold, key.lease_id
        if not index % SHORT_LIVED:  # a different session held it in that run
            lease_id = LeaseId(1 + number * len(now.keys) + index)
            hold = Hold(b"%s/%x" % (name, lease_id), 1)
        yield HoldSeen(
            hold=hold,
            mod_revision=hold.create_revision,
            lease_id=lease_id,
            lock=LockId(name, Recipe.GO_MUTEX),
            first_answered_at=at + 0.01,
            last_asked_at=at,
            held_first_answered_at=at + 0.01,
        )
