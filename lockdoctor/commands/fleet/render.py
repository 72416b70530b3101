"""Render the clusters that share a history, for a terminal and as HTML."""

from collections.abc import Callable, Container, Iterable, Iterator, Sequence

from msgspec.structs import replace
from rich.console import RenderableType
from rich.text import Text

from lockdoctor.commands.history.render import severity_column, stored_status
from lockdoctor.core.formatting import (
    JSON_HINT,
    and_more,
    count,
    display_name,
    duration,
    format_datetime,
    safe,
)
from lockdoctor.core.model.fleet import (
    TREND_DAYS,
    FleetCluster,
    find_shared_creators,
    find_shared_locks,
    list_findings_by_age,
)
from lockdoctor.core.model.history_rows import StoredCreator, StoredFinding
from lockdoctor.output.html.builder import Markup, html_table, join_markup, tag
from lockdoctor.output.html.page import page_title
from lockdoctor.output.html.status import UNKNOWN, status_badge
from lockdoctor.output.messages.lock import format_ago
from lockdoctor.output.rows import EMPTY_CELL
from lockdoctor.output.terminal.table import Column, PlainTable
from lockdoctor.output.ttl_history import BARS, GAP

MAX_FINDINGS = 20
"""How many of the oldest findings a terminal lists; JSON has all of them."""

MAX_ROWS = 200
"""The most rows in an HTML table."""

MAX_NEW_AGE_S = 60.0
"""A finding younger than this is shown as new."""

ALL_CLUSTERS = "All clusters"
SHARED_LOCKS_TITLE = "Locks with findings in several clusters"
SHARED_CODE_TITLE = "Functions that leak sessions in several processes"

type Link = Callable[[FleetCluster, "bytes | None"], "str | None"]
"""Returns the URL of a cluster, or of a lock in it; None if it has no page."""


def _summarize_fleet(clusters: Sequence[FleetCluster], now: float, unscanned: int = 0) -> str:
    """Count the clusters: in total, with findings, not yet scanned, and not checked for a day."""
    with_findings = sum(cluster.severity > 0 for cluster in clusters)
    stale = sum(cluster.is_silent(now) for cluster in clusters)
    text = f"{count(len(clusters) + unscanned, 'cluster')}: {with_findings:,} with findings"
    text += f", {unscanned:,} not scanned" if unscanned else ""
    return f"{text}, {stale:,} not checked for over a day" if stale else text


def _draw_trends(clusters: Iterable[FleetCluster]) -> list[str]:
    """Return a sparkline of findings per day for each cluster, on a common scale."""
    daily_counts = [cluster.trend for cluster in clusters]
    max_count = max((number or 0 for trend in daily_counts for number in trend), default=0)
    return ["".join(_trend_bar(number, max_count) for number in trend) for trend in daily_counts]


def fleet_parts(clusters: Sequence[FleetCluster], now: float) -> Iterator[RenderableType]:
    """Yield the terminal output of `fleet`: clusters, findings, and problems that they share."""
    clusters = list(map(_deduplicate_findings, clusters))
    yield PlainTable(
        [
            Column("CLUSTER", [safe(cluster.name) for cluster in clusters]),
            severity_column([cluster.severity for cluster in clusters]),
            Column(
                "LAST CHECK",
                [format_ago(cluster.checked_at, now) for cluster in clusters],
                styles=["yellow" if cluster.is_silent(now) else "" for cluster in clusters],
            ),
            Column(
                "FINDINGS", [f"{len(cluster.findings):,}" for cluster in clusters], is_numeric=True
            ),
            Column(f"LAST {TREND_DAYS} DAYS", _draw_trends(clusters)),
        ]
    )
    yield Text(f"\n{_summarize_fleet(clusters, now)}.")
    findings = list_findings_by_age(clusters)
    if listed := findings[:MAX_FINDINGS]:
        yield Text("")
        yield PlainTable(
            [
                Column("LOCK", [_lock_name(finding) for finding, _ in listed]),
                Column("STATUS", [stored_status(finding) for finding, _ in listed]),
                Column(
                    "CLUSTER", [display_name(cluster.name.encode(), 30) for _, cluster in listed]
                ),
                Column(
                    "AGE", [_format_age(finding, now) for finding, _ in listed], is_numeric=True
                ),
            ]
        )
    if len(findings) > MAX_FINDINGS:
        yield Text(and_more(len(findings) - MAX_FINDINGS, "finding", JSON_HINT), style="dim")
    if shared := find_shared_locks(clusters):
        yield Text(f"\n{SHARED_LOCKS_TITLE}", style="bold")
    for lock, affected in shared.items():
        yield Text(f"{display_name(lock)}: {', '.join(safe(cluster.name) for cluster in affected)}")
    if shared_code := find_shared_creators(clusters):
        yield Text(f"\n{SHARED_CODE_TITLE}", style="bold")
    for code, creators in shared_code.items():
        processes = "; ".join(
            _describe_process(creator, cluster, now) for creator, cluster in creators
        )
        yield Text(f"{_format_function(*code)}: {processes}")


