"""One seeded shift of a user who does what lockdoctor prints, while services leak and crash."""

import math
import shlex
from functools import partial
from random import Random

from tests.simulation.obedient.cluster import LiveCluster
from tests.simulation.obedient.crontab import CONFIG, CronLine
from tests.simulation.obedient.properties import UNRECOGNIZED, Referee
from tests.simulation.obedient.services import (
    PREFIX,
    QUEUE,
    Service,
    compact_every,
    list_services,
    open_session,
)
from tests.simulation.obedient.shift import Shift, Site
from tests.simulation.obedient.terminal import Output, find_named
from tests.simulation.truth import START, Purpose, Truth

SHIFT_S = 6000.0
"""Long enough for a leak without waiters to become due."""

PRODUCTION = ("127.0.0.1:2379", "127.0.0.2:2379")
"""The default address, and another one of the same cluster."""
STAGING = ("127.0.0.3:2379",)

COMPACTION_S = 700.0

SHARDS = 64
SHARDS_CONFIG = f'[[lock]]\npattern = "{PREFIX}shards/*"\nkind = "election"\n'

QUEUE_LIMIT_S = 600
QUEUE_CONFIG = f'[[lock]]\npattern = "{QUEUE}/*"\nkind = "lock"\nmax_hold = "{QUEUE_LIMIT_S}s"\n'


class Story:
    """The state machine. Its state is the last output; the seed chooses among what that offers."""

    def __init__(self, seed: int) -> None:
        self.shift = Shift()
        self._seed, self._random = seed, Random(seed)  # noqa: S311  # no secret
        self._has_staging = seed % 3 == 0
        self._is_hand_made = seed % 6 == 2
        """There is a hand-made queue with a limit, and the user begins with a bare `scan`."""
        self.shift.sites = [self._draw_site(PRODUCTION)]
        if self._has_staging:
            self.shift.sites.append(self._draw_site(STAGING))
            self.shift.sites[1].cluster.cluster_id += (
                seed % 2
            )  # etcds with default flags share an ID

    def play(self) -> None:
        """Play the shift on a host of its own."""
        with self.shift.open_host():
            if self._seed % 4 == 1:
                self._declare_shards(self.shift.sites[0])
            self.shift.wait(60.0)
            if self._is_hand_made:
                self._begin_with_hand_made_locks(self.shift.sites[0])
            else:
                for site in self.shift.sites:
                    self._follow(site, ["scan", PREFIX, *site.flags])
            while self.shift.clock.now() < START + SHIFT_S:
                self._take_turn(self._random.choice(self.shift.sites))

    def _draw_site(self, addresses: tuple[str, ...]) -> Site:
        # Lease IDs contain the start time, so two clusters must not have the same.
        truth = Truth(START - self._random.uniform(10.0, 900.0))
        services = list_services(truth, is_staging=addresses == STAGING)
        blocking, others = services[:3], services[-2:] if self._is_hand_made else services[3:]
        services = self._random.sample(blocking, 2) + self._random.sample(others, 2)
        cluster = LiveCluster(self.shift.clock, truth, services)
        truth.run(START)
        if self._seed % 2:
            compact_every(truth, COMPACTION_S)
        for service in services:
            truth.after(self._random.uniform(0.0, 9.0), service.start)
        worker = f"{PREFIX}cron/workers/192.0.2.7".encode()
        truth.put(worker, b"", open_session(truth), Purpose.REGISTRATION)
        if self._random.random() < 0.5 or self._is_hand_made:
            life = truth.put(UNRECOGNIZED.encode(), b"w1", open_session(truth), Purpose.LOCK)
            life.forgotten_at = truth.now
        flags = self._connect_to(addresses[0])
        line = CronLine(["check", PREFIX, *flags, "--changes"])
        return Site(cluster, addresses, Referee(cluster, self.shift.exercised), flags, [line])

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
        self.shift.wait(self._random.choice((200.0, 1300.0, 1300.0)))
        mail, site.mail = site.mail, None
        # The mail's steps usually end a leak, so once in a story the user looks around first.
        if (
            any(site.referee.list_due(self.shift.clock.now()))
            and not self.shift.exercised["revokes during a leak"]
        ):
            for command in ("scan", "revoke"):
                self._type(site, [command, *site.flags])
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
            self.shift.exercised["printed steps"] += 1

    def _disturb(self, site: Site, words: list[str]) -> None:
        """Maybe stop a holder before or during a command, above all one that it is to revoke."""
        named = find_named(shlex.join(words), site.cluster.services)
        pause_s = self._random.uniform(20.0, 45.0)
        if self._random.random() < (0.5 if named and words[0] == "revoke" else 0.1):
            service = self._random.choice(named or site.cluster.services)
            stop = partial(service.stop_holder, is_graceful=self._random.random() < 0.25)
            service.leaks_next = not service.is_leader and self._random.random() < 0.25
            service.truth.after(self._random.choice((0.1, 0.1, pause_s + 5.0)), stop)
        self.shift.wait(pause_s)

    def _type(self, site: Site, words: list[str]) -> Output:
        began_at = self.shift.clock.now()
        # Counted first, since a `revoke` that does its job leaves no leak to count.
        if _is_overview(words) and any(site.referee.list_due(began_at)):
            self.shift.exercised[f"{words[0]}s during a leak"] += 1
        output = self.shift.enter(site, words)
        if _is_overview(words):
            self.shift.report(site.referee.judge_overview(output, began_at))
        return output


def _write_config(site: Site, text: str) -> None:
    CONFIG.write_text(text, encoding="utf-8")
    site.crontab[0].words += ["--config", str(CONFIG.absolute())]


def _is_overview(words: list[str]) -> bool:
    """Return whether a command is a `scan` or `revoke` of everything that the user began with."""
    is_bare = words[1:2] in ([], ["--endpoints"]) and not words[3:]
    names_lock = any(word.startswith(PREFIX) and word != PREFIX for word in words[1:2])
    selects = names_lock or {"--lock-key", "--verdict", "--sessions"} & {*words}
    is_whole = PREFIX in words and not selects
    return words[0] in {"scan", "revoke"} and (is_bare or is_whole)
