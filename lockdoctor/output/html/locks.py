"""The lock table of an HTML page: one row per family, which expands to one row per lock."""

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from lockdoctor.core.formatting import and_more, count
from lockdoctor.core.locks.locks import Kind, Lock
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.html.builder import (
    Markup,
    badge,
    collapsed_section,
    grouped_table,
    join_markup,
    stable_id,
    tag,
)
from lockdoctor.output.html.status import recurrence_text
from lockdoctor.output.lock_facts import FACT_COLUMNS
from lockdoctor.output.messages.next_warning import (
    format_next_warning,
    is_young_suspect,
    time_to_warning_s,
)
from lockdoctor.output.messages.suggested_commands import scan_command
from lockdoctor.output.rows import EMPTY_CELL, LockRow, family_row, lock_row, split_by_family
from lockdoctor.output.status import Tone, lock_status, lock_tone

MAX_FAMILIES = 300
MAX_MEMBERS = 500
MIN_MEMBERS = 3
"""
The size limits of the table.

It shows at most MAX_FAMILIES families, which share MAX_MEMBERS lock rows. Each family still gets at
least MIN_MEMBERS.
"""

OPEN_FAMILIES = 8
"""A collapsed table shows this many rows, so that the findings below it stay in view."""

type LockTitleRenderer = Callable[[Lock], str]
"""Renders the name of a lock, as plain text or as a link."""

_HEADINGS = (
    *("Lock", "Status", "Held", "Usual"),
    *(column.heading for column in FACT_COLUMNS),
    *("Lease", "TTL", "Kind", "Holder"),
)
_OPTIONAL_HEADINGS = ("Usual", "Releases", "Kind", "Holder")

type _Parts = list[tuple[LockReport, list[Lock]]]
"""Locks, grouped by the report that covers them."""


class _Family(NamedTuple):
    """The locks of one family that share a row. They have the same problem, or none at all."""

    key: str
    """Identifies the row when a live page updates."""
    pattern: bytes
    parts: _Parts

    @property
    def size(self) -> int:
        return sum(len(locks) for _, locks in self.parts)

    def first_locks(self, limit: int) -> list[LockReport]:
        """Return reports for the first `limit` locks: worst first, or by name if all are fine."""
        members = ((report, lock) for report, locks in self.parts for lock in locks)
        if _is_notable(self.parts[0][0]):
            first = list(islice(members, limit))
        else:
            first = heapq.nsmallest(limit, members, key=lambda member: member[1].name)
        return [report.for_lock(lock) for report, lock in first]


