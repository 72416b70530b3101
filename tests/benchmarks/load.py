"""Benchmark the effect of lease lookups on other clients' write latency."""

import argparse
import json
import math
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from rich.console import Console
from rich.table import Table

from lockdoctor.core.locks.leases import MAX_LOOKUPS_PER_S
from tests.benchmarks.contenders import Leases
from tests.benchmarks.figures import Spread
from tests.benchmarks.lookups import granted, machine, say
from tests.benchmarks.scans import EXAMINED, LOCKDOCTOR, PREFIX
from tests.benchmarks.usage import BenchError
from tests.benchmarks.writes import take_locks
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import BuildError, NoGoError, build
from tests.support.paths import ROOT

RESULT = ROOT / "build" / "bench-load.json"
CLIENTS = str(Path(__file__).with_name("load_clients.py"))

NO_LOOKUPS = "no_lookups"
MARGIN_S = 1.5
"""Lookups start this long before the puts, and continue this long after them."""

EXIT_TIMEOUT_S = 60.0

SCANNED = 2_000
"""Number of locks in the scan that runs during the puts."""

SCANNED_TTL_S = 60
"""The default TTL of Go sessions."""

SCAN_S = 50.0
"""Seconds of puts per scan. Observing two renewals of these leases takes 42s."""

TABLE_WIDTH = 110


@dataclass(frozen=True, slots=True, kw_only=True)
class Turn:
    """Put latency, put rate and concurrent lookup rate in one repeat."""

    p50_ms: float
    p99_ms: float
    puts_per_s: float
    lookups_per_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """Put latency, put rate and concurrent lookup rate over all repeats."""

    p50_ms: Spread
    p99_ms: Spread
    puts_per_s: Spread
    lookups_per_s: Spread

    @classmethod
    def of(cls, turns: Sequence[Turn]) -> Load:
        """Summarize one or more repeats."""
        return cls(
            p50_ms=Spread.of(turn.p50_ms for turn in turns),
            p99_ms=Spread.of(turn.p99_ms for turn in turns),
            puts_per_s=Spread.of(turn.puts_per_s for turn in turns),
            lookups_per_s=Spread.of(turn.lookups_per_s for turn in turns),
        )


def main() -> None:
    """Measure, print a table, and write build/bench-load.json."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--leases", type=int, default=20_000, help="to look up again and again")
    parser.add_argument("--repeats", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=5.0, help="of puts in each turn")
    options = parser.parse_args()
    loads, missing = measure(options.leases, options.repeats, options.seconds)
    scanned = beside_scan(options.repeats)
    document = {
        "machine": machine(),
        **vars(options),
        "missing": missing,
        "p99_ratio_of_scan": asdict(scanned),
        "loads": {name: asdict(load) for name, load in loads.items()},
    }
    RESULT.parent.mkdir(exist_ok=True)
    RESULT.write_text(json.dumps(document, indent=2) + "\n", encoding="utf-8")
    out = Console(width=TABLE_WIDTH)
    out.print(table(loads))
    out.print(f"During a scan of {SCANNED:,} locks, p99 is {scanned:.2f} times that without one.")
    out.print(*(f"Not measured: {why}" for why in missing), sep="\n", markup=False)


def measure(leases: int, repeats: int, seconds: float) -> tuple[dict[str, Load], list[str]]:
    """Measure puts without lookups, then alongside each lookup client, `repeats` times."""
    with tempfile.TemporaryDirectory() as directory, EtcdServer(Path(directory)) as server:
        granted_leases = granted(server, Path(directory) / "leases.txt", leases)
        readers, missing = commands(granted_leases, seconds + 2 * MARGIN_S)
        turns: dict[str, list[Turn]] = {name: [] for name in readers}
        for repeat in range(repeats):
            for name, command in readers.items():
                say(f"repeat {repeat + 1} of {repeats}: puts beside {name}")
                turns[name].append(turn(server.address, seconds, command))
    return {name: Load.of(results) for name, results in turns.items()}, missing


def beside_scan(repeats: int) -> Spread:
    """
    Return the p99 put latency during a full scan, divided by the p99 without one.

    etcd gets its own core. The scan runs at idle priority on the others, as if on another machine,
    so that competing with the writers for CPU does not count as load on etcd.
    """
    scan = ["chrt", "--idle", "0", LOCKDOCTOR, "scan", "--no-history", "--prefix", PREFIX.decode()]
    ratios = []
    with tempfile.TemporaryDirectory() as directory, alone_on_a_core(Path(directory)) as server:
        take_locks(server.address, PREFIX, SCANNED, SCANNED_TTL_S)
        with running([sys.executable, CLIENTS, "renew", server.address, f"{SCANNED_TTL_S}"]):
            for repeat in range(repeats):
                say(f"repeat {repeat + 1} of {repeats}: puts without a scan, and during one")
                alone = p99(puts(server.address, SCAN_S))
                ratios.append(_p99_during([*scan, "--endpoints", server.endpoint], server) / alone)
    return Spread.of(ratios)


@contextmanager
def alone_on_a_core(directory: Path) -> Iterator[EtcdServer]:
    """Pin etcd to the first core, and processes started inside the block to the others."""
    cores = sorted(os.sched_getaffinity(0))
    server = EtcdServer(directory)
    os.sched_setaffinity(0, cores[:1])
    try:
        with server:
            os.sched_setaffinity(0, cores[1:] or cores)
            yield server
    finally:
        os.sched_setaffinity(0, cores)


def _p99_during(scan: Sequence[str], server: EtcdServer) -> float:
    with running(scan) as scanner:
        took_ms = puts(server.address, SCAN_S)
        if scanner.poll() not in EXAMINED:
            raise BenchError(f"the scan was not done before the puts: {scanner.poll()}")
    return p99(took_ms)


def commands(leases: Leases, seconds: float) -> tuple[dict[str, list[str]], list[str]]:
    """Return each lookup client's command line, and the reasons why any are missing."""
    ours = [sys.executable, CLIENTS, "look-ups", leases.address, str(leases.path), f"{seconds}"]
    by_client = {
        NO_LOOKUPS: [],
        "lockdoctor": [*ours, f"{MAX_LOOKUPS_PER_S}"],
        "lockdoctor_unpaced": [*ours, f"{math.inf}"],
    }
    try:
        client = str(build("lookups"))
    except (NoGoError, BuildError) as error:
        return by_client, [str(error)]
    flags = ["-endpoint", leases.address, "-leases", str(leases.path), "-goroutines", "64"]
    return by_client | {"go_64_unpaced": [client, *flags, "-for", f"{seconds}s"]}, []


