"""
Benchmark full lockdoctor runs against a lower bound, and measure how they scale.

The jobs alternate with limit.py, the lower bound, on one etcd. Ratios are computed within a round,
so other load on the machine affects both sides.
"""

import argparse
import os
import re
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

from rich.console import Console
from rich.table import Table

from lockdoctor.commands.demo.clients import LockClient, Session
from tests.benchmarks.figures import Spread
from tests.benchmarks.scans import EXAMINED, PREFIX, TIMEOUT
from tests.benchmarks.usage import BenchError, RunSpread, Usage, measured
from tests.benchmarks.writes import (
    grant_leases,
    join_queue,
    leak_locks,
    put_data,
    put_tokens,
    register,
    replacing_key,
    take_locks,
    take_turns,
)
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT

LIMITS = {"limit": 1, "limit of 3": 3}
"""The lower bounds, by how many samples of each lease they take."""
TTL_S = 36_000
"""A TTL long enough for the locks to survive all rounds without keepalives."""
LONG = f"--max-ttl {TTL_S}s"
SCAN = f"scan /bench/ --no-history --timeout {TIMEOUT}"
SNAPSHOT = f"{SCAN} --window 0"
CHECK = f"check /bench/ --history HISTORY --timeout {TIMEOUT}"
QUICK = f"--window 0 --no-history {LONG}"
CHECKS = {"first": 0, "second": 5, "third": 10, "fourth": 15, "steady": 20}
"""The minutes at which cron runs each check."""
ALL_SUSPECT = r"{0:,} (long holds|leases may be orphaned)"  # --before may have the second wording
ALL_LONG_TTL = r"{0:,} (long-ttl )?locks"
NOT_STOPPED = r"(?s)^(?!.*stopped by).* lookups={0};"
LATER = Path(__file__).with_name("later.py")
SERVED = Path(__file__).with_name("served.py")


class Job(NamedTuple):
    """A command line, and the output that proves it processed the whole workload."""

    name: str
    line: str
    prints: str
    """A regular expression for the output, where `{0}` is the workload size."""
    beside: Callable[[str, int], None] | None = None
    """Client activity that starts two seconds after the job does."""
    samples: int = 1
    """How many samples of each lease it needs."""
    minutes: int = 0
    """How far its clock is ahead."""
    history: str = "history"
    """Jobs with the same name here share a history within a round."""


class Work(NamedTuple):
    """A workload: its sizes (a factor of ten apart), how to load it into etcd, and its jobs."""

    sizes: Sequence[int]
    fill: Callable[[str, int, ExitStack], object]
    jobs: Sequence[Job]

    @property
    def limits(self) -> list[str]:
        """The lower bounds to measure: for one sample, and for as many as any job needs."""
        needed = {1, *(job.samples for job in self.jobs)}
        return [name for name, samples in LIMITS.items() if samples in needed]


def _locks(address: str, size: int, _: ExitStack) -> None:
    take_locks(address, PREFIX, size, TTL_S)


def _renewed(address: str, size: int, clients: ExitStack) -> None:
    client = clients.enter_context(closing(LockClient(address)))
    # Granting the leases takes seconds, which must not delay their first keepalives.
    due = time.monotonic() + 20
    for number, lease_id in enumerate(take_locks(address, PREFIX, size, 60)):
        session = Session(client, lease_id, 60)
        session.renew_at = due - number % 20  # stagger keepalives, or some would be seconds late
        client.sessions.add(session)


def leak_session(address: str, size: int, clients: ExitStack) -> Session:
    """Leak all the locks on one live session, whose lease then lists all their keys."""
    session = clients.enter_context(closing(LockClient(address))).open_session(60)
    leak_locks(address, PREFIX, size, session.lease_id)
    return session


def _data(address: str, size: int, _: ExitStack) -> None:
    take_locks(address, PREFIX, 500, TTL_S)
    put_data(address, PREFIX + b"app/", size, 300)


def _tokens(address: str, size: int, clients: ExitStack) -> None:
    """Fill a busy directory with keys of different TTLs, beside one leaked lock."""
    put_tokens(address, PREFIX + b"tokens/", size - 1, TTL_S)
    clients.enter_context(replacing_key(address, PREFIX + b"tokens/busy"))
    _renewed(address, 1, clients)


def _cron(job: Job) -> list[Job]:
    return [job._replace(name=f"{nth} {job.name}", minutes=at) for nth, at in CHECKS.items()]


