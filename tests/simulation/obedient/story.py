"""One seeded shift of a user who does what lockdoctor prints, while services leak and crash."""

from __future__ import annotations

import math
import shlex
import tempfile
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random

import pytest

from lockdoctor.commands.init import cron_line
from tests.golden.record.machine import machine
from tests.simulation.obedient.cluster import LiveCluster, route
from tests.simulation.obedient.properties import (
    CRON_S,
    UNRECOGNIZED,
    Referee,
    Violation,
    judge_status,
    judge_steps,
)
from tests.simulation.obedient.services import PREFIX, QUEUE, Service, list_services, open_session
from tests.simulation.obedient.terminal import Output, find_named, run_command
from tests.simulation.obedient.user import InitAnswers, RevokeAnswers
from tests.simulation.play import MEMORY, difference
from tests.simulation.truth import START, Purpose, Truth
from tests.support.fakes import cluster as fakes

SHIFT_S = 6000.0
"""Long enough for a leak without waiters to become due."""

PRODUCTION = ("127.0.0.1:2379", "127.0.0.2:2379")
"""The default address, and another one of the same cluster."""
STAGING = ("127.0.0.3:2379",)

SHARDS = 64
SHARDS_CONFIG = f'[[lock]]\npattern = "{PREFIX}shards/*"\nkind = "election"\n'

QUEUE_LIMIT_S = 600
QUEUE_CONFIG = f'[[lock]]\npattern = "{QUEUE}/*"\nkind = "lock"\nmax_hold = "{QUEUE_LIMIT_S}s"\n'


@dataclass
class Site:
    """A cluster, and how the user reaches and monitors it."""

    cluster: LiveCluster
    addresses: tuple[str, ...]
    referee: Referee
    cron_line: list[str]
    mail: Output | None = None
    """The latest mail that the user has not acted on."""


