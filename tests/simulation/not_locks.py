"""
Runs cron, and a person's scans, beside healthy keys that behave like locks, and prints the results.

They share one history, so `check` gets to know whatever the watch of a scan has seen.
"""

import argparse
import sys
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from unittest import mock

from lockdoctor.core.locks.policy import ConfigTable, Limits
from lockdoctor.core.report.report import Report
from lockdoctor.scan.request import ScanMode
from tests.simulation.clients.not_locks import BURSTS_S, END_S, NOT_LOCKS, NotALock
from tests.simulation.play import MEMORY, PlayedCluster
from tests.simulation.shapes import POLL_S, build_request
from tests.simulation.truth import START, Truth
from tests.simulation.world import PREFIX
from tests.support.fakes import cluster as fakes
from tests.support.scan.cron_jobs import CRON_S, CronJob
from tests.support.scan.scenario import Scenario

LIMITS_S = (None, 240.0)
"""Cron runs without a limit, and with a `max_hold` for the whole prefix."""


@dataclass
class Said:
    """What lockdoctor said of one service."""

    warnings: set[str] = field(default_factory=set)
    """The verdicts of all of cron's findings."""
    mails: list[str] = field(default_factory=list)
    scan_findings: set[str] = field(default_factory=set)


def observe(service: NotALock, limit_s: float | None, seed: int = 0) -> Said:
    """Check every five minutes, and scan during each burst."""
    truth, said = Truth(), Said()
    service.start(truth, Random(seed))  # noqa: S311  # no secret
    truth.run(START + END_S + CRON_S)
    clock = fakes.FakeClock(START)
    runs = [(at_s + 1, ScanMode.CHECK) for at_s in range(0, int(END_S), int(CRON_S))]
    runs += [(at_s + 15, ScanMode.SCAN) for at_s in BURSTS_S]
    with (
        mock.patch.object(fakes, "POLL_S", POLL_S),
        tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as directory,
    ):
        cron = CronJob(Path(directory), PlayedCluster(clock, truth), prefix=PREFIX)
        person = Scenario(Path(directory), cron.cluster)
        cron.scans_sessions = True
        if limit_s:
            cron.tables[PREFIX] = ConfigTable(PREFIX, Limits(max_hold_s=limit_s))
        # The guide's install starts the history. With an empty one, the first check is UNKNOWN.
        person.run(build_request(ScanMode.LIST))
        for at_s, mode in sorted(runs):
            clock.advance(START + at_s - clock.now())
            if mode is ScanMode.SCAN:
                said.scan_findings |= _list_verdicts(person.run(build_request(mode)))
                continue
            check = cron.check()
            said.warnings |= _list_verdicts(check.report)
            if mail := cron.mail(check):
                said.mails.append(mail)
    return said


def _list_verdicts(report: Report) -> set[str]:
    return {finding.verdict.kind.value for finding in report.located_findings}


def main() -> None:
    """Print one line for each service and limit."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0)
    seed = parser.parse_args().seed
    for name, service in NOT_LOCKS.items():
        for limit_s in LIMITS_S:
            said = observe(service, limit_s, seed)
            sys.stdout.write(
                f"{name}; limit {limit_s}; cron {sorted(said.warnings)}; {len(said.mails)} mails;"
                f" scan {sorted(said.scan_findings)}\n"
            )


if __name__ == "__main__":
    main()
