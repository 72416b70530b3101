"""A host on which the user, cron and scripts run commands, each of which is then judged."""

import shlex
import shutil
import tempfile
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.golden.record.machine import machine
from tests.simulation.obedient.cluster import MONITOR, PASSWORD, LiveCluster, route
from tests.simulation.obedient.crontab import (
    CronLine,
    edit_crontab,
    list_configured_prefixes,
    list_prefixes,
    read_config_text,
)
from tests.simulation.obedient.properties import (
    CRON_S,
    Referee,
    Violation,
    judge_status,
    judge_steps,
)
from tests.simulation.obedient.scripts import Script
from tests.simulation.obedient.terminal import Output, run_command
from tests.simulation.obedient.user import InitAnswers, RevokeAnswers
from tests.simulation.play import MEMORY, difference
from tests.simulation.truth import START
from tests.support.fakes import cluster as fakes

RERUN_S = 10.0
PROGRAMS = {"lockdoctor": "/opt/bin/lockdoctor"}
"""What is in PATH. Printed steps begin with the program's name only if it is there."""


@dataclass
class Site:
    """A cluster, and how the user reaches and monitors it."""

    cluster: LiveCluster
    addresses: tuple[str, ...]
    referee: Referee
    flags: list[str] = field(default_factory=list)
    """What the user adds to a command to reach the first address."""
    crontab: list[CronLine] = field(default_factory=list)
    script: Script | None = None
    mail: Output | None = None
    """The latest mail that the user has not acted on."""


