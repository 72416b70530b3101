"""
Benchmark lease lookup rates by client, lookups per verdict, and the cost of a long history.

Each client runs in its own process. Clients alternate and ratios are computed within a round, so
other load on the machine affects both sides. Rates and CPU exclude startup and connecting, except
for etcdctl, which starts once per lookup.

For a quicker run, use --leases 2000 --repeats 2 --days 1.
"""

import argparse
import json
import os
import platform
import tempfile
from dataclasses import asdict, dataclass
from importlib.metadata import version
from pathlib import Path

from rich.console import Console

from lockdoctor.etcd.local_server import find_etcd
from tests.benchmarks.aged import aged
from tests.benchmarks.contenders import OURS, Leases, Turn, contenders
from tests.benchmarks.figures import ratios, spreads
from tests.benchmarks.results import Lookups
from tests.benchmarks.scans import decided
from tests.benchmarks.tables import aged_line, decided_line, lookups_table
from tests.benchmarks.writes import grant_leases
from tests.integration.etcd_matrix import version_of
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT

RESULT = ROOT / "build" / "bench.json"

TABLE_WIDTH = 130

AGED_LOCKS = 1_000

stderr_console = Console(stderr=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """How much to measure."""

    leases: int
    repeats: int
    days: float


def main() -> None:
    """Run the benchmarks, print each result, and write build/bench.json."""
    args, out = options(), Console(width=TABLE_WIDTH)
    lookups = side_by_side(args)
    out.print(lookups_table(lookups))
    out.print(*(f"Not measured: {why}" for why in lookups.missing), sep="\n", markup=False)
    out.print(decided_line(decided()), markup=False, highlight=False)
    say(f"storing {args.days:g} days of checks, then checking with them and without")
    history_cost = aged(args.days, AGED_LOCKS, args.repeats)
    out.print(aged_line(history_cost), markup=False, highlight=False)
    results = {
        "machine": machine(),
        "leases": args.leases,
        "repeats": args.repeats,
        **asdict(lookups),
        "aged": asdict(history_cost),
    }
    RESULT.parent.mkdir(exist_ok=True)
    RESULT.write_text(json.dumps(results, indent=2) + "\n", encoding="utf-8")


def options() -> Options:
    """Parse the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--leases", type=int, default=20_000, help="to look up side by side")
    parser.add_argument("--repeats", type=int, default=5, help="of everything but the sampling")
    parser.add_argument("--days", type=float, default=7, help="of checks in the history")
    return Options(**vars(parser.parse_args()))


def side_by_side(options: Options) -> Lookups:
    """Have each client look up the same leases on one etcd, once per repeat."""
    clients, missing = contenders()
    turns: dict[str, list[Turn]] = {name: [] for name in clients}
    with tempfile.TemporaryDirectory() as directory, EtcdServer(Path(directory)) as server:
        leases = granted(server, Path(directory) / "leases.txt", options.leases)
        for repeat in range(options.repeats):
            for name, look_up in clients.items():
                say(f"repeat {repeat + 1} of {options.repeats}: {name}")
                turns[name].append(look_up(leases))
    rates = {name: [turn.rate for turn in results] for name, results in turns.items()}
    cpu_us = {name: [turn.cpu_us_per_lookup for turn in results] for name, results in turns.items()}
    return Lookups(
        missing=missing,
        rates=spreads(rates),
        cpu_us_per_lookup=spreads(cpu_us),
        peak_mb=spreads(
            {name: [turn.peak_mb for turn in results] for name, results in turns.items()}
        ),
        ratios=ratios(rates, OURS),
        cpu_ratios=ratios(cpu_us, OURS),
    )


def granted(server: EtcdServer, path: Path, count: int) -> Leases:
    """Grant leases, and list them in a file."""
    say(f"granting {count} leases")
    ids = grant_leases(server.address, count)
    path.write_text("\n".join(map(str, ids)), encoding="ascii")
    return Leases(address=server.address, ids=ids, path=path)


def machine() -> dict[str, str | int | None]:
    """Describe the machine and software versions used for the measurements."""
    return {
        "system": f"{platform.system()} {platform.machine()}",
        "cores": os.cpu_count(),
        "etcd": version_of(find_etcd()),
        "python": platform.python_version(),
        "grpcio": version("grpcio"),
        "protobuf": version("protobuf"),
    }


def say(message: str) -> None:
    """Print a progress message to standard error."""
    stderr_console.print(message, markup=False, highlight=False)


if __name__ == "__main__":
    main()
