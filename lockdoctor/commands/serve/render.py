"""Render the HTML pages of `serve`: all clusters, one cluster, and one lock."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from urllib.parse import quote

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.check.health import Health
from lockdoctor.commands.fleet.render import ALL_CLUSTERS, fleet_sections
from lockdoctor.commands.serve.ended_findings import ended_section
from lockdoctor.commands.serve.hold_bars import LockHistory, holds_section
from lockdoctor.commands.serve.metrics import NO_REPORT, as_check_result
from lockdoctor.core.analysis.live_events import EndedFinding, EventKind, LiveState, LockEvent
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.formatting import (
    count,
    display_name,
    format_datetime,
    format_time,
    lock_title,
    safe,
)
from lockdoctor.core.locks.locks import Lock
from lockdoctor.core.model.fleet import TREND_DAYS, FleetCluster, sort_worst_first
from lockdoctor.core.model.history_rows import StoredFinding
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.report import Report
from lockdoctor.output.events import fold_events
from lockdoctor.output.html.builder import Markup, banner, collapsed_section, join_markup, tag
from lockdoctor.output.html.page import (
    BRAND,
    page_title,
    prefixes_text,
    render_footer,
    render_lock_article,
    render_overview,
    report_title,
)
from lockdoctor.output.html.status import report_banner, status_badge, status_banner
from lockdoctor.output.status import Tone

UNREADABLE = "Cannot scan etcd"
NOT_FOUND = "Not found"

NO_HISTORY = (
    "Without a history, only the clusters that this server watches are shown, and only today."
)


def merge_fleet(
    live_states: Mapping[str, LiveState], stored: Iterable[FleetCluster]
) -> tuple[FleetCluster, ...]:
    """
    Merge the live clusters with those in the history, worst first.

    A cluster that this server scans is shown with its latest report and its configured name,
    instead of its stored entry.
    """
    others = {cluster.cluster_id: cluster for cluster in stored}
    live = [
        _live_fleet_entry(
            name, live_state.report, others.pop(live_state.report.cluster.cluster_id, None)
        )
        for name, live_state in live_states.items()
        if live_state.report
    ]
    return sort_worst_first((*live, *others.values()))


def _live_fleet_entry(name: str, report: Report, stored: FleetCluster | None) -> FleetCluster:
    """Convert a live report to a fleet entry, taking its findings' ages from the history."""
    stored_findings = (
        {(old.verdict, old.lock_name): old for old in stored.findings} if stored else {}
    )
    findings = []
    for finding in report.located_findings:
        current = _as_stored_finding(finding, report)
        known = stored_findings.get((current.verdict, current.lock_name))
        findings.append(replace(known, last_at=current.last_at) if known else current)
    *earlier, today = stored.trend if stored else (None,) * TREND_DAYS
    return FleetCluster(
        cluster_id=report.cluster.cluster_id,
        endpoint=name,
        severity=report.severity,
        checked_at=report.ended_at,
        findings=tuple(findings),
        trend=(*earlier, max(today or 0, len(findings))),
        openers=stored.openers if stored else (),
    )


def _as_stored_finding(finding: Finding, report: Report) -> StoredFinding:
    """Convert a live finding to the history's form, as if it had just appeared."""
    lock = finding.lock.lock if finding.lock else None
    return StoredFinding(
        cluster_id=report.cluster.cluster_id,
        lineage=0,
        verdict=finding.verdict.kind.value,
        lock_name=lock.name if lock else None,
        recipe=lock.recipe.value if lock else None,
        since_at=report.ended_at,
        last_at=report.ended_at,
        runs=1,
    )


MAX_EVENTS = 50
"""How many of the latest events a page shows. The API returns more."""

_PAGE_TEMPLATE = """<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
{title}
<meta name="viewport" content="width=device-width, initial-scale=1">
<link rel="stylesheet" href="{root}static/page.css">
<script src="{root}static/live.js" defer></script>
</head>
{body}
</html>
"""


class PageView(Struct, frozen=True, kw_only=True):
    """The state that one page is rendered from."""

    cluster: str
    live_states: Mapping[str, LiveState]
    """The latest state of every cluster that the server scans, by name."""
    events: Sequence[LockEvent]
    """The recent events of `cluster`, newest first."""
    has_dropped_events: bool = False
    """Whether older events of `cluster` had to make room for those in `events`."""
    shows_all_clusters: bool = False
    """Whether the page shows all clusters, in which case `cluster` is arbitrary."""
    root: str = ""
    """The relative path to the home page, so that a proxy can serve us under any path."""
    reload_error: str | None = None
    """Why a changed config is not in effect."""

    @property
    def live_state(self) -> LiveState:
        return self.live_states[self.cluster]

    @property
    def clusters(self) -> Iterable[str]:
        """Return the names of the clusters that the page shows."""
        return self.live_states if self.shows_all_clusters else [self.cluster]

    @property
    def health(self) -> Health:
        """Return the status that `check` gives the page's cluster, or the worst of all clusters."""
        return max(map(self.health_of, self.clusters), key=lambda health: health.weight)

    def health_of(self, cluster: str) -> Health:
        """Return a cluster's status, the same as in /metrics."""
        return as_check_result(self.live_states[cluster]).health

    @property
    def home(self) -> str:
        """Return the relative URL of the home page, without a query."""
        return self.root or "./"

    @property
    def query(self) -> str:
        """Return the `?cluster=` query for this cluster's links; empty if it is the only one."""
        return _cluster_query(self.cluster) if len(self.live_states) > 1 else ""


