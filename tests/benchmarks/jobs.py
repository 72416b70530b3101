"""
Benchmark: whole runs of lockdoctor beside the limit, and how they grow with the work.

The jobs take turns with limit.py on one etcd, and ratios are taken within a round: other load on
the machine slows both sides.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

from rich.console import Console
from rich.table import Table

from lockdoctor.demo.clients import LockClient, Session
from tests.benchmarks.figures import Spread
from tests.benchmarks.scans import EXAMINED, PREFIX, TIMEOUT
from tests.benchmarks.usage import BenchError, RunSpread, Usage, measured
from tests.benchmarks.writes import join_queue, put_data, take_locks, take_turns
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT

LIMIT = "limit"
TTL_S = 36_000
"""The locks outlive all rounds without a client."""
LONG = f"--max-ttl {TTL_S}s"
SCAN = f"scan /bench/ --no-history --timeout {TIMEOUT}"
SNAPSHOT = f"{SCAN} --window 0"
CHECK = f"check /bench/ --history HISTORY --timeout {TIMEOUT}"


class Job(NamedTuple):
    """One command line, and what it prints if it has seen the whole work."""

    name: str
    line: str
    prints: str
    """`{0}` is the size of the work."""
    beside: Callable[[str, int], None] | None = None
    """What clients do from two seconds after its start."""


class Work(NamedTuple):
    """What is in etcd, in sizes that differ by a factor of ten, and the jobs on it."""

    sizes: Sequence[int]
    fill: Callable[[str, int, ExitStack], object]
    jobs: Sequence[Job]


def _locks(address: str, size: int, _: ExitStack) -> None:
    take_locks(address, PREFIX, size, TTL_S)


def _renewed(address: str, size: int, clients: ExitStack) -> None:
    client = clients.enter_context(closing(LockClient(address)))
    for number, lease_id in enumerate(take_locks(address, PREFIX, size, 60)):
        session = Session(client, lease_id, 60)
        session.renew_at -= number % 20  # all at once, this client would renew seconds too late
        client.sessions.add(session)


def _data(address: str, size: int, _: ExitStack) -> None:
    take_locks(address, PREFIX, 500, TTL_S)
    put_data(address, PREFIX + b"app/", size, 300)


WORKS = {
    "locks": Work(
        (1_000, 10_000, 100_000),
        _locks,
        [
            Job("snapshot", f"{SNAPSHOT} {LONG}", "{0:,} locks"),
            Job("as JSON", f"{SNAPSHOT} {LONG} -o json", '"lookups": {0},'),
            Job("first check", f"{CHECK} {LONG}", " lookups={0};"),
            Job("next check", f"{CHECK} {LONG}", " locks={0};"),
        ],
    ),
    "renewed": Work(
        (1_000, 10_000),
        _renewed,
        [Job("snapshot", SNAPSHOT, "{0:,} locks"), Job("scan", SCAN, "{0:,} locks")],
    ),
    "waiters": Work(
        (1_000, 10_000),
        lambda address, size, _: join_queue(address, PREFIX + b"job", size + 1),
        [
            Job("snapshot", SNAPSHOT, "{0:,}"),
            Job("show", "show /bench/job --window 0 --no-history", " more; --details"),
        ],
    ),
    "findings": Work(
        (1_000, 10_000),
        _locks,
        [
            Job("--details", f"{SNAPSHOT} --details", "{0:,} locks"),
            Job("--details --all", f"{SNAPSHOT} --details --all", "{0:,} locks"),
            Job("first check", CHECK, " findings={0};"),
            Job("next check", CHECK, " findings={0};"),
        ],
    ),
    "events": Work(
        (2_000, 20_000),
        lambda address, _, clients: _renewed(address, 1, clients),
        [Job("scan", SCAN, "101 locks", lambda at, size: take_turns(at, PREFIX, size // 2))],
    ),
    "plain-keys": Work(
        (30_000, 300_000), _data, [Job("snapshot", f"{SNAPSHOT} {LONG}", "500 locks")]
    ),
}
STARTS = {
    "Python alone": ["-c", "pass"],
    "--version": ["-m", "lockdoctor", "--version"],
    "imports of check": ["-c", "import lockdoctor.cli.main, lockdoctor.check.runner"],
}

Rounds = dict[tuple[str, Path], list[Usage]]
"""What each round took, by job and checkout."""


def measure(work: Work, size: int, rounds: int, checkouts: Sequence[Path]) -> tuple[Rounds, int]:
    """Return what the jobs and the limit take, and the bytes of the first checkout's history."""
    found: Rounds = defaultdict(list)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        address = stack.enter_context(EtcdServer(folder)).address
        work.fill(address, size, stack)
        for turn in range(rounds):
            found[LIMIT, ROOT].append(
                _python(ROOT, "-m", "tests.benchmarks.limit", address, "/bench/")
            )
            for job in work.jobs:
                for number, checkout in enumerate(checkouts):
                    history = folder / f"history-{turn}-{number}"
                    found[job.name, checkout].append(_run(job, size, checkout, address, history))
        return found, sum(each.stat().st_size for each in folder.glob("history-0-0"))


