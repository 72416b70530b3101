"""
Compare `check --changes` with the previous release, beside short-lived keys of unknown kind.

    python -m tests.benchmarks.short_lived [KEYS [CHECKS]]

All keys are replaced before each check. Exits with 1 if CPU or history exceeds MAX_RATIO.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
from pathlib import Path
from statistics import median

from tests.benchmarks.usage import measured
from tests.benchmarks.writes import CONCURRENCY, LOCK_TTL_S
from tests.support.etcd.connections import writing
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT
from tests.support.releases import PREVIOUS, unpack_release

MAX_RATIO = 1.1

_RUN = """
import runpy, sys
sys.path[0] = sys.argv.pop(1)
runpy.run_module("lockdoctor", run_name="__main__")
"""


async def _replace_keys(address: str, leases: list[int], turn: int) -> None:
    async with writing(address) as writer:

        async def work(first: int) -> None:
            for number in range(first, len(leases), CONCURRENCY):
                if leases[number]:
                    await writer.revoke(leases[number])
                leases[number] = await writer.grant(LOCK_TTL_S)
                await writer.put(b"/app/seen/%d-%d" % (turn, number), b"1", leases[number])

        await asyncio.gather(*map(work, range(CONCURRENCY)))


def main(keys: int = 20_000, checks: int = 6) -> int:
    """Print the median CPU time of a check and the size of the history, for both versions."""
    with tempfile.TemporaryDirectory() as name, EtcdServer(Path(name)) as server:
        sources = {"old": unpack_release(PREVIOUS, Path(name, "source")), "new": ROOT}
        cpu_s: dict[str, list[float]] = {version: [] for version in sources}
        leases = [0] * keys
        for turn in range(checks + 1):
            asyncio.run(_replace_keys(server.address, leases, turn))
            # Whichever runs first competes with etcd, which is still busy with those writes.
            for version, source in sorted(sources.items(), reverse=bool(turn % 2)):
                command = [sys.executable, "-c", _RUN, str(source), "check", "/app/", "--changes"]
                command += ["--endpoints", server.endpoint, "--timeout", "5m"]
                usage = measured([*command, "--history", str(Path(name, version))])
                if turn:  # the first check compiles the source and creates the history
                    cpu_s[version].append(usage.cpu_s)
        figures = {
            "CPU (s)": [median(cpu_s[version]) for version in sources],
            "history (MB)": [Path(name, version).stat().st_size / 1e6 for version in sources],
        }
    for label, (old, new) in figures.items():
        sys.stdout.write(f"{label}: {new:.2f}; {PREVIOUS}: {old:.2f}; ratio {new / old:.2f}\n")
    return int(any(new > MAX_RATIO * old for old, new in figures.values()))


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