WORKS = {
    "locks": Work(
        (1_000, 10_000, 100_000),
        _locks,
        [
            Job("snapshot", f"{SNAPSHOT} {LONG}", "{0:,} locks"),
            Job("as JSON", f"{SNAPSHOT} {LONG} -o json", '"lookups": {0},'),
            Job("first check", f"{CHECK} {LONG}", " lookups={0};"),
        ],
    ),
    "timeout": Work(
        (100_000,),
        _locks,
        [Job("first check", f"check /bench/ --history HISTORY {LONG}", NOT_STOPPED)],
    ),
    "commands": Work(
        (10_000, 100_000),
        _locks,
        [
            Job("scan", f"{SNAPSHOT} {LONG}", "{0:,} locks"),
            Job("check", f"{CHECK} {LONG}", " lookups={0};"),
            Job("check -o json", f"{CHECK} {LONG} -o json", '"lookups": {0},', history="JSON's"),
            Job("list", f"list /bench/ --no-history {LONG}", "{0:,} locks"),
            Job("show", f"show /bench/000000 {QUICK}", "Lock: +/bench/000000"),
            Job("revoke one", f"revoke /bench/000000 --force --dry-run {QUICK}", "1 key"),
            Job(
                "revoke a prefix",
                f"revoke -p /bench/ --dry-run {QUICK} --timeout {TIMEOUT}",
                r"{0:,}\s+unknown",
            ),
            Job("serve", f"serve /bench/ --no-history {LONG}", r"lockdoctor_held.* {0}\.0"),
        ],
    ),
    "sessions": Work(
        (10_000, 100_000),
        lambda address, size, _: grant_leases(address, size),
        [
            Job(
                "revoke --sessions",
                f"revoke --sessions -p /bench/ --dry-run {QUICK} --timeout {TIMEOUT}",
                "Nothing to revoke",
            )
        ],
    ),
    "renewed": Work(
        (1_000, 10_000),
        _renewed,
        [Job("snapshot", SNAPSHOT, "{0:,} locks"), Job("scan", SCAN, ALL_SUSPECT, samples=3)],
    ),
    "checks": Work(
        (1_000, 10_000),
        _renewed,
        [
            *_cron(Job("check", CHECK, " locks={0};")),
            *_cron(Job("as JSON", f"{CHECK} -o json", '"locks": {0},', history="JSON's history")),
        ],
    ),
    "leaks": Work(
        (1_000, 10_000),
        leak_session,
        [
            Job("first check", f"{CHECK} --max-hold 1m", " locks={0};"),
            Job("check over the limit", f"{CHECK} --max-hold 1m", " leaked={0};", minutes=5),
        ],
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
            Job("snapshot", SNAPSHOT, ALL_LONG_TTL),
            Job("--details", f"{SNAPSHOT} --details", ALL_LONG_TTL),
            Job("--details --all", f"{SNAPSHOT} --details --all", ALL_LONG_TTL),
            Job("first check", CHECK, " findings={0};"),
            Job("next check", CHECK, " findings={0};"),
        ],
    ),
    "events": Work(
        (2_000, 20_000),
        lambda address, _, clients: _renewed(address, 1, clients),
        [Job("scan", SCAN, "101 locks", lambda at, size: take_turns(at, PREFIX, size // 2))],
    ),
    "registrations": Work(
        (10_000, 100_000),
        lambda address, size, _: register(address, PREFIX, size, TTL_S),
        [Job("snapshot", SNAPSHOT, "{0:,} leased keys"), Job("check", CHECK, "skipped {0:,} ")],
    ),
    "tokens": Work(
        (1_000, 10_000),
        _tokens,
        [
            Job("scan", SCAN.replace("/bench/", "/bench/tokens/"), "{0:,} leased keys"),
            Job("scan beside a leak", SCAN, "/bench/000000 +suspect"),
            Job("check", CHECK, "skipped {0:,} "),
        ],
    ),
    "plain-keys": Work(
        (30_000, 300_000), _data, [Job("snapshot", f"{SNAPSHOT} {LONG}", "500 locks")]
    ),
}
CHECK_IMPORTS = "import lockdoctor.cli.main, lockdoctor.commands.check.runner"
STARTS = {
    "Python alone": ["-c", "pass"],
    "--version": ["-m", "lockdoctor", "--version"],
    "imports of check": ["-c", CHECK_IMPORTS],
}

Rounds = dict[tuple[str, Path], list[Usage]]
"""Resource usage of each round, by job and checkout."""


def measure(
    work: Work, size: int, rounds: int, checkouts: Sequence[Path], *, together: bool = False
) -> tuple[Rounds, list[int]]:
    """Return the usage of the jobs and limit.py, and each checkout's history size in bytes."""
    usages: Rounds = defaultdict(list)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        address = stack.enter_context(EtcdServer(directory)).address
        work.fill(address, size, stack)
        pool = stack.enter_context(
            ThreadPoolExecutor(initializer=_use_one_core) if together else ThreadPoolExecutor(1)
        )
        for round_number in range(rounds):
            for limit in work.limits:
                args = address, "/bench/", str(LIMITS[limit])
                usages[limit, ROOT].append(run_python(ROOT, "-m", "tests.benchmarks.limit", *args))
            for job in work.jobs:
                runs = {}
                for number, checkout in enumerate(checkouts):
                    history = directory / f"{job.history}-{round_number}-{number}"
                    runs[checkout] = pool.submit(run_job, job, size, checkout, address, history)
                for checkout, run in runs.items():
                    usages[job.name, checkout].append(run.result())
        return usages, [file.stat().st_size for file in sorted(directory.glob("history-0-?"))]


def _use_one_core() -> None:
    """
    Confine this thread, and the programs that it starts, to one core.

    A virtual core's speed drifts by a quarter within seconds. Programs that share the core drift
    alike, so the ratio of their CPU times repeats to about 1%.
    """
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})


