"""Runs a Go program against a real etcd, and lockdoctor's commands against both."""

import contextlib
import os
import select
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.e2e.verdict_table.cases import Case
from tests.e2e.verdict_table.launcher import Launcher, Result, start_launcher
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import NoGoError, build

CHECKS_MIN = (0, 5, 16, 65)
"""When cron runs `check`: before and after the 10m of a blocking lock and the 1h of a suspect."""
EARLIER_JOBS = 3
"""How many jobs the job-queue and cron-job programs finish."""
READY_TIMEOUT_S = 60
STAGGER_S = 0.6
"""The pause between the starts of two cases, so that their CPU peaks do not starve an etcd."""


@dataclass(frozen=True)
class Bench:
    """Resources shared by all cases."""

    workloads: Path
    launcher: Launcher
    shared_etcd: EtcdServer
    directory: Path

    def new_directory(self) -> Path:
        """Create an empty directory."""
        return Path(tempfile.mkdtemp(dir=self.directory))

    @contextlib.contextmanager
    def etcd(self, *, own: bool) -> Iterator[str]:
        """Yield the endpoint of the shared etcd, or of a new one."""
        if not own:
            yield self.shared_etcd.endpoint
            return
        server = EtcdServer(self.new_directory(), binary=self.shared_etcd.binary)
        try:
            server.start()
            yield server.endpoint
        finally:
            server.kill()
            shutil.rmtree(server.directory)

    @contextlib.contextmanager
    def program(self, program: str, endpoint: str, name: str) -> Iterator[Callable[[], None]]:
        """Start a Go program, yield the function that fast-forwards it, and kill it at the end."""
        command, pipe = [self.workloads, program, endpoint, name], subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, bufsize=0) as process:

            def wait_until_ready() -> None:
                answered, _, _ = select.select([process.stdout], [], [], READY_TIMEOUT_S)
                assert answered, f"{program} was not ready within {READY_TIMEOUT_S}s"
                assert process.stdout.readline() == b"ready\n", f"{program} exited"

            def fast_forward() -> None:
                process.stdin.write(b"\n")
                wait_until_ready()

            try:
                wait_until_ready()
                yield fast_forward
            finally:
                process.kill()


@contextlib.contextmanager
def open_bench(etcd_binary: Path, directory: Path, release: Path | None = None) -> Iterator[Bench]:
    """Build the Go programs, and start the launcher and the shared etcd."""
    try:
        workloads = build("workloads")
    except NoGoError as error:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(str(error))
    with (
        start_launcher(release) as launcher,
        EtcdServer(directory / "etcd", binary=etcd_binary) as etcd,
    ):
        yield Bench(workloads, launcher, etcd, directory)


@dataclass
class Machine:
    """A machine that runs lockdoctor, with its own config, history and clock."""

    launcher: Launcher
    endpoint: str
    home: Path
    minutes: float = 0
    """How far its clock is ahead."""

    def run(self, *args: str) -> Result:
        """Run one command."""
        ahead_s = self.minutes * 60
        return self.launcher.run(*args, endpoint=self.endpoint, home=self.home, ahead_s=ahead_s)


def scan_continuously(
    bench: Bench,
    case: Case,
    commands: dict[str, tuple[str, ...]],
    check_flags: tuple[str, ...] = (),
) -> dict[str, Result]:
    """
    Run `check` as cron would, and then the given commands side by side.

    Each of those is a first run without any history, unless the case has earlier jobs.

    Returns:
        The result of each command by its key, and that of each check by its time, such as "16m".
    """
    with bench.etcd(own=case.own_etcd) as endpoint, contextlib.ExitStack() as running:

        def new_machine() -> Machine:
            home = bench.new_directory()
            if case.config:
                config = f'[[prefix]]\nprefix = "{case.name}"\n{case.config}\n'
                (home / "lockdoctor.toml").write_text(config)
            return Machine(bench.launcher, endpoint, home)

        cron, check = new_machine(), ("check", "--prefix", case.name, *check_flags)
        if case.earlier_jobs_min:
            cron.run(*check)  # a job that began before the history sets no example
        fast_forward = running.enter_context(bench.program(case.program, endpoint, case.name))
        for _ in range(EARLIER_JOBS if case.earlier_jobs_min else 0):
            cron.run(*check)
            cron.minutes += case.earlier_jobs_min
            cron.run(*check)
            fast_forward()
            cron.minutes += 0.25

        # With an empty history, the first check would be UNKNOWN for most programs.
        cron.run("check", "--prefix", "/no-locks/", "--no-sessions")
        results, first_check_min = {}, cron.minutes
        for minutes in sorted({*CHECKS_MIN, *range(4 if case.every_minute else 0)}):
            if minutes:
                fast_forward()
            cron.minutes = first_check_min + minutes
            results[f"{minutes}m"] = cron.run(*check)

        def run_by_hand(args: tuple[str, ...]) -> Result:
            machine = new_machine()
            if case.earlier_jobs_min:
                shutil.copytree(cron.home, machine.home, dirs_exist_ok=True)
                machine.minutes = cron.minutes
            return machine.run(*args)

        with ThreadPoolExecutor(len(commands)) as pool:
            results.update(zip(commands, pool.map(run_by_hand, commands.values()), strict=True))
        return results


def observe_fix(bench: Bench, leaking: str, fixed: str) -> dict[str, Result]:
    """Find a leak, restart the service with the fix, and at once scan and check again."""
    name, results = "/my-lock/", {}
    scan, check = ("scan", "--prefix", name), ("check", "--prefix", name)
    with bench.etcd(own=True) as endpoint:
        machine = Machine(bench.launcher, endpoint, bench.new_directory())
        with bench.program(leaking, endpoint, name) as fast_forward:
            results["scan before"] = machine.run(*scan)
            fast_forward()
            machine.minutes += 16
            results["check before"] = machine.run(*check)
        with bench.program(fixed, endpoint, name) as fast_forward:
            results["scan after"] = machine.run(*scan)
            results["check after"] = machine.run(*check)
            fast_forward()
            machine.minutes += 5
            results["check later"] = machine.run(*check)
    return results