def overview_page(view: PageView, ended: Iterable[EndedFinding], history: LockHistory) -> bytes:
    """Render the page that shows all locks of one cluster."""
    report, name = view.live_state.report, _short_name(view.cluster)
    status, outage = view.health.name, _outage_banner(view)
    if report is None:
        waiting = status_banner(status, (), calm=NO_REPORT)
        return _render_page(view, name, outage or waiting, page_title(name))

    def link(lock: bytes) -> Markup:
        return tag("a", display_name(lock), href=_lock_url(view, lock))

    report = replace(report, user_flags=report.user_flags.for_live_page())
    return _render_page(
        view,
        name,
        outage or report_banner(report, status),
        report_title(name, report, prefixes_text(report)),
        *render_overview(report, partial(_lock_link, view)),
        *ended_section(report, ended, history.ended, link),
        collapsed_section("Recent events", _event_list(view, view.events, history)),
    )


def fleet_page(view: PageView, stored: Sequence[FleetCluster] | None, now: float) -> bytes:
    """
    Render the page that shows all clusters.

    Args:
        view: Its links must be relative to the home page.
        stored: The clusters in the history; None if that is disabled or unreadable.
        now: The current POSIX time.
    """

    def link(cluster: FleetCluster, lock: bytes | None) -> str | None:
        if cluster.name not in view.live_states:
            return None
        return _lock_url(replace(view, cluster=cluster.name), lock)

    clusters = merge_fleet(view.live_states, stored or ())
    unknown = {name for name in view.live_states if view.health_of(name) is Health.UNKNOWN}
    unscanned = len(view.live_states.keys() - {cluster.name for cluster in clusters})
    sections: Iterable[Markup] = [tag("p", NO_REPORT)]
    if clusters:
        sections = fleet_sections(clusters, now, link, unscanned, unknown)
    return _render_page(
        view,
        ALL_CLUSTERS,
        _fleet_banner(view),
        *_error_banners(view),
        *sections,
        tag("p", NO_HISTORY, class_="dim") if stored is None else None,
    )


def _fleet_banner(view: PageView) -> Markup:
    """Build the banner that names the clusters of this server that are not OK, worst first."""
    ranked = sorted(view.live_states, key=lambda name: -view.health_of(name).weight)
    problems = (
        join_markup((tag("a", safe(name), href=_cluster_query(name)), f" {health.name}"))
        for name in ranked
        if (health := view.health_of(name)) is not Health.OK
    )
    calm = f"No findings in the {count(len(ranked), 'cluster')} that this server watches"
    return status_banner(view.health.name, problems, calm=calm)


def lock_page(view: PageView, lock_name: bytes, history: LockHistory) -> bytes | None:
    """
    Render the page for a lock name; None if it is in no report, event or history.

    Args:
        view: Its links must be relative to one level below the home page.
        lock_name: The exact name. Several locks can share it.
        history: What the history has recorded about the name.
    """
    report = view.live_state.report
    locks = [lock for lock in report.all_locks if lock.lock.name == lock_name] if report else []
    events = [event for event in view.events if event.lock and event.lock.name == lock_name]
    if not (locks or events or history.seen or history.ended):
        return None
    title, held = display_name(lock_name), [lock for lock in locks if not lock.is_released]
    articles: Iterable[Markup] = [tag("p", "The last scan found no keys of this lock.")]
    if report and locks:
        report = replace(report, user_flags=report.user_flags.for_live_page())
        articles = [render_lock_article(lock, report) for lock in locks]
    return _render_page(
        view,
        title,
        _outage_banner(view),
        _link_back(view),
        report_title(title, report, _short_name(view.cluster)) if report else page_title(title),
        *articles,
        *holds_section(history, {key.hold for lock in held for key in lock.lock.keys}),
        tag("h2", "Events"),
        _event_list(view, events, history),
    )


def not_found_page(view: PageView, reason: str) -> bytes:
    """Render the page for a URL that has no content, with a link back."""
    return _render_page(
        view,
        NOT_FOUND,
        _outage_banner(view),
        _link_back(view),
        page_title(NOT_FOUND),
        tag("p", reason),
    )


def _link_back(view: PageView) -> Markup:
    return tag("p", tag("a", "← All locks", href=f"{view.home}{view.query}"))