def run_job(job: Job, size: int, checkout: Path, address: str, history: Path) -> Usage:
    """Run a job once. Raises BenchError unless it processed the whole workload."""
    args = [str(history) if word == "HISTORY" else word for word in job.line.split()]
    if job.beside:
        threading.Timer(2, job.beside, (address, size)).start()
    program: Sequence[str] = (str(LATER), str(job.minutes)) if job.minutes else ("-m", "lockdoctor")
    if args[0] == "serve":
        program = (str(SERVED),)
    usage = run_python(checkout, *program, *args, "--endpoints", address)
    if not re.search(job.prints.format(size), usage.output):
        raise BenchError(f"{job.line} did not see all of {size}: {usage.output[-1000:]}")
    return usage


def run_python(checkout: Path, *args: str) -> Usage:
    """Run Python in a checkout, whose lockdoctor it then imports."""
    return measured(["env", "-C", str(checkout), sys.executable, *args], statuses=EXAMINED)


def cells(job: str, usages: Rounds, tenth: Rounds, before: Path | None) -> Iterator[str]:
    """
    Yield a table row: times, memory, CPU relative to each bound, growth, and the `before` result.

    Growth compares with `tenth`, the results at a tenth of the size; 1 means linear.
    """
    ours = RunSpread.of(usages[job, ROOT])
    yield from (f"{ours.seconds.median:.2f}", f"{ours.cpu_s:.2f}", f"{ours.peak_mb.median:.0f}")
    for limit in LIMITS:
        pairs = zip(usages[job, ROOT], usages.get((limit, ROOT), ()), strict=False)
        ratios = [own.cpu_s / bound.cpu_s for own, bound in pairs if job not in LIMITS]
        yield f"{Spread.of(ratios):.2f}" if ratios else ""
    if tenth:
        small = RunSpread.of(tenth[job, ROOT])
        cpu, memory = (
            ours.cpu_s.median / small.cpu_s.median,
            ours.peak_mb.median / small.peak_mb.median,
        )
        yield f"{cpu / 10:.2f}, {memory / 10:.2f}"
    else:
        yield ""
    if before and (job, before) in usages:
        theirs = RunSpread.of(usages[job, before])
        yield f"{theirs.cpu_s.median:.2f} s, {theirs.peak_mb.median:.0f} MB"
        both = list(zip(usages[job, ROOT], usages[job, before], strict=True))
        yield f"{Spread.of(own.cpu_s / other.cpu_s for own, other in both):.2f}"
        yield f"{Spread.of(own.seconds / other.seconds for own, other in both):.2f}"


def main() -> None:
    """Print one table per workload."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("works", nargs="*", default=list(WORKS), help=", ".join(WORKS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--size", type=int, help="measure only this size, and so no growth")
    parser.add_argument("--before", type=Path, help="another checkout, for the same rounds")
    parser.add_argument(
        "--together",
        action="store_true",
        help="run both checkouts at once, on one core (Linux), to compare CPU only",
    )
    args, out = parser.parse_args(), Console(width=200)
    if args.together and "events" in args.works:
        parser.error("with --together, the jobs of `events` would see each other's clients")
    checkouts = [ROOT, args.before] if args.before else [ROOT]
    ratios = (f"CPU / {limit}" for limit in LIMITS)
    columns = (
        "job",
        "elapsed s",
        "CPU s",
        "MB",
        *ratios,
        "growth of CPU, MB (linear: 1)",
        "before",
        "CPU / before",
        "elapsed / before",
    )
    table = Table(*columns, box=None)
    usages: Rounds = defaultdict(list)
    for job, python_args in STARTS.items():
        for checkout in checkouts * 5 * args.rounds:
            usages[job, checkout].append(run_python(checkout, *python_args))
        table.add_row(job, *cells(job, usages, {}, args.before))
    out.print(table)
    for name in args.works:
        work, table, usages = WORKS[name], Table(name, *columns, box=None), {}
        for size in [args.size] if args.size else work.sizes:
            tenth = usages
            usages, stored = measure(work, size, args.rounds, checkouts, together=args.together)
            for job in (*work.limits, *(work_job.name for work_job in work.jobs)):
                table.add_row(f"{size:,}", job, *cells(job, usages, tenth, args.before))
            for title, size_bytes in zip(("history file", "history before"), stored, strict=False):
                table.add_row(f"{size:,}", title, "", "", f"{size_bytes / 1e6:.3f}")
        out.print(table)


if __name__ == "__main__":
    main()
