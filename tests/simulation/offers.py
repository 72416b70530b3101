"""
Counts the leaks and the healthy locks that a scan with several findings offers for `revoke`.

Each cluster has one to three directories that mix leaks, long jobs, leaders and brief locks. The
user arrives with no history and no config. To measure another release, copy this file into it.
"""

from __future__ import annotations

import argparse
import shlex
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import NamedTuple
from unittest import mock

from msgspec.structs import replace

from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.scan.request import ScanMode
from tests.simulation.clients.layouts import Layout
from tests.simulation.clients.locking import Client, Job, Leak, Workers
from tests.simulation.play import MEMORY, PlayedCluster
from tests.simulation.shapes import POLL_S, build_request
from tests.simulation.truth import START, Truth
from tests.simulation.world import PREFIX
from tests.support.factories.processes import code_lead
from tests.support.fakes import cluster as fakes
from tests.support.scan.scenario import Scenario

SCAN_AT_S, END_S = 40.0, 110.0
TTL_S = 60
WORDS = [first + second for first in "ghjkm" for second in "npqxz"]
"""Names that form no family."""

WAITED_FOR = {"leak": 0.6, "job": 0.25, "leader": 0.6}
"""The share of the holds that have waiters. These are guesses, so try others with the flags."""


class DrawnLock(NamedTuple):
    """One lock, and the truth about it."""

    role: str
    client: Client
    line: int | None
    """The line at which `--source` finds that it can leak."""


def draw_directory(random: Random, number: int, waited_for: dict[str, float]) -> list[DrawnLock]:
    """Draw one program's locks. It may name them by ID, and acquire them through one helper."""
    roles = ["leak"] * random.choice((0, 0, 0, 1, 1, 1, 2, 3))
    roles += ["brief"] * random.choice((0, 0, 1, 3, 5))
    has_ids, has_helper = random.random() < 0.25, random.random() < 0.5
    # Locks that differ only in an ID guard the same work, which is rarely both brief and long.
    if not (has_ids and "brief" in roles) or random.random() < 0.15:
        roles += ["job"] * random.choice((0, 0, 1, 1, 2, 3))
    roles += ["leader"] * (0 if has_ids else random.choice((0, 0, 1)))
    layout = random.choice((Layout.GO, Layout.GO, Layout.PYTHON))
    is_lint_right = random.random() < (0.7 if "leak" in roles else 0.15)
    locks = []
    for index, role in enumerate(roles):
        name = str(100 + index) if has_ids else WORDS[index]
        if role == "leader" and random.random() < 0.5:
            name = "leader"
        home = PREFIX + f"{WORDS[-1 - number]}/{name}-".encode()
        client: Client = Workers(home=home, layout=layout, ttl_s=TTL_S, count=1, job_s=0.5)
        if role != "brief":
            waiters = random.choice((1, 1, 2, 3)) if random.random() < waited_for[role] else 0
            holder = {"home": home, "layout": layout, "ttl_s": TTL_S, "waiters": waiters}
            holder["from_s"] = random.uniform(0, 20)
            client = Leak(**holder) if role == "leak" else Job(job_s=END_S, **holder)
        line = None
        if is_lint_right and (has_helper or has_ids):
            line = 100 * number + 99
        elif is_lint_right and (role == "leak" or random.random() < 0.15):
            line = 100 * number + index + 1
        locks.append(DrawnLock(role, client, line))
    return locks


def scan_locks(locks: list[DrawnLock]) -> Report:
    """Start the clients, and scan them once."""
    truth = Truth()
    for lock in locks:
        lock.client.start(truth)
    truth.run(START + END_S)
    with (
        mock.patch.object(fakes, "POLL_S", POLL_S),
        tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as directory,
    ):
        person = Scenario(Path(directory), PlayedCluster(fakes.FakeClock(START), truth))
        return person.run(build_request(ScanMode.SCAN), after_s=SCAN_AT_S)


def add_leads(report: Report, locks: list[DrawnLock]) -> Report:
    """Return the report as after `--source`."""
    lines = {lock.client.lock: lock.line for lock in locks}

    def trace(lock: LockReport) -> LockReport:
        if not (lock.leak and (line := lines.get(lock.lock.name))):
            return lock
        traced = lock.leak.with_evidence(code_lead(line=line))
        verdicts = tuple(traced if other is lock.leak else other for other in lock.verdicts)
        return replace(lock, verdicts=verdicts)

    return replace(report, lock_groups=tuple(map(trace, report.all_locks)))


def list_offered(report: Report) -> Iterator[tuple[bytes, bool]]:
    """Yield each lock that a suggested `revoke` selects, and whether its label has a condition."""
    for step in (step for step in next_steps(report) if step.is_revoke):
        words = [word.encode() for word in shlex.split(step.command)]
        prefix = words[words.index(b"--prefix") + 1] if b"--prefix" in words else None
        for name in (lock.lock.name for lock in report.flagged_locks):
            if name in words or (prefix and name.startswith(prefix)):
                yield name, step.label.startswith("If ")


def count_offers(report: Report, locks: list[DrawnLock]) -> Counter[str]:
    """Count what one report offers."""
    leaks = {lock.client.lock for lock in locks if lock.role == "leak"}
    blocking = leaks & {lock.lock.name for lock in report.flagged_locks if lock.is_blocking}
    offered = dict(list_offered(report))
    healthy = offered.keys() - leaks
    return Counter(
        {
            "reports": 1,
            "reports with a leak": bool(leaks),
            "  that offer a leak": bool(leaks & offered.keys()),
            "  that offer only healthy locks": bool(leaks and healthy == offered.keys() != set()),
            "reports without a leak that offer a lock": bool(offered and not leaks),
            "leaks": len(leaks),
            "  offered": len(leaks & offered.keys()),
            "blocking leaks": len(blocking),
            "  offered ": len(blocking & offered.keys()),
            "healthy locks with a finding": len(report.flagged_locks) - len(leaks),
            "  offered  ": len(healthy),
            "  offered without a condition": sum(not offered[name] for name in healthy),
        }
    )


def main() -> None:
    """Print the counts, without and with `--source`."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clusters", type=int, default=500)
    for role, share in WAITED_FOR.items():
        parser.add_argument(f"--{role}", type=float, default=share, help="the share with waiters")
    options = parser.parse_args()
    plain, traced = Counter[str](), Counter[str]()
    for seed in range(options.clusters):
        random = Random(seed)  # noqa: S311  # no secret
        numbers = range(random.choice((1, 2, 3)))
        locks = [lock for n in numbers for lock in draw_directory(random, n, vars(options))]
        report = scan_locks(locks)
        if len(report.flagged_locks) > 1:
            plain.update(count_offers(report, locks))
            traced.update(count_offers(add_leads(report, locks), locks))
    sys.stdout.write(f"{'':42}{'scan':>6}{'--source':>10}\n")
    sys.stdout.writelines(f"{name:42}{plain[name]:6}{traced[name]:10}\n" for name in plain)


if __name__ == "__main__":
    main()