def turn(address: str, seconds: float, command: Sequence[str], margin_s: float = MARGIN_S) -> Turn:
    """
    Measure puts for `seconds` while `command`, if any, looks up leases.

    Args:
        margin_s: How long before the puts to start the command.

    Raises:
        BenchError: The writer or the command failed.
    """
    if command:
        with running(command) as reader:
            time.sleep(margin_s)
            took_ms = puts(address, seconds)
            lookups = json.loads(output(reader))["rate"]
    else:
        took_ms, lookups = puts(address, seconds), 0.0
    return Turn(
        p50_ms=statistics.median(took_ms),
        p99_ms=p99(took_ms),
        puts_per_s=len(took_ms) / seconds,
        lookups_per_s=lookups,
    )


def puts(address: str, seconds: float) -> list[float]:
    """Put keys for `seconds`, and return each put's latency in milliseconds."""
    with running([sys.executable, CLIENTS, "puts", address, f"{seconds}"]) as writer:
        return list(json.loads(output(writer))["took_ms"])


def p99(took_ms: Sequence[float]) -> float:
    """Return the 99th percentile."""
    return sorted(took_ms)[int(len(took_ms) * 0.99)]


@contextmanager
def running(command: Sequence[str]) -> Iterator[subprocess.Popen[str]]:
    """Start a command, and kill it when the block exits."""
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def output(process: subprocess.Popen[str]) -> str:
    """
    Wait for a process to exit, and return its standard output.

    Raises:
        BenchError: The exit status was not 0.
    """
    stdout, _ = process.communicate(timeout=EXIT_TIMEOUT_S)
    if process.returncode:
        raise BenchError(f"it ended with {process.returncode}")
    return stdout


def table(loads: Mapping[str, Load]) -> Table:
    """Build a table with one row per client."""
    grid = Table(title="Puts of others, while leases are looked up")
    for number, column in enumerate(("by", "look-ups/s", "puts/s", "p50 ms", "p99 ms")):
        grid.add_column(column, justify="right" if number else "left", no_wrap=True)
    for name, load in loads.items():
        rates = (load.lookups_per_s, load.puts_per_s)
        latencies = (load.p50_ms, load.p99_ms)
        grid.add_row(name, *(f"{f:,.0f}" for f in rates), *(f"{m:.1f}" for m in latencies))
    return grid


if __name__ == "__main__":
    main()
