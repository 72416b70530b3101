"""One seeded shift with a service whose only session has a long job and a recurring leak."""

import math
import shlex
from dataclasses import dataclass
from random import Random

from tests.simulation.obedient.cluster import LiveCluster
from tests.simulation.obedient.crontab import CONFIG, CronLine
from tests.simulation.obedient.properties import CRON_S, Referee, Violation
from tests.simulation.obedient.services import PREFIX, Service, open_session
from tests.simulation.obedient.shift import Shift, Site
from tests.simulation.obedient.terminal import Output, find_named
from tests.simulation.truth import START, LeaseLife, Truth

ADDRESS = "127.0.0.1:2379"
LEAK, JOB = f"{PREFIX}locks/invoice", f"{PREFIX}locks/payroll"
JOB_S = 1e6
"""Longer than the shift."""
WARNING_S = 120


@dataclass
class OnSession(Service):
    """One goroutine of a process that uses a single session for all its locks."""

    session: LeaseLife | None = None
    shares_session: bool = True

    def _attempt(self) -> None:
        self._acquire(self.session, lambda: self.truth.after(self.rest_s, self._attempt))


class SessionStory:
    """For each place that offers `revoke`, the lock leaks anew, and the user pastes that step."""

    def __init__(self, seed: int) -> None:
        self.shift = Shift()
        self._random = Random(seed)  # noqa: S311  # no secret
        self._is_proven, self._job_has_waiter = bool(seed & 1), bool(seed & 2)
        truth = Truth(START)
        session = open_session(truth)
        self._leaky = OnSession(truth, LEAK, job_s=2.0, replicas=1, session=session)
        self._job = OnSession(truth, JOB, job_s=JOB_S, replicas=1, session=session)
        cluster = LiveCluster(self.shift.clock, truth, [self._leaky, self._job])
        self._site = Site(cluster, (ADDRESS,), Referee(cluster, self.shift.exercised))
        self.shift.sites.append(self._site)

    def play(self) -> None:
        """Play the shift on a host of its own."""
        with self.shift.open_host():
            check = ["check", PREFIX, "--config", self._write_config()]
            self._site.crontab.append(CronLine([*check, "--changes"]))
            self._start_services()
            self._free_leak(self._wait_for_mail())
            for words in (check, ["scan", PREFIX], ["show", LEAK]):
                self._wait_for_mail()
                self._free_leak(self.shift.enter(self._site, words))

    def _write_config(self) -> str:
        """Warn early about both locks. Only a limit proves the leak."""
        settings = {LEAK: "max_hold" if self._is_proven else "suspect_after", JOB: "suspect_after"}
        tables = (
            f'[[lock]]\npattern = "{lock}"\n{setting} = "{WARNING_S}s"\n'
            for lock, setting in settings.items()
        )
        CONFIG.write_text("".join(tables), encoding="utf-8")
        return str(CONFIG.absolute())

    def _start_services(self) -> None:
        """Start the process, and after it the other clients that want its locks."""
        truth = self._job.truth
        self._job.start()
        self._leaky.start()
        others = [Service(truth, LEAK, job_s=2.0, replicas=1)]
        if self._job_has_waiter:
            others.append(Service(truth, JOB, job_s=math.inf, replicas=1))
        for service in others:
            truth.after(self._random.uniform(5.0, 30.0), service.start)

    def _wait_for_mail(self) -> Output:
        """Leak the lock unless it is still stuck, and return the last mail until it is overdue."""
        self._leaky.leaks_next = not self._leaky.is_stuck
        self.shift.wait(3 * CRON_S)
        return self._site.mail

    def _free_leak(self, output: Output) -> None:
        """Paste each `revoke` that is not only about the job. The first must free the leak."""
        services = self._site.cluster.services
        for step in output.steps:
            named = find_named(shlex.join(step), services)
            if step[0] == "revoke" and named != [self._job]:
                was_stuck = self._leaky.is_stuck
                self.shift.enter(self._site, step)
                self.shift.exercised["steps for a leak beside a job"] += was_stuck
                if self._leaky.is_stuck or self._job in named:
                    self.shift.report([(Violation.BUNDLED, LEAK)])
