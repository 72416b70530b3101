"""Whole runs of lockdoctor, from the start of the process to its end."""

from __future__ import annotations

import json
import sys
import tempfile
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from lockdoctor.demo.clients import LockClient, Mutex
from tests.benchmarks.usage import Usage, measured
from tests.support.etcd.servers import EtcdServer

LOCKDOCTOR = str(Path(sys.executable).with_name("lockdoctor"))
PREFIX = b"/bench/"

EXAMINED = (0, 1, 2, 3)
"""One look judges no lock, which is 3. What was read is compared besides."""

TIMEOUT = "10m"

KEPT = 200
KEPT_TTL_S = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Decided:
    """How many look-ups it took to judge locks that are renewed."""

    verdicts: dict[str, int]
    """Locks by verdict."""
    lookups: int
    lookups_per_verdict: float
    """Undetermined is none."""
    seconds: float


def decided() -> dict[str, Decided]:
    """
    Judge locks that are kept alive, each a third of its TTL.

    Returns:
        How a scan without a history does, and a check that finds an earlier one in it.
    """
    with (
        tempfile.TemporaryDirectory() as folder,
        EtcdServer(Path(folder)) as server,
        closing(LockClient(server.address)) as client,
    ):
        for number in range(KEPT):
            Mutex(client.open_session(KEPT_TTL_S), b"%s%d" % (PREFIX, number)).enqueue()
        check = ["check", "--max-hold", "1s", "--format", "json"]
        check += ["--history", str(Path(folder) / "history")]
        _run(server, check)
        without = _decided(_scan(server, "--format", "json"))  # takes longer than the TTL
        return {"without_history": without, "with_history": _decided(_run(server, check))}


def _decided(usage: Usage) -> Decided:
    report = json.loads(usage.output)
    verdicts = Counter(lock["verdict"] for lock in report["locks"])
    lookups = report["run"]["lookups"]
    return Decided(
        verdicts=dict(verdicts),
        lookups=lookups,
        lookups_per_verdict=lookups / (KEPT - verdicts["undetermined"]),
        seconds=usage.seconds,
    )


def _scan(server: EtcdServer, *flags: str) -> Usage:
    return _run(server, ["scan", "--no-history", "--timeout", TIMEOUT, *flags])


def _run(server: EtcdServer, words: Sequence[str]) -> Usage:
    where = ["--endpoints", server.endpoint, "--prefix", PREFIX.decode()]
    return measured([LOCKDOCTOR, *words, *where], statuses=EXAMINED)