class Shift:
    """Runs commands on one clock, and keeps their output and the promises that they broke."""

    def __init__(self) -> None:
        self.transcript: list[str] = []
        self.violations: list[tuple[Violation, str]] = []
        self.exercised: Counter[str] = Counter()
        """How often each property had something to decide."""
        self.clock = fakes.FakeClock()
        self.sites: list[Site] = []
        self._cron_at = START + CRON_S

    @contextmanager
    def open_host(self) -> Iterator[None]:
        """Provide an empty host, whose connections lead to the sites."""
        with (
            tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as home,
            machine(Path(home), self.clock, self.sites[0].cluster),
            pytest.MonkeyPatch.context() as patch,
        ):
            route(patch, {at: site.cluster for site in self.sites for at in site.addresses})
            patch.setattr(fakes, "POLL_S", 0.5)
            patch.setattr(shutil, "which", lambda name, **_: PROGRAMS.get(name))
            patch.setattr("lockdoctor.scan.prepare.read_password", lambda _: PASSWORD)
            patch.setenv("XDG_STATE_HOME", home)
            patch.delenv("LOCKDOCTOR_HISTORY")
            patch.setenv("no_proxy", "*")  # so that `machine` refuses each read of /metrics
            Path("cron").mkdir()
            yield
        for site in self.sites:
            mismatch = difference(site.cluster.truth, site.cluster)
            assert mismatch is None, mismatch

    def enter(self, site: Site, words: list[str], *, is_own: bool = False) -> Output:
        """
        Run a command on the user's terminal, and answer its questions.

        Args:
            is_own: Whether the user chose the arguments, instead of pasting a printed step.
        """
        if words[0] == "init":
            return self._run_init(site, words, is_own=is_own)
        began_at = self.clock.now()
        output = run_command(words, RevokeAnswers(site.cluster, words))
        self._record("$", output, began_at)
        return output

    def wait(self, seconds: float) -> None:
        """Let time pass, and run the cron lines and scripts when they are due."""
        until = self.clock.now() + seconds
        while self._cron_at <= until:
            self._advance_to(self._cron_at)
            self._cron_at += CRON_S
            for site in self.sites:
                for line in site.crontab:
                    self._run_check(site, line)
                self.run_script(site)
        self._advance_to(until)

    def run_script(self, site: Site) -> None:
        """Run the site's `revoke --yes`, if it has one. If that frees a lock, run it once more."""
        if site.script and site.script.words[0] == "revoke":
            writes = self.exercised["writes"]
            self._run_unattended("script:", site, site.script.words)
            if self.exercised["writes"] > writes:
                self._advance_to(self.clock.now() + RERUN_S)
                self._run_unattended("script:", site, site.script.words)

    def report(self, violations: Iterable[tuple[Violation, str]]) -> None:
        """Attribute violations to the last command."""
        command = self.transcript[-1].partition("\n")[0]
        for violation, subject in violations:
            self.violations.append((violation, f"{subject}, at {command}"))
            self.transcript[-1] += f"!!! {violation.value}: {subject}\n"

    def _run_init(self, site: Site, words: list[str], *, is_own: bool) -> Output:
        """Run `init`, from a script if it has --write. Save the passwords and edit the crontab."""
        scanned, configured = self._probe_bare_scan(site), list_configured_prefixes()
        began_at, config = self.clock.now(), read_config_text()
        answers = InitAnswers(site.cluster, words)
        output = run_command(words, None if "--write" in words else answers)
        self._record("$", output, began_at)
        for path in output.password_files:
            path.write_text(PASSWORD, encoding="utf-8")
        edit_crontab(site.crontab, output, site.cluster.services)

        # A warning is no excuse if `init` went on to offer a remedy that does not work.
        has_remedy = output.cron_line or list_configured_prefixes() != configured
        is_warned = output.warns_of_unchecked_lock and not has_remedy
        site.referee.limits |= answers.limits
        self.exercised["limits"] += len(answers.limits)
        if not is_warned:
            self.report(site.referee.judge_limits(output, site.crontab))
        self.report(site.referee.judge_grants(output))
        # A new file begins with the prefix that the user asks for, as in `init /my-lock/`.
        is_asked = not config and (is_own or _names_directory(site, words))
        if read_config_text() != config and not is_asked:
            self.exercised["bare scans after a change"] += 1
            lost = scanned - self._probe_bare_scan(site)
            self.report((Violation.NARROWED, lock) for lock in sorted(lost))
        return output

    def _probe_bare_scan(self, site: Site) -> set[str]:
        """Return the locks that a bare `scan` reads. It leaves nothing for `init` to learn from."""
        site.cluster.read_prefixes.clear()
        run_command(["scan", "--window", "0", "--no-history", *site.flags])
        prefixes = tuple(site.cluster.read_prefixes)
        return {service.lock for service in site.cluster.services if service.is_under(prefixes)}

    def _run_check(self, site: Site, line: CronLine) -> None:
        began_at = self.clock.now()
        output = self._run_unattended("cron:", site, line.words)
        self.report(site.referee.judge_check(line, output, began_at))
        if site.cluster.readable is not None:
            self.exercised["checks with a role"] += 1
            if site.cluster.user != MONITOR:
                self.report([(Violation.RIGHTS, f"it logs in as {site.cluster.user}")])
        if output.text:
            site.mail = output

    def _run_unattended(self, who: str, site: Site, words: list[str]) -> Output:
        began_at = self.clock.now()
        with pytest.MonkeyPatch.context() as patch:
            patch.chdir("cron")  # where it does not find the user's config file
            output = run_command(words)
        freed = len(site.cluster.ended)
        self._record(who, output, began_at)
        if site.script and words == site.script.words:
            self.report(site.script.judge_run(began_at, freed))
        return output

    def _advance_to(self, moment: float) -> None:
        self.clock.advance(max(0.0, moment - self.clock.now()))
        for site in self.sites:
            site.cluster.truth.run(self.clock.now())

    def _record(self, who: str, output: Output, began_at: float) -> None:
        self._advance_to(self.clock.now())
        stuck = [
            [service.word for service in site.cluster.services if service.is_stuck]
            for site in self.sites
        ]
        self.transcript.append(
            f"[{began_at - START:.0f}s] {who} lockdoctor {shlex.join(output.words)}\n"
            f"{output.text}--- exit status {output.status}; stuck now: {stuck}\n"
        )
        self.report(judge_status(output))
        self.report(judge_steps(output))
        for site in self.sites:  # a step that lost its --endpoints writes to another cluster
            self.report(site.referee.judge_writes())


def _names_directory(site: Site, words: list[str]) -> bool:
    """Return whether a command names a prefix that is wider than a lock."""
    directories = tuple(prefix for prefix in list_prefixes(words) if prefix.endswith("/"))
    return any(service.lock.startswith(directories) for service in site.cluster.services)