def _render_page(view: PageView, title: str, *content: Markup | None) -> bytes:
    """Wrap content in the page layout. live.js keeps its <nav> and <main> up to date."""
    connection_status = tag(
        "p",
        id="live",
        role="status",
        data_live="Live",
        data_paused="Paused: resumes in a few seconds",
        data_stale="Stale: no new report in the last 25s",
        data_lost="Disconnected: showing the last known state",
    )
    header = tag(
        "header",
        tag("a", BRAND, href=view.home, class_="brand"),
        tag("nav", *_cluster_links(view), id="clusters", aria_label="Clusters"),
        connection_status,
    )
    report = None if view.shows_all_clusters else view.live_state.report
    rejected = banner(view.reload_error, Tone.WARNING, role="alert") if view.reload_error else None
    times = (view.live_states[name].health.last_success_at for name in view.clusters)
    oldest_at = min(filter(None, times), default=None)  # None before the first report
    data_at = f"{oldest_at:.1f}" if oldest_at else None
    main = tag("main", rejected, *content, render_footer(None, report), data_at=data_at)
    # The status comes first, where a narrow tab still shows it.
    status = "" if view.root or view.health is Health.OK else f"{view.health.name} · "
    head = tag("title", f"{status}lockdoctor: {title}")
    return _PAGE_TEMPLATE.format(
        title=head, root=view.root, body=tag("body", header, main)
    ).encode()


def stamp_page(page: bytes, now: float) -> bytes:
    """
    Add the server's time to a page, from which live.js computes the age of the report.

    The page may have been cached for as long as there was no new report, and the browser's clock
    may differ from ours.
    """
    return page.replace(b"<html ", b'<html data-served-at="%.1f" ' % now, 1)


def _cluster_links(view: PageView) -> list[Markup]:
    """Return the navigation bar's links with each cluster's status; none for only one cluster."""
    if len(view.live_states) == 1:
        return []
    current = "page" if view.shows_all_clusters else None
    all_link = tag("a", ALL_CLUSTERS, href=view.home, aria_current=current)
    return [all_link, *(_cluster_link(view, name) for name in view.live_states)]


def _cluster_link(view: PageView, cluster: str) -> Markup:
    is_shown = cluster == view.cluster and not view.shows_all_clusters
    href, current = f"{view.home}{_cluster_query(cluster)}", "page" if is_shown else None
    link = tag("a", safe(cluster), href=href, aria_current=current)
    return tag("span", link, " ", status_badge(view.health_of(cluster).name))


def _short_name(cluster: str) -> str:
    """Return a cluster's name. One without a name goes by its endpoints: show only the first."""
    first, *others = cluster.split(",")
    is_unnamed = all(":" in address for address in (first, *others))
    return safe(f"{first} +{len(others)}" if others and is_unnamed else cluster)


def _cluster_query(cluster: str) -> str:
    return f"?cluster={quote(cluster, safe='')}"


def _outage_banner(view: PageView) -> Markup:
    """Build the banner of a cluster that cannot be scanned. live.css grays out what follows it."""
    error = _error_text(view.live_state)
    if not error:
        return Markup()
    return tag("div", status_banner(view.health.name, (), error, calm=UNREADABLE), class_="outage")


def _error_banners(view: PageView) -> Iterator[Markup]:
    for cluster, live_state in view.live_states.items():
        if error := _error_text(live_state):
            yield banner(f"{safe(cluster)}: {error}", Tone.WARNING, role="alert")


def _error_text(live_state: LiveState) -> str:
    """Say why a cluster cannot be read, and how old its report is; empty if it can."""
    error, last_at = live_state.health.error, live_state.health.last_success_at
    age = "" if last_at is None else f" Everything below is as of {format_datetime(last_at)}."
    return f"{safe(error).removesuffix('.')}.{age}" if error else ""


def _lock_link(view: PageView, lock: Lock) -> Markup:
    return tag("a", lock_title(lock), href=_lock_url(view, lock.name))


def _lock_url(view: PageView, lock: bytes | None) -> str:
    """Return the relative URL of a lock's page, or of the cluster's page if `lock` is None."""
    if lock is None:
        return f"{view.home}{view.query}"
    return f"{view.root}locks/?name={quote(lock, safe='')}{view.query.replace('?', '&')}"


def _event_list(view: PageView, events: Sequence[LockEvent], history: LockHistory) -> Markup:
    """Build the list of the latest events with repeats folded, newest first."""
    # To the watch, a force-release looks like an unlock. `revoke` stores it only afterward.
    forced = {past.hold for past in history.ended if past.ending is Ending.FORCE_RELEASED}
    folds = fold_events(
        replace(event, kind=EventKind.REVOKED) if event.ended_hold in forced else event
        for event in reversed(events)  # folding needs the oldest first
    )
    lines = [
        tag("li", tag("time", format_time(fold.last.at)), f" {fold.text()}")
        for fold in reversed(folds[-MAX_EVENTS:])
    ]
    remark = "" if lines else "None since the server started."
    if len(folds) > MAX_EVENTS:
        remark = "Older events are not shown."
    elif view.has_dropped_events:
        since = format_time(view.events[-1].at)
        remark = (
            f"Events before {since} were dropped:"
            f" the server keeps the last {len(view.events):,} of all locks."
        )
    return join_markup(
        (
            tag("ul", *lines, class_="events") if lines else None,
            tag("p", remark, class_="dim") if remark else None,
        )
    )
