"""Compare what the monitors said about a row with what they promise."""

import math
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import NamedTuple

from lockdoctor.core.model.verdict import Severity
from tests.simulation.monitors.play import (
    CHECK,
    CRON_S,
    MONITORS,
    REPORT_INTERVAL_S,
    SERVE,
    WATCH,
    Look,
    Times,
    play,
)
from tests.simulation.monitors.service import TTL_S, Promise, Service

SAMPLE_SLACK_S = 2 * TTL_S / 3 + REPORT_INTERVAL_S
"""Two scans sample a lease at different times, at most this far apart, and then report."""

FRESH_AFTER_S = 1.0


class Broken(NamedTuple):
    """A promise that a monitor did not keep."""

    monitor: str
    promise: Promise
    detail: str


def play_row(row: type[Service], times: Times, monitors: Sequence[str] = MONITORS) -> list[Broken]:
    """Play a row to running monitors and to fresh ones, and return every broken promise."""
    seen = {monitor: play(row, monitor, times) for monitor in monitors}
    broken = []
    for monitor, looks in seen.items():
        problems = list(judge(row, monitor, looks, times))
        # A fresh monitor matters only until the running one has reported all that it will.
        until_s = max(find_first_times(row, looks).values(), default=times.fix_s)
        until_s = until_s if not problems else times.fix_s
        start_s = times.start_s % CRON_S if monitor == CHECK else FRESH_AFTER_S
        fresh = play(row, monitor, times._replace(start_s=start_s, edit_s=math.inf, end_s=until_s))
        problems += compare(row, looks, fresh, Promise.AS_SOON)
        if monitor == SERVE and CHECK in seen:
            problems += compare(row, looks, seen[CHECK], Promise.BEFORE_CHECK)
        broken += (Broken(monitor, *problem) for problem in problems)
    return broken


def is_excused(row: type[Service], broken: Broken) -> bool:
    return any(
        broken.monitor in excuse.monitors.split() and broken.promise in excuse.promises
        for excuse in row.excuses
    )


def find_first_times(
    row: type[Service], looks: Sequence[Look]
) -> dict[tuple[str, Severity], float]:
    """Return when each of the row's findings first had at least each severity."""
    return {
        (kind, at_least): look.at_s
        for look in reversed(looks)
        for kind, severity in look.findings
        for at_least in {Severity.WARNING, severity}
        if kind in row.findings
    }


def compare(
    row: type[Service], looks: Sequence[Look], others: Sequence[Look], promise: Promise
) -> Iterator[tuple[Promise, str]]:
    """Yield each finding that another monitor reported sooner."""
    own = find_first_times(row, looks)
    for (kind, severity), at_s in find_first_times(row, others).items():
        if (own_s := own.get((kind, severity), math.inf)) > at_s + SAMPLE_SLACK_S:
            yield promise, f"{severity.name} {kind} at {own_s:.0f}s instead of {at_s:.0f}s"


def judge(
    row: type[Service], monitor: str, looks: Sequence[Look], times: Times
) -> Iterator[tuple[Promise, str]]:
    """Yield the promises that one monitor broke, apart from those that need a second."""
    during = [look for look in looks if 0 <= look.at_s < times.fix_s]
    reported = {kind for look in during for kind, _ in look.findings}
    if early := [look for look in looks if look.at_s < 0 and (look.findings or look.mail)]:
        yield Promise.QUIET, describe(early)
    if not {*row.findings} <= reported <= {*row.findings, *row.also}:
        yield Promise.FIRES, describe(during)
    worst = [
        max((severity for kind, severity in look.findings if kind in row.findings), default=0)
        for look in during
        if look.at_s >= row.lasts_from_s
    ]
    steps = [severity for severity, _ in groupby(worst)]
    if Severity.OK in steps[1:]:
        yield Promise.LASTS, describe(during)
    elif steps != sorted(steps):
        yield Promise.STAYS_SEVERE, describe(during)
    # `watch` lists no endings.
    expected = row.endings.get(monitor, 1) if reported and monitor != WATCH else 0
    if any(look.endings for look in during) or looks[-1].endings != expected:
        yield Promise.ENDS_ONCE, describe(looks)
    if looks[-1].findings:
        yield Promise.CLEARS, describe(looks[-1:])


def count_alarms(looks: Sequence[Look]) -> int:
    """Count how often a monitor went from no finding to some."""
    return sum(has_any for has_any, _ in groupby(bool(look.findings) for look in looks))


def describe(looks: Sequence[Look]) -> str:
    """Return the changes in a monitor's findings and endings, in one line."""
    changes = (next(same) for _, same in groupby(looks, lambda look: look[1:3]))
    return "; ".join(
        f"{look.at_s:.0f}s "
        + (" ".join(f"{kind}{'!' * (level - 1)}" for kind, level in sorted(look.findings)) or "OK")
        + (f" ({look.endings} ended)" if look.endings else "")
        for look in changes
    )