def lock_table(
    report: Report, title: LockTitleRenderer, *, is_folded: bool = False
) -> Iterator[Markup]:
    """Yield the table of a report's locks with its heading and filter, if there are any locks."""
    families = _group_by_family(report)
    if not families:
        return
    shown = families[:MAX_FAMILIES]
    folded = sum(family.size > 1 for family in shown)
    max_members = max(MIN_MEMBERS, MAX_MEMBERS // max(1, folded))
    has_kinds = any(lock.lock.kind is not Kind.LOCK for lock in report.listed_groups)
    table = _Table(report, title, has_kinds, max_members)
    label = "Filter by name, status or lease"
    search = tag("input", type="search", id="filter", placeholder=label, aria_label=label)
    yield tag("div", tag("h2", "Locks"), search, class_="toolbar")
    rest = shown[OPEN_FAMILIES:] if is_folded and len(shown) > OPEN_FAMILIES + 1 else []
    yield grouped_table(
        _HEADINGS,
        {family.key: table.family_rows(family) for family in shown},
        optional=_OPTIONAL_HEADINGS,
        kind="locks",
        open_groups=len(shown) - len(rest),
    )
    if rest:
        yield tag("details", tag("summary", _describe_rest(rest)), class_="all-rows")
    yield tag("p", "No lock on this page matches the filter.", id="no-match", hidden="")
    hidden = sum(family.size for family in families[MAX_FAMILIES:])
    if unlisted := hidden + sum(max(0, family.size - max_members) for family in shown):
        text = f"The filter does not search the {count(unlisted, 'lock')} that this page omits."
        yield tag("p", text, id="not-searched", hidden="")
    if hidden:
        yield tag("p", and_more(hidden, "more lock", json_hint(report)))
    yield tag("p", tag("small", '"+" means at least.'), class_="dim")


def json_hint(report: Report) -> str:
    """Say how to list what a page omits, as a whole command: `serve` has no --format."""
    return f"{scan_command(report.prefixes, report.user_flags, {'--format': 'json'})} has them all"


def _describe_rest(families: Sequence[_Family]) -> str:
    """Return the label for the collapsed rows: how many locks, and how many with a finding."""
    parts = [part for family in families for part in family.parts]
    found = sum(len(locks) for report, locks in parts if report.has_finding)
    more = count(sum(family.size for family in families), "more lock")
    return f"{more}, {f'{found:,}' if found else 'none'} with a finding"


def _group_by_family(report: Report) -> list[_Family]:
    """
    Group the locks by family: findings first (worst at the top), then suspects, then the rest.

    The rest are sorted by name and not by status. A busy lock's status changes with every refresh
    of a live page, and its row must not jump around.
    """
    notable: dict[tuple[bytes, str, Tone], _Parts] = defaultdict(list)
    quiet: dict[bytes, _Parts] = defaultdict(list)
    for group in report.listed_groups:
        for pattern, locks in split_by_family(group):
            if _is_notable(group):
                notable[pattern, lock_status(group), lock_tone(group)].append((group, locks))
            else:
                quiet[pattern].append((group, locks))
    return [
        *(_Family(stable_id(*key), key[0], parts) for key, parts in notable.items()),
        *(_Family(stable_id(pattern), pattern, quiet[pattern]) for pattern in sorted(quiet)),
    ]


def _is_notable(lock: LockReport) -> bool:
    """Return whether a lock has a finding (even an accepted one) or is a suspect."""
    return bool(lock.verdict.severity) or is_young_suspect(lock)


class _Table(NamedTuple):
    """Builds the cells of one table."""

    report: Report
    title: LockTitleRenderer
    has_kinds: bool
    max_members: int

    def family_rows(self, family: _Family) -> list[Sequence[str]]:
        """Return a family's summary row followed by its locks' rows. A single lock gets one row."""
        rows = [self._lock_cells(lock) for lock in family.first_locks(self.max_members)]
        if family.size == 1:
            return rows
        more = family.size - len(rows)
        rest = [[and_more(more, "more lock", json_hint(self.report))]] if more else []
        return [self._family_cells(family), *rows, *rest]

    def _lock_cells(self, lock: LockReport) -> Sequence[str]:
        row = lock_row(lock, self.report.sampled_since, self.report.creators)
        status = badge(row.status_text, row.tone)
        return self._cells(self.title(lock.lock), join_markup((status, _remark(lock))), row, lock)

    def _family_cells(self, family: _Family) -> Sequence[str]:
        statuses: Counter[tuple[str, Tone]] = Counter()
        for group, locks in family.parts:
            statuses[lock_status(group), lock_tone(group)] += len(locks)
        badges = (
            badge(f"{number:,} {status}" if len(statuses) > 1 else status, tone)
            for (status, tone), number in statuses.most_common()
        )
        oldest = max((group for group, _ in family.parts), key=lambda group: group.held_s)
        row = family_row(family.pattern, family.parts)
        # A younger lock can warn first, because it may have a setting of its own.
        first_to_warn = min((oldest, *(group for group, _ in family.parts)), key=time_to_warning_s)
        status = join_markup((*badges, _remark(first_to_warn)))
        return self._cells(collapsed_section(row.name), status, row, oldest)

    def _cells(self, name: str, status: str, row: LockRow, lock: LockReport) -> Sequence[str]:
        usual = lock.record.usual if lock.record else None
        return (
            name,
            status,
            row.held_text,
            usual.text if usual else EMPTY_CELL,
            *(column.cell(row.facts) for column in FACT_COLUMNS),
            row.lease_text,
            row.ttl_text,
            row.kind.value if self.has_kinds else EMPTY_CELL,
            row.holder or EMPTY_CELL,
        )


def _remark(lock: LockReport) -> Markup | None:
    """Say how often a lock's finding has recurred, or else when a suspect will become a warning."""
    text = recurrence_text(lock)
    return tag("small", text) if text else warns_in(lock)


def warns_in(lock: LockReport) -> Markup | None:
    """Say when a hold will become a warning; None if it is not expected to."""
    text = format_next_warning(time_to_warning_s(lock))
    return tag("small", text) if text else None
