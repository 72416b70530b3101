"""Render the stored history as terminal tables and CSV."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import TextIO

from rich.console import RenderableType
from rich.text import Text

from lockdoctor.commands.history.times import Times
from lockdoctor.core.evidence.cluster_changes import ClusterChange
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.formatting import (
    JSON_HINT,
    and_more,
    at_least,
    at_most,
    count,
    display_name,
    duration,
    format_datetime,
    format_minute,
    lower_bound,
    safe,
    zone_label,
)
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.model.history_rows import (
    Stored,
    StoredFinding,
    StoredLease,
    StoredRun,
    StoredSightings,
    StoredUsualHold,
)
from lockdoctor.core.model.verdict import Severity
from lockdoctor.history.database.columns import decode_verdict_kind
from lockdoctor.output.csv import write_rows
from lockdoctor.output.json.values import timestamp_json
from lockdoctor.output.messages.lock import format_ago
from lockdoctor.output.rows import EMPTY_CELL
from lockdoctor.output.status import Tone, kind_status
from lockdoctor.output.terminal.layout import bullets
from lockdoctor.output.terminal.table import TONE_STYLES, Column, PlainTable

MAX_RUNS = 50
"""How many of the latest runs are listed; JSON has all of them."""

MAX_ROWS = 50
"""How many of the latest holds, samples and findings are listed; the export has all of them."""

SEVERITY_TONES = {
    Severity.OK: Tone.GOOD,
    Severity.WARNING: Tone.WARNING,
    Severity.CRITICAL: Tone.CRITICAL,
}

_EXPORT_HINT = "`lockdoctor history export` lists them all"


def stored_status(finding: StoredFinding) -> str:
    """Return the status word of a stored finding, which a newer release may have written."""
    kind = decode_verdict_kind(finding.verdict)
    return kind_status(kind) if kind else safe(finding.verdict)


def format_hold_duration(hold: StoredSightings) -> str:
    """Return how long a key was seen to hold the lock; a dash if it was only seen waiting."""
    since = hold.held_first_answered_at
    return EMPTY_CELL if since is None else lower_bound(hold.last_asked_at - since)


def severity_column(severities: Sequence[Severity]) -> Column:
    styles = [TONE_STYLES[SEVERITY_TONES[severity]] for severity in severities]
    return Column("STATUS", [severity.name for severity in severities], styles=styles)


def render_stored_changes(
    by_cluster: Mapping[int, Sequence[ClusterChange]],
) -> Iterator[RenderableType]:
    """Yield the changes of each cluster, oldest first."""
    if not by_cluster:
        yield Text("No changes of leaders or registrations are stored.")
    for cluster_id, changes in by_cluster.items():
        yield Text(f"{count(len(changes), 'change')} on cluster {cluster_id:x}", style="bold")
        yield bullets(change.sentence() for change in changes[-MAX_ROWS:])
        yield from _omitted_note(len(changes) - MAX_ROWS, "earlier change", JSON_HINT)


def render_runs(runs: Sequence[StoredRun], times: Times) -> Iterator[RenderableType]:
    """Yield a table of runs for each cluster and set of prefixes, latest run first."""
    if not runs:
        yield Text("No runs are stored.")
        return
    # A cluster with several lineages was restored or re-created, so its titles name the lineage.
    lineages = Counter(cluster for cluster, _ in {(run.cluster_id, run.lineage) for run in runs})
    by_scope: dict[tuple[object, ...], list[StoredRun]] = {}
    for run in runs[:MAX_RUNS]:
        by_scope.setdefault((run.cluster_id, run.lineage, run.prefixes), []).append(run)
    for scope_runs in by_scope.values():
        was_restored = lineages[scope_runs[0].cluster_id] > 1
        yield Text(_scope_name(scope_runs[0], with_lineage=was_restored), style="bold")
        yield _run_table(scope_runs, times)
        yield Text("")
    yield Text(
        f"{count(len(runs), 'run')} since {format_datetime(runs[-1].started_at)}, the latest"
        f" {_format_ago(runs[0].ended_at, times)}."
    )
    yield from _omitted_note(len(runs) - MAX_RUNS, "earlier run", JSON_HINT)
    if ahead := sum(run.ended_at > times.now for run in runs):
        yield Text(
            f"Dated after this machine's clock: {count(ahead, 'run')}. lockdoctor keeps such runs,"
            " but ignores them until the clock catches up."
        )


def _format_ago(at: float, times: Times) -> str:
    """Format the time since an event for a sentence, which never has a date."""
    return times.format(at, lambda at: format_ago(at, times.now))


def _run_table(runs: Sequence[StoredRun], times: Times) -> PlainTable:
    return PlainTable(
        [
            Column(times.format_heading("STARTED"), [times.format(run.started_at) for run in runs]),
            Column("COMMAND", [safe(run.command) for run in runs]),
            severity_column([run.severity for run in runs]),
            _numeric_column(
                "TOOK", (duration(max(0.0, run.ended_at - run.started_at)) for run in runs)
            ),
            _numeric_column("KEYS", (f"{run.holds:,}" for run in runs)),
            _numeric_column("FINDINGS", (f"{run.findings:,}" for run in runs)),
            _numeric_column(
                "SESSIONS",
                (EMPTY_CELL if run.sessions is None else f"{run.sessions:,}" for run in runs),
            ),
        ]
    )


def render_stored(subject: bytes, stored: Stored, times: Times) -> Iterator[RenderableType]:
    """Yield what is stored about one lock or lease, latest first. `stored` must not be empty."""
    yield Text(f"{_summary(subject, stored)}, {_describe_last_seen(stored, times)}", style="bold")
    for usual in stored.usual:
        yield Text(_describe_usual_hold(usual, subject))
    if stored.findings:
        yield Text("\nFindings", style="bold")
        yield _finding_table(
            _newest_rows(stored.findings, lambda finding: finding.last_at), subject, times
        )
        yield from _omitted_note(len(stored.findings) - MAX_ROWS, "earlier finding", _EXPORT_HINT)
    if stored.holds:
        yield Text("\nHolders and waiters", style="bold")
        yield from _hold_tables(
            _newest_rows(stored.holds, lambda hold: hold.last_asked_at), subject, times
        )
        yield from _omitted_note(len(stored.holds) - MAX_ROWS, "earlier hold", _EXPORT_HINT)
    if stored.leases:
        yield Text("\nTTL samples", style="bold")
        yield _lease_table(_newest_rows(stored.leases, lambda lease: lease.last_answered_at), times)
        yield from _omitted_note(len(stored.leases) - MAX_ROWS, "earlier row", _EXPORT_HINT)
    zone = "" if times.is_relative else f"Times are {zone_label()}. "
    yield Text(f'\n{zone}"+" means at least.', style="dim")


def _describe_usual_hold(usual: StoredUsualHold, subject: bytes) -> str:
    bounds = f"at least {at_least(usual.at_least_s)} and at most {at_most(usual.at_most_s)}"
    family = "" if usual.lock_name == subject else f" of {display_name(usual.lock_name)}"
    if usual.ending is Ending.RELEASED:
        return f"{count(usual.holds, 'released hold')}{family} lasted {bounds}."
    return f"{count(usual.holds, 'hold')}{family} with an unknown ending lasted {bounds}."


def _describe_last_seen(stored: Stored, times: Times) -> str:
    timestamps = [hold.last_asked_at for hold in stored.holds]
    timestamps += [lease.last_answered_at for lease in stored.leases]
    timestamps += [finding.last_at for finding in stored.findings]
    return f"last seen {_format_ago(max(timestamps), times)}"


def _hold_tables(
    holds: Sequence[StoredSightings], subject: bytes, times: Times
) -> Iterator[RenderableType]:
    """Yield one table of holds per lock. A lease can hold keys of several locks."""
    by_lock: dict[bytes, list[StoredSightings]] = {}
    for hold in holds:
        by_lock.setdefault(hold.lock_name or hold.hold.key, []).append(hold)
    for lock, lock_holds in by_lock.items():
        if lock != subject:
            yield Text(display_name(lock))
        endings = [hold.ending.value if hold.ending else EMPTY_CELL for hold in lock_holds]
        yield PlainTable(
            [
                Column(
                    "LEASE",
                    [hex_id(hold.lease_id) if hold.lease_id else "none" for hold in lock_holds],
                ),
                _numeric_column(
                    "REVISION", (str(hold.hold.create_revision) for hold in lock_holds)
                ),
                *_seen_columns(
                    [(hold.first_answered_at, hold.last_asked_at) for hold in lock_holds], times
                ),
                _numeric_column("HELD", map(format_hold_duration, lock_holds)),
                _numeric_column("RUNS", (f"{hold.runs:,}" for hold in lock_holds)),
                *([Column("ENDING", endings)] if set(endings) != {EMPTY_CELL} else []),
            ]
        )


def _lease_table(leases: Sequence[StoredLease], times: Times) -> PlainTable:
    ttls = [
        "gone"
        if lease.granted_ttl_s is None
        else f"{lease.last_remaining_ttl_s}/{lease.granted_ttl_s}s"
        for lease in leases
    ]
    return PlainTable(
        [
            Column("LEASE", [hex_id(lease.lease_id) for lease in leases]),
            Column("LAST TTL", ttls),
            *_seen_columns(
                [(lease.first_answered_at, lease.last_answered_at) for lease in leases], times
            ),
            _numeric_column("SAMPLES", (f"{lease.readings:,}" for lease in leases)),
        ]
    )


def _finding_table(findings: Sequence[StoredFinding], subject: bytes, times: Times) -> PlainTable:
    locks = [finding.lock_name or subject for finding in findings]
    return PlainTable(
        [
            *([Column("LOCK", list(map(display_name, locks)))] if set(locks) != {subject} else []),
            Column("STATUS", list(map(stored_status, findings))),
            *_seen_columns([(finding.since_at, finding.last_at) for finding in findings], times),
            _numeric_column("RUNS", (f"{finding.runs:,}" for finding in findings)),
        ]
    )


def _seen_columns(spans: Sequence[tuple[float, float]], times: Times) -> tuple[Column, Column]:
    return (
        Column("FIRST SEEN", [times.format(first_at, format_minute) for first_at, _ in spans]),
        Column("LAST SEEN", [times.format(last_at, format_minute) for _, last_at in spans]),
    )


def _numeric_column(title: str, cells: Iterable[str]) -> Column:
    return Column(title, list(cells), is_numeric=True)


def _scope_name(run: StoredRun, *, with_lineage: bool) -> str:
    prefixes = ", ".join(display_name(prefix) if prefix else "All keys" for prefix in run.prefixes)
    lineage = f", lineage {run.lineage}" if with_lineage else ""
    return f"{prefixes} in cluster {run.cluster_id:x}{lineage}"


def _summary(subject: bytes, stored: Stored) -> str:
    """Return the title line: the subject, and how many holds, samples and findings it has."""
    parts = [
        count(number, noun)
        for number, noun in (
            (len(stored.holds), "hold"),
            (sum(lease.readings for lease in stored.leases), "sample"),
            (len(stored.findings), "finding"),
        )
        if number
    ]
    clusters = {hold.cluster_id for hold in stored.holds} | {
        lease.cluster_id for lease in stored.leases
    }
    where = f" in {count(len(clusters), 'cluster')}" if len(clusters) > 1 else ""
    return f"{display_name(subject)}: {', '.join(parts)}{where}"


def _newest_rows[Row](rows: Iterable[Row], timestamp: Callable[[Row], float]) -> list[Row]:
    """Return the newest MAX_ROWS rows, newest first."""
    return sorted(rows, key=timestamp, reverse=True)[:MAX_ROWS]


def _omitted_note(omitted: int, noun: str, where: str) -> Iterator[RenderableType]:
    """Yield an "and N more" line if any rows were left out."""
    if omitted > 0:
        yield Text(and_more(omitted, noun, where), style="dim")


COLUMNS = StoredRun.__struct_fields__


def write_runs_csv(runs: Iterable[StoredRun], out: TextIO) -> None:
    """Write one CSV row per run, with a column for each field of StoredRun."""
    rows = (
        {
            **{name: getattr(run, name) for name in COLUMNS},
            "cluster_id": f"{run.cluster_id:x}",
            "started_at": timestamp_json(run.started_at),
            "ended_at": timestamp_json(run.ended_at),
            "severity": run.severity.name.lower(),
        }
        for run in runs
    )
    write_rows(COLUMNS, rows, out)