class Story:
    """The state machine. Its state is the last output; the seed chooses among what that offers."""

    def __init__(self, seed: int) -> None:
        self.transcript: list[str] = []
        self.violations: list[tuple[Violation, str]] = []
        self.exercised: Counter[str] = Counter()
        """How often each property had something to decide."""
        self._seed, self._random = seed, Random(seed)  # noqa: S311  # no secret
        self._clock = fakes.FakeClock()
        self._cron_at = START + CRON_S
        self._has_staging = seed % 3 == 0
        self._is_hand_made = seed % 6 == 2
        """There is a hand-made queue with a limit, and the user begins with a bare `scan`."""
        self._sites = [self._draw_site(PRODUCTION)]
        if self._has_staging:
            self._sites.append(self._draw_site(STAGING))
            self._sites[1].cluster.cluster_id += seed % 2  # etcds with default flags share an ID

    def play(self) -> None:
        """Play the shift on a host of its own."""
        with (
            tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as home,
            machine(Path(home), self._clock, self._sites[0].cluster),
            pytest.MonkeyPatch.context() as patch,
        ):
            route(patch, {at: site.cluster for site in self._sites for at in site.addresses})
            patch.setattr(fakes, "POLL_S", 0.5)
            patch.setattr(cron_line, "find_program", lambda: ["/opt/bin/lockdoctor"])
            patch.setenv("XDG_STATE_HOME", home)
            patch.delenv("LOCKDOCTOR_HISTORY")
            patch.setenv("no_proxy", "*")  # so that `machine` refuses each read of /metrics
            Path("cron").mkdir()
            if self._seed % 4 == 1:
                self._declare_shards(self._sites[0])
            self._wait(60.0)
            if self._is_hand_made:
                self._begin_with_hand_made_locks(self._sites[0])
            else:
                for site in self._sites:
                    self._follow(site, ["scan", PREFIX, *self._connect_to(site.addresses[0])])
            while self._clock.now() < START + SHIFT_S:
                self._take_turn(self._random.choice(self._sites))
        for site in self._sites:
            mismatch = difference(site.cluster.truth, site.cluster)
            assert mismatch is None, mismatch

    def _draw_site(self, addresses: tuple[str, ...]) -> Site:
        # Lease IDs contain the start time, so two clusters must not have the same.
        truth = Truth(START - self._random.uniform(10.0, 900.0))
        services = list_services(truth, is_staging=addresses == STAGING)
        blocking, others = services[:3], services[-2:] if self._is_hand_made else services[3:]
        services = self._random.sample(blocking, 2) + self._random.sample(others, 2)
        cluster = LiveCluster(self._clock, truth, services)
        truth.run(START)
        for service in services:
            truth.after(self._random.uniform(0.0, 9.0), service.start)
        worker = f"{PREFIX}cron/workers/192.0.2.7".encode()
        truth.put(worker, b"", open_session(truth), Purpose.REGISTRATION)
        if self._random.random() < 0.5 or self._is_hand_made:
            life = truth.put(UNRECOGNIZED.encode(), b"w1", open_session(truth), Purpose.LOCK)
            life.forgotten_at = truth.now
        line = ["check", PREFIX, *self._connect_to(addresses[0]), "--changes"]
        return Site(cluster, addresses, Referee(cluster, self.exercised), line)

    def _connect_to(self, address: str) -> list[str]:
        """Return the flags for an address. A user with two clusters always says which."""
        is_implied = address == PRODUCTION[0] and not self._has_staging
        return [] if is_implied else ["--endpoints", address]

    def _declare_shards(self, site: Site) -> None:
        """Add many leaders, which must not use up the reads that find a leak's waiters."""
        for number in range(SHARDS):
            Service(site.cluster.truth, f"{PREFIX}shards/{number}", math.inf, replicas=1).start()
        _write_config(site, SHARDS_CONFIG)

    def _begin_with_hand_made_locks(self, site: Site) -> None:
        """Give the queue a limit. Then scan everything, and free the lock that the scan skips."""
        _write_config(site, QUEUE_CONFIG)
        site.referee.limits[QUEUE] = QUEUE_LIMIT_S
        self._type(site, ["scan"])
        shown = self._type(site, ["show", UNRECOGNIZED, "--kind", "lock"])
        self._follow(site, next(step for step in shown.steps if step[0] == "revoke"))

    def _take_turn(self, site: Site) -> None:
        """Let some locks leak while the user is away. Then act on the mail, and look around."""
        for service in site.cluster.services:
            service.leaks_next |= not service.is_leader and self._random.random() < 0.6
        self._wait(self._random.choice((200.0, 1300.0, 1300.0)))
        mail, site.mail = site.mail, None
        # The mail's steps usually end a leak, so once in a story the user looks around first.
        if (
            any(site.referee.list_due(self._clock.now()))
            and not self.exercised["revokes during a leak"]
        ):
            for command in ("scan", "revoke"):
                self._type(site, [command, *self._connect_to(site.addresses[0])])
        if mail and mail.steps:
            self._follow(site, self._random.choice(mail.steps))
        # With true limits, deleting the keys of confirmed leaks is safe without a prompt.
        unattended = ["revoke", "--prefix", PREFIX, "--yes", "--how", "release"]
        for habit in self._random.choices((["scan"], ["revoke"], unattended), (3, 2, 1), k=3):
            address = self._random.choice((site.addresses[0], *site.addresses))
            self._follow(site, [*habit, *self._connect_to(address)])

    def _follow(self, site: Site, words: list[str]) -> None:
        """Run a command, then one that it printed, and so on."""
        for _ in range(self._random.randint(2, 4)):
            self._disturb(site, words)
            steps = self._type(site, words).steps
            if not steps:
                return
            words = self._random.choice(steps)
            self.exercised["printed steps"] += 1

    def _disturb(self, site: Site, words: list[str]) -> None:
        """Maybe stop a holder before or during a command, above all one that it is to revoke."""
        named = find_named(shlex.join(words), site.cluster.services)
        pause_s = self._random.uniform(20.0, 45.0)
        if self._random.random() < (0.5 if named and words[0] == "revoke" else 0.1):
            service = self._random.choice(named or site.cluster.services)
            stop = partial(service.stop_holder, is_graceful=self._random.random() < 0.25)
            service.leaks_next = not service.is_leader and self._random.random() < 0.25
            service.truth.after(self._random.choice((0.1, 0.1, pause_s + 5.0)), stop)
        self._wait(pause_s)

    def _type(self, site: Site, words: list[str]) -> Output:
        began_at = self._clock.now()
        answers = (InitAnswers if words[0] == "init" else RevokeAnswers)(site.cluster)
        # Counted first, since a `revoke` that does its job leaves no leak to count.
        if _is_overview(words) and any(site.referee.list_due(began_at)):
            self.exercised[f"{words[0]}s during a leak"] += 1
        output = run_command(words, answers)
        self._record("$", output, began_at)
        if isinstance(answers, InitAnswers):
            self.exercised["limits"] += len(answers.limits)
            site.referee.limits |= answers.limits
            site.cron_line = output.update_cron_line(site.cron_line)
        elif _is_overview(words):
            self._report(site.referee.judge_overview(output, began_at))
        return output

    def _wait(self, seconds: float) -> None:
        """Let time pass, and run the cron lines when they are due."""
        until = self._clock.now() + seconds
        while self._cron_at <= until:
            self._advance_to(self._cron_at)
            self._cron_at += CRON_S
            for site in self._sites:
                self._run_cron(site)
        self._advance_to(until)

    def _run_cron(self, site: Site) -> None:
        began_at = self._clock.now()
        with pytest.MonkeyPatch.context() as patch:
            patch.chdir("cron")  # where it does not find the user's config file
            output = run_command(site.cron_line)
        self._record("cron:", output, began_at)
        self._report(site.referee.judge_check(output, began_at))
        if output.text:
            site.mail = output

    def _advance_to(self, moment: float) -> None:
        self._clock.advance(max(0.0, moment - self._clock.now()))
        for site in self._sites:
            site.cluster.truth.run(self._clock.now())

    def _record(self, who: str, output: Output, began_at: float) -> None:
        self._advance_to(self._clock.now())
        stuck = [
            [service.word for service in site.cluster.services if service.is_stuck]
            for site in self._sites
        ]
        self.transcript.append(
            f"[{began_at - START:.0f}s] {who} lockdoctor {shlex.join(output.words)}\n"
            f"{output.text}--- exit status {output.status}; stuck now: {stuck}\n"
        )
        self._report(judge_status(output))
        self._report(judge_steps(output))
        for site in self._sites:  # a step that lost its --endpoints writes to another cluster
            self._report(site.referee.judge_writes())

    def _report(self, violations: Iterable[tuple[Violation, str]]) -> None:
        command = self.transcript[-1].partition("\n")[0]
        for violation, subject in violations:
            self.violations.append((violation, f"{subject}, at {command}"))
            self.transcript[-1] += f"!!! {violation.value}: {subject}\n"


def _write_config(site: Site, text: str) -> None:
    config = Path("lockdoctor.toml").absolute()
    config.write_text(text, encoding="utf-8")
    site.cron_line += ["--config", str(config)]


def _is_overview(words: list[str]) -> bool:
    """Return whether a command is a `scan` or `revoke` of everything that the user began with."""
    is_bare = words[1:2] in ([], ["--endpoints"]) and not words[3:]
    is_whole = PREFIX in words and not {"--lock-key", "--verdict", "--sessions"} & {*words}
    return words[0] in {"scan", "revoke"} and (is_bare or is_whole)
