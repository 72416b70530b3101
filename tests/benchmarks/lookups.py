"""
Benchmark: lease look-ups side by side, how many a verdict takes, and what a long history costs.

Each client has a process of its own. The clients take turns, and ratios are taken within a round,
because other load on the machine slows both sides. Rates and CPU leave out start and connection,
but for etcdctl, which starts for each look-up.

These options make it quicker: --leases 2000 --repeats 2 --days 1.
"""

from __future__ import annotations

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

said = Console(stderr=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """How much to measure."""

    leases: int
    repeats: int
    days: float


def main() -> None:
    """Measure, print what was found as it comes, and write build/bench.json."""
    chosen, out = options(), Console(width=TABLE_WIDTH)
    lookups = side_by_side(chosen)
    out.print(lookups_table(lookups))
    out.print(*(f"Not measured: {why}" for why in lookups.missing), sep="\n", markup=False)
    out.print(decided_line(decided()), markup=False, highlight=False)
    say(f"storing {chosen.days:g} days of checks, then checking with them and without")
    old = aged(chosen.days, AGED_LOCKS, chosen.repeats)
    out.print(aged_line(old), markup=False, highlight=False)
    results = {
        "machine": machine(),
        "leases": chosen.leases,
        "repeats": chosen.repeats,
        **asdict(lookups),
        "aged": asdict(old),
    }
    RESULT.parent.mkdir(exist_ok=True)
    RESULT.write_text(json.dumps(results, indent=2) + "\n", encoding="utf-8")


def options() -> Options:
    """Read the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--leases", type=int, default=20_000, help="to look up side by side")
    parser.add_argument("--repeats", type=int, default=5, help="of everything but the sampling")
    parser.add_argument("--days", type=float, default=7, help="of checks in the history")
    return Options(**vars(parser.parse_args()))


def side_by_side(options: Options) -> Lookups:
    """Let every contender look up the same leases of one etcd in turn, and all that repeatedly."""
    found, missing = contenders()
    turns: dict[str, list[Turn]] = {name: [] for name in found}
    with tempfile.TemporaryDirectory() as folder, EtcdServer(Path(folder)) as server:
        leases = granted(server, Path(folder) / "leases.txt", options.leases)
        for repeat in range(options.repeats):
            for name, look_up in found.items():
                say(f"repeat {repeat + 1} of {options.repeats}: {name}")
                turns[name].append(look_up(leases))
    rates = {name: [turn.rate for turn in taken] for name, taken in turns.items()}
    cpu_us = {name: [turn.cpu_us_per_lookup for turn in taken] for name, taken in turns.items()}
    return Lookups(
        missing=missing,
        rates=spreads(rates),
        cpu_us_per_lookup=spreads(cpu_us),
        peak_mb=spreads({name: [turn.peak_mb for turn in taken] for name, taken in turns.items()}),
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
    """Say what the figures were measured on."""
    return {
        "system": f"{platform.system()} {platform.machine()}",
        "cores": os.cpu_count(),
        "etcd": version_of(find_etcd()),
        "python": platform.python_version(),
        "grpcio": version("grpcio"),
        "protobuf": version("protobuf"),
    }


def say(what: str) -> None:
    """Tell on standard error what is going on."""
    said.print(what, markup=False, highlight=False)


if __name__ == "__main__":
    main()
