"""The checks that cron runs, and how a person edits them after reading the output of `init`."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from pathlib import Path

from tests.simulation.obedient.services import Service
from tests.simulation.obedient.terminal import Output

CONFIG = Path("lockdoctor.toml")


def read_config_text() -> str:
    """Return the user's config file, or nothing if there is none."""
    return CONFIG.read_text(encoding="utf-8") if CONFIG.exists() else ""


def list_configured_prefixes() -> tuple[str, ...]:
    """Return the prefixes in the user's config file."""
    return tuple(re.findall(r'^prefix = "(.*)"', read_config_text(), re.MULTILINE))


def list_prefixes(words: Sequence[str]) -> tuple[str, ...]:
    """Return the prefixes that a `check` or `init` covers. The empty one stands for all keys."""
    if "--all-keys" in words:
        return ("",)
    named = tuple(takewhile(lambda word: not word.startswith("-"), words[1:]))
    return named or list_configured_prefixes() or ("",)


@dataclass(eq=False)
class CronLine:
    """One scheduled `check`."""

    words: list[str]
    watched: set[str] = field(default_factory=set)
    """Every lock that the line has ever covered. No edit may silence one of them."""

    def covers(self, service: Service) -> bool:
        """Return whether the line selects a service's lock now."""
        return service.is_under(list_prefixes(self.words))


def edit_crontab(crontab: list[CronLine], init: Output, services: Iterable[Service]) -> None:
    """Do what `init` says. The user knows what each line covers, but compares only if told to."""
    asked = list_prefixes(init.words)
    subjects = [service for service in services if service.is_under(asked)]
    printed = init.cron_line
    if init.asks_for_config_flag:
        for line in crontab:
            if "--config" not in line.words and any(map(line.covers, subjects)):
                line.words = [*line.words, "--config", str(CONFIG.absolute())]
    if not printed or any(line.words == printed for line in crontab):
        return
    is_covered = all(any(line.covers(service) for line in crontab) for service in subjects)
    if is_covered and init.is_cron_line_optional:
        return
    # Who runs `init /app/` beside `check /app/` expects a new version of that line.
    outdated = [line for line in crontab if _is_within(list_prefixes(line.words), asked)]
    if not outdated:
        crontab.append(CronLine(printed))
        return
    outdated[0].words = printed
    for line in outdated[1:]:
        outdated[0].watched |= line.watched
        crontab.remove(line)


def _is_within(prefixes: Iterable[str], others: tuple[str, ...]) -> bool:
    return all(prefix.startswith(others) for prefix in prefixes)