def fleet_sections(
    clusters: Sequence[FleetCluster],
    now: float,
    link: Link = lambda *_: None,
    unscanned: int = 0,
    unknown: Container[str] = (),
) -> Iterator[Markup]:
    """
    Yield the HTML sections of `fleet`: clusters, findings, and problems that they share.

    Args:
        unscanned: How many more clusters there are that have no report yet.
        unknown: The names of the clusters whose last status no longer holds.
    """

    def cluster_link(cluster: FleetCluster) -> Markup:
        return _link_or_text(safe(cluster.name), link(cluster, None))

    clusters = list(map(_deduplicate_findings, clusters))
    yield page_title(ALL_CLUSTERS, format_datetime(now))
    yield tag("p", _summarize_fleet(clusters, now, unscanned))
    yield html_table(
        ("Cluster", "Status", "Last check", "Findings", f"Last {TREND_DAYS} days"),
        (
            (
                cluster_link(cluster),
                status_badge(UNKNOWN if cluster.name in unknown else cluster.severity.name),
                format_ago(cluster.checked_at, now),
                f"{len(cluster.findings):,}",
                tag("code", trend),
            )
            for cluster, trend in zip(clusters, _draw_trends(clusters), strict=True)
        ),
    )
    yield from _section(
        "Findings, oldest first",
        ("Lock", "Status", "Cluster", "Age"),
        [
            (
                _link_or_text(_lock_name(finding), link(cluster, finding.lock_name))
                if finding.lock_name is not None
                else EMPTY_CELL,
                stored_status(finding),
                cluster_link(cluster),
                _format_age(finding, now),
            )
            for finding, cluster in list_findings_by_age(clusters)
        ],
    )
    yield from _section(
        SHARED_LOCKS_TITLE,
        ("Lock", "Clusters"),
        [
            (
                display_name(lock),
                join_markup(tag("div", cluster_link(cluster)) for cluster in affected),
            )
            for lock, affected in find_shared_locks(clusters).items()
        ],
    )
    yield from _section(
        SHARED_CODE_TITLE,
        ("Function", "Processes"),
        [
            (
                _format_function(*code),
                join_markup(tag("div", _describe_process(*pair, now)) for pair in creators),
            )
            for code, creators in find_shared_creators(clusters).items()
        ],
    )


def _deduplicate_findings(cluster: FleetCluster) -> FleetCluster:
    """Drop duplicate findings from checks of overlapping prefixes, keeping the oldest of each."""
    distinct: dict[tuple[str, bytes | None], StoredFinding] = {}
    for finding in sorted(cluster.findings, key=lambda finding: finding.since_at):
        distinct.setdefault((finding.verdict, finding.lock_name), finding)
    return replace(cluster, findings=tuple(distinct.values()))


def _section(
    title: str, headings: Sequence[str], rows: Sequence[Sequence[str]]
) -> Iterator[Markup]:
    """Yield a heading and a table of at most MAX_ROWS rows, or nothing if there are no rows."""
    if rows:
        yield tag("h2", title)
        yield html_table(headings, rows[:MAX_ROWS])
    if len(rows) > MAX_ROWS:
        yield tag("p", and_more(len(rows) - MAX_ROWS, "more row", f"lockdoctor fleet {JSON_HINT}"))


def _link_or_text(text: str, url: str | None) -> Markup:
    return tag("a", text, href=url) if url else tag("span", text)


def _lock_name(finding: StoredFinding) -> str:
    return EMPTY_CELL if finding.lock_name is None else display_name(finding.lock_name)


def _format_age(finding: StoredFinding, now: float) -> str:
    age_s = now - finding.since_at
    return duration(age_s) if age_s >= MAX_NEW_AGE_S else "new"


def _format_function(function: str, file: str) -> str:
    return safe(f"{function} ({file})" if file else function)


def _describe_process(creator: StoredCreator, cluster: FleetCluster, now: float) -> str:
    """Describe a process that leaks sessions: its cluster, session count and when it was seen."""
    where = f"{safe(creator.process)} in {safe(cluster.name)}"
    return f"{where} ({count(creator.sessions, 'session')}, {format_ago(creator.seen_at, now)})"


def _trend_bar(finding_count: int | None, max_count: int) -> str:
    """Return the sparkline character for one day's finding count, or a gap if it is unknown."""
    if finding_count is None:
        return GAP
    if not max_count:
        return BARS[0]
    # Round up, so that one finding never looks like none.
    return BARS[-(-finding_count * (len(BARS) - 1) // max_count)]
