"""One seeded shift beside an existing setup, which no printed step may make worse."""

from random import Random

from tests.simulation.clients.layouts import Layout
from tests.simulation.obedient import setups
from tests.simulation.obedient.cluster import PASSWORD, LiveCluster
from tests.simulation.obedient.properties import CRON_S, Referee
from tests.simulation.obedient.scripts import LIMIT_S
from tests.simulation.obedient.services import Service
from tests.simulation.obedient.shift import Shift, Site
from tests.simulation.obedient.terminal import Output
from tests.simulation.truth import START, Truth

ADDRESS = "127.0.0.1:2379"
AWAY_S = 1900.0
"""Long enough for a new leak to become due a mail, and for `--treat` to free it."""


class SetupStory:
    """A lock outside the setup leaks, and is freed and declared. Then it leaks again."""

    def __init__(self, seed: int) -> None:
        self.shift = Shift()
        self._random = Random(seed)  # noqa: S311  # no secret
        self._setup = setups.draw_setup(self._random)
        truth = Truth(START)
        self._teams = setups.draw_team_services(truth, self._random)
        self._outsider, self._neighbor = setups.draw_outsider(truth, self._random, self._setup)
        services = [*self._teams, self._outsider, self._neighbor]
        cluster = LiveCluster(self.shift.clock, truth, services)
        self._site = Site(cluster, (ADDRESS,), Referee(cluster, self.shift.exercised))
        self.shift.sites.append(self._site)

    def play(self) -> None:
        """Play the shift on a host of its own."""
        shift = self.shift
        shift.transcript.append(f"{self._setup}\n")
        # The prefix for a pattern covers later keys by design, so its neighbor is never late.
        is_neighbor_late = not self._has_pattern and self._random.random() < 0.6
        with shift.open_host():
            setups.install(self._setup, self._site, shift.exercised)
            for service in (*self._teams, self._outsider):
                service.truth.after(self._random.uniform(0.0, 9.0), service.start)
            if not is_neighbor_late:
                self._neighbor.start()
            shift.wait(30.0)
            self._leak_and_wait(self._random.choice((320.0, 700.0)))
            self._handle_incident(self._outsider)
            if is_neighbor_late:
                self._neighbor.start()
            self._leak_and_wait(AWAY_S)
            self._catch_up()
            shift.wait(2 * CRON_S)

    @property
    def _has_pattern(self) -> bool:
        return self._outsider.is_under((setups.TENANTS,))

    def _leak_and_wait(self, seconds: float) -> None:
        self._outsider.leaks_next = not self._outsider.is_stuck
        ledger, *others = self._teams
        # This blocks the nested worker. A second leak may block it again, once it has resumed.
        ledger.leaks_next = not ledger.is_stuck or self._random.random() < 0.3
        for service in others:
            service.leaks_next |= self._random.random() < 0.3
        self.shift.wait(seconds)

    def _catch_up(self) -> None:
        """Act on the latest mail or on a colleague's complaint. Then run the script by hand."""
        mail, self._site.mail = self._site.mail, None
        stuck = [service for service in self._teams if service.is_stuck]
        if mail and mail.steps and self._random.random() < 0.5:
            self._follow(self._random.choice(mail.steps))
        elif stuck:
            self._handle_incident(self._random.choice(stuck))
        self.shift.run_script(self._site)

    def _handle_incident(self, service: Service) -> None:
        """Maybe look around. Then free a lock and run `init` for it, in one of the usual ways."""
        kind = ["--kind", "lock"] if service.layout is Layout.SINGLE else []
        scope = self._random.choice(([], ["--all-keys"], ["--prefix", service.key_prefix]))
        if scope:
            self._enter(["scan", *scope], is_own=True)
        revoke = ["revoke", service.lock, *kind]
        if service is self._outsider and self._has_pattern:
            self._site.referee.limits[service.lock] = LIMIT_S
            # For a whole directory, --user chooses cron's login, so the user extends the role.
            if self._setup.has_role:
                self._site.cluster.readable += (setups.TENANTS,)
            self._follow(["init", setups.TENANTS, "--write"])
        elif self._random.random() < 0.3:
            limit = ["--max-hold", f"{LIMIT_S}s"]
            self._follow(["init", service.key_prefix, *kind, *limit, "--write"], is_own=True)
        elif self._random.random() < 0.25:
            self._follow(["init", service.key_prefix, *kind], is_own=True)
        self._follow(revoke)

    def _follow(self, words: list[str], *, is_own: bool = False) -> None:
        """Run a command, then the `revoke` or `init` that it prints, and so on."""
        for _ in range(4):
            output = self._enter(words, is_own=is_own)
            if words[0] == "init" and not self._is_init_unfinished(output):
                return
            steps = [step for step in output.steps if step[0] in {"revoke", "init"}]
            if not steps:
                return
            words, is_own = self._random.choice(steps), False
            self.shift.exercised["printed steps"] += 1

    def _is_init_unfinished(self, output: Output) -> bool:
        """Usually run the grants that `init` prints, and return whether its next step applies."""
        if not output.grants:
            return not self._site.crontab
        if self._random.random() < 0.25:
            return False
        self._site.cluster.readable += tuple(prefix for _, prefix in output.grants)
        self.shift.exercised["grants"] += 1
        return True

    def _enter(self, words: list[str], *, is_own: bool) -> Output:
        """Run a command. The user logs in as root for `revoke`, and for commands of their own."""
        if self._setup.has_role and (is_own or words[0] == "revoke") and "--user" not in words:
            words = [*words, "--user", f"root:{PASSWORD}" if "--write" in words else "root"]
        self.shift.wait(self._random.uniform(5.0, 30.0))
        return self.shift.enter(self._site, words, is_own=is_own)