def _run(job: Job, size: int, checkout: Path, address: str, history: Path) -> Usage:
    words = [str(history) if word == "HISTORY" else word for word in job.line.split()]
    if job.beside:
        threading.Timer(2, job.beside, (address, size)).start()
    usage = _python(checkout, "-m", "lockdoctor", *words, "--endpoints", address)
    if job.prints.format(size) not in usage.output:
        raise BenchError(f"{job.line} did not see all of {size}: {usage.output[:300]}")
    return usage


def _python(checkout: Path, *words: str) -> Usage:
    return measured(["env", "-C", str(checkout), sys.executable, *words], statuses=EXAMINED)


def cells(job: str, found: Rounds, tenth: Rounds, before: Path | None) -> Iterator[str]:
    """Yield CPU and memory; CPU by the limit's; both by ten times those of a tenth; and before."""
    ours = RunSpread.of(found[job, ROOT])
    yield from (f"{ours.cpu_s:.2f}", f"{ours.peak_mb.median:.0f}")
    pairs = list(zip(found[job, ROOT], found.get((LIMIT, ROOT), ()), strict=False))
    yield f"{Spread.of(a.cpu_s / b.cpu_s for a, b in pairs):.2f}" if pairs and job != LIMIT else ""
    if tenth:
        small = RunSpread.of(tenth[job, ROOT])
        cpu, memory = (
            ours.cpu_s.median / small.cpu_s.median,
            ours.peak_mb.median / small.peak_mb.median,
        )
        yield f"{cpu / 10:.2f}, {memory / 10:.2f}"
    else:
        yield ""
    if before and (job, before) in found:
        theirs = RunSpread.of(found[job, before])
        yield f"{theirs.cpu_s.median:.2f} s, {theirs.peak_mb.median:.0f} MB"


def main() -> None:
    """Print one table for each kind of work."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("works", nargs="*", default=list(WORKS), help=", ".join(WORKS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--size", type=int, help="measure only this size, and so no growth")
    parser.add_argument("--before", type=Path, help="another checkout, for the same rounds")
    given, out = parser.parse_args(), Console(width=130)
    checkouts = [ROOT, given.before] if given.before else [ROOT]
    columns = ("job", "CPU s", "MB", "CPU / limit", "growth of CPU, MB (linear: 1)", "before")
    table = Table(*columns, box=None)
    found: Rounds = defaultdict(list)
    for job, words in STARTS.items():
        for checkout in checkouts * 5 * given.rounds:
            found[job, checkout].append(_python(checkout, *words))
        table.add_row(job, *cells(job, found, {}, given.before))
    out.print(table)
    for name in given.works:
        work, table, found = WORKS[name], Table(name, *columns, box=None), {}
        for size in [given.size] if given.size else work.sizes:
            tenth, (found, stored) = found, measure(work, size, given.rounds, checkouts)
            for job in (LIMIT, *(each.name for each in work.jobs)):
                table.add_row(f"{size:,}", job, *cells(job, found, tenth, given.before))
            if stored:
                table.add_row(f"{size:,}", "history file", "", f"{stored / 1e6:.1f}")
        out.print(table)


if __name__ == "__main__":
    main()
