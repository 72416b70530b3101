"""Runs the table's programs as users have them: together, from cron, and with a config."""

import contextlib
import re
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import NamedTuple

from tests.e2e.verdict_table.cases import CASES
from tests.e2e.verdict_table.harness import CHECKS_MIN, STAGGER_S, Bench, Machine
from tests.e2e.verdict_table.launcher import Result
from tests.e2e.verdict_table.printed import parse_in_shell, paste_commands
from tests.support.paths import ROOT

ROOT_PREFIX = "/app/"
FLAG_LIMIT = "10m"
MAX_ROWS_AT_ONCE = 7
"""More would starve the etcd servers of a machine with two cores."""


PROGRAMS = {
    row: case.program for row, case in CASES.items() if not (case.config or case.earlier_jobs_min)
}
"""The rows that need neither a config nor earlier jobs. They cover almost every program."""

_TRUTHS = {
    "election": 'kind = "election"',
    "undeclared-leader": 'kind = "election"',
    "first-long-job": 'max_hold = "6h"',
    "registrations": 'kind = "registration"',
    "duplicate-registration": 'kind = "registration"',
}
"""What each program's author would declare. All other programs are meant to hold briefly."""


def name_of(row: str) -> str:
    """Return the name that a row's program uses here, which no other program shares."""
    return f"{ROOT_PREFIX}{row}/{CASES[row].name.lstrip('/')}"


def row_of(lock: str) -> str:
    """Return the row whose program uses a lock."""
    return lock.removeprefix(ROOT_PREFIX).partition("/")[0]


def _build_truthful_config() -> str:
    # The star also covers the programs that append an ID to the name.
    tables = (
        (f'pattern = "{name_of(row)}*"', _TRUTHS.get(row, 'max_hold = "10m"')) for row in PROGRAMS
    )
    return "".join(f"[[lock]]\n{pattern}\n{truth}\n" for pattern, truth in tables)


def _new_machine(bench: Bench, endpoint: str, *, is_configured: bool = False) -> Machine:
    home = bench.new_directory()
    if is_configured:
        (home / "lockdoctor.toml").write_text(_build_truthful_config())
    return Machine(bench.launcher, endpoint, home)


def _scan(machine: Machine, row: str) -> Result:
    return machine.run("scan", name_of(row), *CASES[row].scan_flags)


def read_cron_line(endpoint: str) -> tuple[str, ...]:
    """Return the arguments of the README's cron line, for this cluster and all programs."""
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    (line,) = re.findall(r"^\*/5 \* \* \* \* \S*(lockdoctor .*)$", readme, re.MULTILINE)
    # These flags stand in for the file that `init` writes, so that each entry can have its own.
    scope = f"{ROOT_PREFIX} --endpoints {endpoint}"
    return parse_in_shell(line.replace("--config /srv/lockdoctor.toml", scope))


def run_in_turns[T](observe: Callable[[str], T]) -> dict[str, Future[T]]:
    """Observe every row, a few at a time, and return the finished future of each."""
    futures = {}
    with ThreadPoolExecutor(MAX_ROWS_AT_ONCE) as pool:
        for row in PROGRAMS:
            futures[row] = pool.submit(observe, row)
            time.sleep(STAGGER_S)
    return futures


class Alone(NamedTuple):
    """What lockdoctor says about a program that has an etcd to itself."""

    scan: Result
    configured_scan: Result
    pasted: list[Result]
    """The results of the commands that those scans print."""


def observe_alone(bench: Bench, row: str) -> Alone:
    """Scan one program without and with the truthful config, and paste what the scans print."""
    name = name_of(row)
    with bench.etcd(own=True) as endpoint, bench.program(PROGRAMS[row], endpoint, name) as forward:
        forward()

        machines = [_new_machine(bench, endpoint, is_configured=value) for value in (False, True)]
        with ThreadPoolExecutor(len(machines)) as pool:
            scan, configured_scan = pool.map(lambda machine: _scan(machine, row), machines)
        pasted = list(paste_commands(machines[0], scan))
        more = list(paste_commands(machines[1], configured_scan, skips=pasted))
    return Alone(scan, configured_scan, pasted + more)


class Cron(NamedTuple):
    """What one crontab entry saw, by the minute of the check."""

    mails: dict[int, Result]
    documents: dict[int, Result]
    """The same check as JSON, a moment later."""
    plan: Result
    """After the last check, the plan of a careless `revoke --yes`, as JSON."""
    pasted: list[Result]


class Together(NamedTuple):
    """What lockdoctor says about the programs on one etcd."""

    scans: dict[str, Result]
    crons: dict[str, Cron]
    """The README's line alone ("plain"), with --max-hold ("flag"), and with the config too."""


def observe_together(bench: Bench) -> Together:
    """Start every program on one etcd, scan each one's prefix, and check them all from cron."""
    with contextlib.ExitStack() as stack:
        endpoint = stack.enter_context(bench.etcd(own=True))
        pool = stack.enter_context(ThreadPoolExecutor(len(PROGRAMS)))
        forwards = [
            stack.enter_context(bench.program(program, endpoint, name_of(row)))
            for row, program in PROGRAMS.items()
        ]

        def fast_forward() -> None:
            list(pool.map(lambda forward: forward(), forwards))

        fast_forward()
        scans = run_in_turns(lambda row: _scan(_new_machine(bench, endpoint), row))
        results = {row: scan.result() for row, scan in scans.items()}

        line, limit = read_cron_line(endpoint), ("--max-hold", FLAG_LIMIT)
        entries = {
            "plain": (_new_machine(bench, endpoint), line),
            "flag": (_new_machine(bench, endpoint), (*line, *limit)),
            "config": (_new_machine(bench, endpoint, is_configured=True), (*line, *limit)),
        }
        mails, documents = ({name: {} for name in entries} for _ in range(2))
        for minutes in sorted({*CHECKS_MIN, *range(4)}):
            fast_forward()
            for name, (machine, args) in entries.items():
                machine.minutes = minutes
                mails[name][minutes] = machine.run(*args)
                if minutes in CHECKS_MIN:
                    as_json = (*(word for word in args if word != "--changes"), "-o", "json")
                    documents[name][minutes] = machine.run(*as_json)

        def finish(name: str) -> Cron:
            machine, _ = entries[name]
            careless = ("--prefix", ROOT_PREFIX, "--max-hold", "1s", "--max", "1000", "--yes")
            plan = machine.run("revoke", *careless, "--dry-run", "-o", "json")
            pasted = list(paste_commands(machine, *mails[name].values()))
            return Cron(mails[name], documents[name], plan, pasted)

        return Together(results, dict(zip(entries, pool.map(finish, entries), strict=True)))
