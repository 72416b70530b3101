"""Measure full lockdoctor runs, from process start to exit."""

import json
import sys
import tempfile
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from lockdoctor.commands.demo.clients import LockClient, Mutex
from tests.benchmarks.usage import Usage, measured
from tests.support.etcd.servers import EtcdServer

LOCKDOCTOR = str(Path(sys.executable).with_name("lockdoctor"))
PREFIX = b"/bench/"

EXAMINED = (0, 1, 2, 3)
"""Accepted exit statuses. A single sample classifies no lock, which exits with 3."""

TIMEOUT = "10m"

KEPT = 200
KEPT_TTL_S = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Decided:
    """The number of lookups needed to classify locks that are kept alive."""

    verdicts: dict[str, int]
    """Locks by verdict."""
    lookups: int
    lookups_per_verdict: float
    """Lookups per classified lock. Undetermined locks do not count."""
    seconds: float


def decided() -> dict[str, Decided]:
    """
    Classify locks whose leases are renewed every third of their TTL.

    Returns:
        Results of a scan without history, and of a check with one prior run.
    """
    with (
        tempfile.TemporaryDirectory() as directory,
        EtcdServer(Path(directory)) as server,
        closing(LockClient(server.address)) as client,
    ):
        for number in range(KEPT):
            Mutex(client.open_session(KEPT_TTL_S), b"%s%d" % (PREFIX, number)).enqueue()
        check = ["check", "--max-hold", "1s", "--format", "json"]
        check += ["--history", str(Path(directory) / "history")]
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


def _run(server: EtcdServer, args: Sequence[str]) -> Usage:
    target_flags = ["--endpoints", server.endpoint, "--prefix", PREFIX.decode()]
    return measured([LOCKDOCTOR, *args, *target_flags], statuses=EXAMINED)
