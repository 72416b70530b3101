"""The findings that ended in the last day, for someone who arrives after the alert."""

from collections.abc import Callable, Iterable, Iterator

from lockdoctor.core.analysis.across_runs.resolved import Fate
from lockdoctor.core.analysis.live_events import EndedFinding
from lockdoctor.core.formatting import and_more, format_timestamp
from lockdoctor.core.locks.durations import DAY_S
from lockdoctor.core.locks.policy import is_under_prefix
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.report.report import Report
from lockdoctor.output.html.builder import Markup, html_table, tag
from lockdoctor.output.html.charts import format_hold_length
from lockdoctor.output.rows import EMPTY_CELL

MAX_SHOWN = 20


def ended_section(
    report: Report,
    ended: Iterable[EndedFinding],
    holds: Iterable[PastHold],
    link: Callable[[bytes], Markup],
) -> Iterator[Markup]:
    """
    Yield the table, newest first, if any finding has ended.

    Args:
        ended: What this server saw end. The history may not have it yet.
        holds: The cluster's ended holds in the history, which outlast a restart of the server.
    """
    stored = {
        past.hold: past
        for past in holds
        if report.ended_at - past.ended_at < DAY_S
        if any(is_under_prefix(past.lock.name, prefix) for prefix in report.prefixes)
    }
    rows: list[tuple[float, str, str, str]] = []
    for finding, ended_at, watched, fate in ended:
        past = stored.pop(finding.hold, None) if finding.hold and fate is Fate.ENDED else None
        # The watch timed the hold, but only the history knows whether `revoke` ended it.
        timed, explained = watched or past, past or watched
        rows.append(
            (
                timed.ended_at if timed else ended_at,
                link(finding.lock.name) if finding.lock else finding.kind.value,
                format_hold_length(timed) if timed else EMPTY_CELL,
                explained.ending.value if explained else fate.value,
            )
        )
    rows += (
        (past.ended_at, link(past.lock.name), format_hold_length(past), past.ending.value)
        for past in stored.values()
        if past.was_reported
    )
    if not rows:
        return
    rows.sort(reverse=True)
    yield tag("h2", "Findings that ended in the last day")
    yield html_table(
        ("Lock", "Ended", "Held", "Ending"),
        ((name, f"by {format_timestamp(at)}", *rest) for at, name, *rest in rows[:MAX_SHOWN]),
        optional=("Held", "Ending"),
    )
    if older := rows[MAX_SHOWN:]:
        yield tag("p", and_more(len(older), "older finding"))
