"""What is installed before an incident: services, a config, cron lines, a role and a script."""

import enum
from collections import Counter
from pathlib import Path
from random import Random
from typing import NamedTuple

from tests.simulation.clients.layouts import Layout
from tests.simulation.obedient.cluster import MONITOR, PASSWORD
from tests.simulation.obedient.crontab import CONFIG, CronLine
from tests.simulation.obedient.scripts import LIMIT_S, Script
from tests.simulation.obedient.services import NestedWorker, Service
from tests.simulation.obedient.shift import Site
from tests.simulation.truth import Truth

PAY, SHIP = TEAMS = ("/pay/", "/ship/")
"""The prefixes that the setup covers."""
TENANTS = "/t/"
"""The config has a limit for a pattern under this prefix, but nothing checks it."""


class Config(enum.Enum):
    """What the config file contains."""

    NONE = enum.auto()
    NO_PREFIXES = enum.auto()
    PREFIXES = enum.auto()


class Cron(enum.Enum):
    """Which checks are installed."""

    NONE = enum.auto()
    ONE_LINE = enum.auto()
    """It takes its prefixes from the config file, if that has any."""
    PER_TEAM = enum.auto()


class Cleanup(enum.Enum):
    """What frees leaks unattended."""

    NONE = enum.auto()
    REVOKE = enum.auto()
    """It covers the config file's prefixes, or else PAY."""
    TREAT = enum.auto()


class Setup(NamedTuple):
    """One combination of what may be installed."""

    config: Config
    cron: Cron
    cleanup: Cleanup
    has_role: bool
    """Authentication is on, and the config's user may only read the teams' prefixes."""

    def __str__(self) -> str:
        return f"{self.config}, {self.cron}, {self.cleanup}, has_role={self.has_role}"


def draw_setup(random: Random) -> Setup:
    """Return a setup that works."""
    config = random.choices(list(Config), (1, 1, 3))[0]
    cron = random.choices(list(Cron), (1, 2, 2))[0]
    has_role = config is not Config.NONE and random.random() < 0.4
    cleanups = [Cleanup.NONE, Cleanup.REVOKE, Cleanup.REVOKE]
    if config is Config.PREFIXES and cron is not Cron.NONE and not has_role:
        cleanups += [Cleanup.TREAT, Cleanup.TREAT]
    return Setup(config, cron, random.choice(cleanups), has_role)


def draw_team_services(truth: Truth, random: Random) -> list[Service]:
    """Return the services under the teams' prefixes. Each job ends within LIMIT_S."""
    ledger = Service(truth, f"{PAY}ledger", job_s=4.0, rest_s=97.0)
    basket = NestedWorker(
        truth, f"{PAY}basket", random.choice((50.0, 400.0, 550.0)), inner=ledger.lock
    )
    return [ledger, basket, Service(truth, f"{SHIP}manifest", job_s=9.0, rest_s=113.0)]


def draw_outsider(truth: Truth, random: Random, setup: Setup) -> tuple[Service, Service]:
    """Return a service that the setup does not cover, and a long, healthy job next to its lock."""
    places = [
        ("/jobs/settle", Layout.GO, "/jobs/settle-yearly"),
        ("n/tariff", Layout.SINGLE, "n/tariff-import"),
        ("/locks/roster", Layout.PYTHON, "/locks/roster-audit"),
    ]
    if setup.config is Config.PREFIXES:
        places.append((f"{TENANTS}acme/digest", Layout.GO, f"{TENANTS}acme/reindex"))
    lock, layout, neighbor = random.choice(places)
    patience_s = None if layout is Layout.GO else 2.0
    return (
        Service(truth, lock, job_s=6.0, rest_s=89.0, patience_s=patience_s, layout=layout),
        Service(truth, neighbor, job_s=3000.0, rest_s=0.1, replicas=1),
    )


def install(setup: Setup, site: Site, exercised: Counter[str]) -> None:
    """Write the setup's files, and give the site its role, cron lines and script."""
    services = site.cluster.services
    config = []
    if setup.config is not Config.NONE:
        CONFIG.write_text(_format_config(setup, site), encoding="utf-8")
        config = ["--config", str(CONFIG.absolute())]
    if setup.has_role:
        Path("password").write_text(PASSWORD, encoding="utf-8")
        site.cluster.readable = TEAMS
    scopes = {
        Cron.NONE: [],
        Cron.ONE_LINE: [[] if setup.config is Config.PREFIXES else TEAMS],
        Cron.PER_TEAM: [[team, "--no-sessions"] for team in TEAMS],
    }
    for scope in scopes[setup.cron]:
        site.crontab.append(CronLine(["check", *scope, *config, "--changes", "--notify-unknown"]))

    cleaned = [service for service in services if service.is_under((PAY,))]
    if setup.cleanup is Cleanup.TREAT:
        site.crontab[0].words.append("--treat")
        site.script = Script(site.crontab[0].words, cleaned, exercised)
    elif setup.cleanup is Cleanup.REVOKE:
        words = ["revoke", "--max-hold", f"{LIMIT_S}s", "--how", "release", "--yes", *config]
        if setup.config is Config.PREFIXES:
            cleaned = [service for service in services if service.is_under(TEAMS)]
        else:
            words += ["--prefix", PAY]
        if setup.has_role:
            words += ["--user", f"root:{PASSWORD}"]
        site.script = Script(words, cleaned, exercised)


def _format_config(setup: Setup, site: Site) -> str:
    limit = f'max_hold = "{LIMIT_S}s"'
    lines = ["[connection]", f'endpoints = ["{site.addresses[0]}"]']
    if setup.has_role:
        lines += [f'user = "{MONITOR}"', f'password_file = "{Path("password").absolute()}"']
    if setup.config is Config.PREFIXES:
        lines += ["[[prefix]]", f'prefix = "{SHIP}"', "[[prefix]]", f'prefix = "{PAY}"']
    if setup.cleanup is Cleanup.TREAT:
        lines += [limit, 'kind = "lock"', 'treat = "release"', f'treat_min_held = "{LIMIT_S}s"']
    if any(service.is_under((TENANTS,)) for service in site.cluster.services):
        lines += ["[[lock]]", f'pattern = "{TENANTS}*/digest"', limit]
    return "\n".join(lines) + "\n"
