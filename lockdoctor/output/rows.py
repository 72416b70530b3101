"""The rows of the lock and lease tables as plain values, shared by terminal and HTML output."""

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import reduce
from typing import AnyStr, NamedTuple

from msgspec import Struct

from lockdoctor.core import formatting
from lockdoctor.core.evidence.holds import FarBeyondPast, UsualLength
from lockdoctor.core.evidence.process_data import SessionCreator
from lockdoctor.core.evidence.short_holds import ShortHolds
from lockdoctor.core.locks.leases import LeaseId, hex_id
from lockdoctor.core.locks.locks import Kind, Lock
from lockdoctor.core.locks.recipes.owner_notes import NoteKind, extract_owner_notes
from lockdoctor.core.locks.recipes.process_names import identifies_process
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.model.verdict import first_evidence
from lockdoctor.core.report.findings import LockReport, count_covered_locks, expand_in_order
from lockdoctor.core.report.report import Report
from lockdoctor.output.lock_facts import LockFacts
from lockdoctor.output.status import (
    FINDING_TONES,
    Tone,
    kind_status,
    lock_status,
    lock_tone,
    verdict_status,
    verdict_tone,
)
from lockdoctor.output.ttl_history import TtlHistory, ttl_history

MAX_ROWS = 12
"""The most rows or blocks that a report shows without --all."""

EMPTY_CELL = "-"
"""The text of a cell that has no value."""

_KIND_NOUNS = {
    Kind.LOCK: "lock",
    Kind.ELECTION: "election",
    Kind.REGISTRATION: "registration",
    Kind.DATA: "data key",
    Kind.UNKNOWN: "unrecognized key",
}

_DIGITS_TO_ZERO = bytes.maketrans(b"123456789", b"000000000")

_NAME_FIELDS = ("host", "service", "name", "address", "id")
"""The fields of a JSON value that can name the holder's process, in order of preference."""


class LockRow(Struct, frozen=True, kw_only=True):
    """One row of the lock table: a lock, or several locks of one status folded together."""

    name: str
    """Escaped and safe to print. A folded row has a family and a count: /shard-* (168)."""
    stem: str | None = None
    """The common prefix of the names, if the row folds several families, as in "(12 others)"."""
    facts: LockFacts
    tone: Tone
    kind: Kind = Kind.LOCK
    count: int = 1
    lease_id: LeaseId | None = None
    """The holder's lease; None for a folded row, a free lock, or a key without a lease."""
    folded: Sequence[LockReport] = ()
    """The reports on the locks of a folded row."""
    ttl: TtlHistory | None = None
    held_s: float | None = None
    """A lower bound on the hold's age; in a folded row, the longest. None if the lock is free."""
    is_held_exact: bool = False
    """Whether the run saw the hold begin, so that `held_s` is its actual age."""
    holder: str = ""
    """The holding process, if a profile or the key's value names it. Safe to print."""
    is_accepted: bool = False
    report: LockReport | None = None
    """The lock's full report; None for a folded row."""

    @property
    def locks(self) -> Sequence[LockReport]:
        """The reports on the row's locks, whether it is folded or not."""
        return [self.report] if self.report else self.folded

    @property
    def status(self) -> str:
        """The word in the STATUS column."""
        return self.facts.status

    @property
    def status_text(self) -> str:
        """The STATUS cell, which says why a word such as "blocking" is no finding."""
        lock = self.locks[0]
        if self.is_accepted:
            return f"{self.status} (accepted)"
        is_excused = lock.is_running_job and lock.leak and not lock.verdict.severity
        return f"{self.status} (declared)" if is_excused else self.status

    @property
    def lease_text(self) -> str:
        """The LEASE cell: the lease ID in hex, as it appears in the lock's key."""
        return EMPTY_CELL if self.lease_id is None else hex_id(self.lease_id)

    @property
    def ttl_text(self) -> str:
        """The TTL cell: 58/60s, or 58m/1h for a long lease."""
        return ttl_text(self.ttl)

    @property
    def is_held_bound(self) -> bool:
        """Whether the HELD cell shows a lower bound, such as 41s+. Bounds under 1s are hidden."""
        return not self.is_held_exact and (self.held_s or 0.0) >= 1

    @property
    def held_text(self) -> str:
        """The HELD cell: 41s+ for a lower bound, or 0.2s if the run saw the hold begin."""
        if self.held_s is None:
            return EMPTY_CELL
        if self.is_held_exact:
            return formatting.duration(self.held_s)
        return formatting.lower_bound(self.held_s) if self.is_held_bound else EMPTY_CELL


def ttl_text(history: TtlHistory | None) -> str:
    """Format a lease's remaining and granted TTL: 58/60s, 58m/1h, or 31+/60s if unsampled."""
    if history is None:
        return EMPTY_CELL
    remaining_s, granted_s = history.remaining_s, history.granted_s
    bound = "+" if history.unsampled_s and remaining_s >= 0 else ""
    if granted_s < 1000:  # noqa: PLR2004 - three digits stay readable
        return f"{remaining_s}{bound}/{granted_s}s"
    # Round a long remainder down to whole minutes, to keep the cell short.
    rounded_s = remaining_s // 60 * 60 if remaining_s >= formatting.MINUTES_FROM_S else remaining_s
    return f"{formatting.duration(rounded_s)}{bound}/{formatting.duration(granted_s)}"


def format_usual_length(lock: LockReport) -> str:
    """Return how long this lock, or similar ones, are usually held: 0.4s; "" if unknown."""
    if lock.short_holds and lock.is_much_longer:
        return lock.short_holds.text
    if usual := first_evidence(lock.verdicts, UsualLength):
        return usual.text
    if lock.leak and isinstance(past := lock.leak.reason, FarBeyondPast):
        return f"{formatting.at_most(past.longest_s)} max"
    short_holds = first_evidence(lock.verdicts, ShortHolds)
    return short_holds.text if short_holds else ""


def describe_usual_length(lock: LockReport) -> str:
    """Return "usually 0.4s", or "similar locks 0.4s" if other locks were timed; "" if unknown."""
    text, holds = format_usual_length(lock), lock.short_holds
    has_others = lock.record is not None and lock.record.locks != {lock.lock.id}
    if holds and text == holds.text:
        has_others = holds.has_other_locks
    return f"{'similar locks' if has_others else 'usually'} {text}" if text else ""


def format_limit(locks: Sequence[LockReport]) -> str:
    """Return the hold limit that a row's locks share; "" if they have none, or several."""
    limit_s, *others = {lock.max_hold_s for lock in locks}
    return "" if limit_s is None or others else formatting.duration(limit_s)


def lock_row(
    lock: LockReport,
    since: float = -math.inf,
    creators: Mapping[LeaseId, SessionCreator] | None = None,
) -> LockRow:
    """Return the row of one lock, with its TTL samples from the POSIX time `since` on."""
    # A released lock was held during the run but has no keys now, so it shows no holder.
    key = None if lock.is_released else lock.lock.holder
    lease_id = key.lease_id if key and key.has_lease else None
    trace = None if lease_id is None else lock.traces.get(lease_id)
    creator = creators.get(lease_id) if creators and lease_id else None
    age = lock.age if key else None
    return LockRow(
        name=formatting.lock_title(lock.lock),
        facts=LockFacts.of(lock),
        tone=lock_tone(lock),
        kind=lock.lock.kind,
        lease_id=lease_id,
        ttl=None if trace and trace.is_gone else ttl_history(trace, since),
        held_s=age.at_least_s if age else None,
        # The age is exact, rather than a lower bound, if the etcd watch saw the hold begin.
        is_held_exact=bool(key and key.hold in lock.activity.began),
        holder=formatting.safe(creator.process) if creator else read_holder_name(lock.lock),
        # Accepted in the config file, with no other finding left on the lock.
        is_accepted=lock.verdict.accepted is not None and not lock.has_finding,
        report=lock,
    )


def read_holder_name(lock: Lock, *, is_requested: bool = False) -> str:
    """
    Return the name that the holder wrote into its key's value, or "" if there is none.

    Args:
        is_requested: Whether the user asked about this particular key. Tables end up in logs and
            chats, so otherwise a free-form value is shown only if it looks like a process name.
    """
    # The value of a key that could be application data is never shown.
    if lock.holder is None or not lock.holder.value or lock.may_be_data(lock.holder):
        return ""
    # The notes are what the value says about its writer: JSON fields, or the whole text.
    notes = extract_owner_notes(lock.holder)
    fields = {note.field: note.value for note in notes if note.what is NoteKind.FIELD}
    if lock.kind is Kind.LOCK:  # any other part of its value may be the holder's secret token
        pid = f"pid {fields['process']}" if "process" in fields else ""
        return formatting.safe(" on ".join(filter(None, (pid, str(fields.get("host", ""))))))
    names = [fields[field] for field in _NAME_FIELDS if field in fields]
    if is_requested or identifies_process(lock.holder.value):
        names += [note.value for note in notes if note.what is NoteKind.TEXT]
    return formatting.safe(str(names[0])) if names else ""


def report_rows(report: Report, max_rows: int | None = MAX_ROWS) -> list[LockRow]:
    """Return the rows of a report's lock table, with this run's TTL samples. See `lock_rows`."""
    return lock_rows(report.listed_groups, max_rows, report.sampled_since, report.creators)


def insert_unknown_rows(
    rows: Sequence[LockRow], keys: Sequence[LockReport], report: Report
) -> list[LockRow]:
    """Insert a row for each key of unknown kind, just before the first healthy lock."""
    at = next((index for index, row in enumerate(rows) if row.tone is Tone.GOOD), len(rows))
    unknown = (lock_row(key, report.sampled_since, report.creators) for key in keys)
    return [*rows[:at], *unknown, *rows[at:]]


def lock_rows(
    locks: Sequence[LockReport],
    max_rows: int | None = MAX_ROWS,
    since: float = -math.inf,
    creators: Mapping[LeaseId, SessionCreator] | None = None,
) -> list[LockRow]:
    """
    Return one row per lock, folding each family if there are more than max_rows.

    Locks must be sorted worst first, as in a report. Every lock is counted in exactly one row.
    Locks with different statuses never share a row, even if that takes more than max_rows.
    """
    if max_rows is None or count_covered_locks(locks) <= max_rows:
        return [
            # A report can cover many equivalent locks; `for_lock` narrows it to one.
            lock_row(report.for_lock(lock), since, creators)
            for lock, report in expand_in_order(locks)
        ]
    # A fold is the group of locks behind one row. A fold of one gets an ordinary row.
    rows = []
    for fold in _fold_locks(locks, max_rows):
        report, members = fold.parts[0]
        if fold.count == 1:
            rows.append(lock_row(report.for_lock(members[0]), since, creators))
        else:
            rows.append(fold.row())
    return rows


def last_segments(path: str) -> str:
    """Return the last two segments of a lock's name or a file's path: orders/7."""
    match = re.search(r"(?<=[^/]/)[^/]+/[^/]+/?$", path)
    return match[0] if match else path


def common_start[AnyStr: (bytes, str)](names: Sequence[AnyStr]) -> AnyStr:
    """Return the longest text that all of one or more names start with."""
    first, last = min(names), max(names)
    pairs = enumerate(zip(first, last, strict=False))
    return first[: next((index for index, (a, b) in pairs if a != b), len(first))]


@dataclass(slots=True)
class _Fold:
    """The locks that will be folded into one table row. All have the same status and kind."""

    family: bytes | None
    """The pattern of the locks' names; None if the row combines several families."""
    stem: bytes
    """The common prefix of the locks' names, or of their families' patterns."""
    parts: list[tuple[LockReport, Sequence[Lock]]]
    """Each report, with those of its locks that belong in this row."""

    @property
    def count(self) -> int:
        return sum(len(locks) for _, locks in self.parts)

    def add(self, other: _Fold) -> None:
        """Add the locks of another family."""
        self.family, self.stem = None, common_start([self.stem, other.stem])
        self.parts += other.parts

    def row(self) -> LockRow:
        """Return the fold's row: /shard-* (168), or (12 others) for several families."""
        reports, count = [report for report, _ in self.parts], self.count
        first = reports[0]  # all locks in a fold have the same status and kind
        name = f"({count:,} others)"
        if self.family is not None:
            name = f"{formatting.display_name(self.family)} ({count:,})"
        return LockRow(
            name=name,
            stem=formatting.display_name(self.stem) if self.family is None else None,
            facts=reduce(LockFacts.add, map(LockFacts.of, reports)),
            tone=lock_tone(first),
            kind=first.lock.kind,
            count=count,
            folded=reports,
            held_s=max(report.held_s for report in reports) or None,
            # Accepted in the config file, with no other finding left on the lock.
            is_accepted=first.verdict.accepted is not None and not first.has_finding,
        )


def _fold_locks(locks: Sequence[LockReport], max_rows: int) -> list[_Fold]:
    """Fold locks by family, then by status, until they fit. The worst keep their own rows."""
    groups: dict[tuple[str, Tone, Kind], list[LockReport]] = {}
    for lock in locks:
        groups.setdefault((lock_status(lock), lock_tone(lock), lock.lock.kind), []).append(lock)
    # Each combination of status and kind gets one row. The remaining rows go to the worst groups
    # first.
    spare_rows = max_rows - len(groups)
    folds: list[_Fold] = []
    for index, ((_, tone, _), members) in enumerate(groups.items()):
        # Reserve one extra row for each later group, but no more than a third of the remaining
        # rows.
        extra_rows = max(0, spare_rows - min(spare_rows // 3, len(groups) - 1 - index))
        rows = _fold_group(members, 1 + extra_rows, is_finding=tone in FINDING_TONES)
        spare_rows -= len(rows) - 1
        folds += rows
    return folds


def _fold_group(locks: list[LockReport], max_rows: int, *, is_finding: bool) -> list[_Fold]:
    """
    Fold locks of one status and kind into at most `max_rows` rows.

    The worst findings, and the locks with the longest queues, get their own rows. The rest are
    folded by family.
    """
    notable = locks
    if not is_finding:
        contended = (lock for lock in locks if lock.lock.waiters or lock.gave_up_count)
        notable = sorted(contended, key=lambda lock: (-lock.gave_up_count, -len(lock.lock.waiters)))
    if len(notable) < len(locks) or count_covered_locks(locks) > max_rows:
        notable = notable[: max_rows // 2]  # leave at least half of the rows for the families
    singles = [lock for lock in notable if not lock.equivalents]
    # Compare by identity, which avoids comparing every field of the reports.
    single_ids = set(map(id, singles))
    by_family: dict[bytes, list[tuple[LockReport, Sequence[Lock]]]] = defaultdict(list)
    for lock in locks:
        for family, members in () if id(lock) in single_ids else split_by_family(lock):
            by_family[family].append((lock, members))
    folds = [_Fold(family, family, parts) for family, parts in by_family.items()]
    if not is_finding:  # findings stay sorted worst first
        folds.sort(key=lambda fold: (-fold.count, fold.family))
    free_rows = max(1, max_rows - len(singles))
    for fold in folds[free_rows:]:
        folds[free_rows - 1].add(fold)
    return [_Fold(None, row.lock.name, [(row, [row.lock])]) for row in singles] + folds[:free_rows]


def split_by_family(report: LockReport) -> Iterator[tuple[bytes, list[Lock]]]:
    """Split a group of equivalent locks by family, and yield each pattern with its locks."""
    # Names that differ only in their digits belong to the same family. Grouping them first avoids
    # most calls to `family_pattern`, which would take 0.3s for 100,000 locks.
    by_shape: dict[bytes, list[Lock]] = defaultdict(list)
    for lock in (report.lock, *report.equivalents):
        by_shape[lock.name.translate(_DIGITS_TO_ZERO)].append(lock)
    for shape, locks in by_shape.items():
        yield family_pattern(shape), locks


def family_row(family: bytes, parts: Sequence[tuple[LockReport, Sequence[Lock]]]) -> LockRow:
    """Return the folded row of a family. Each of `parts` is a report and the locks it covers."""
    return _Fold(family, family, list(parts)).row()


def count_kinds(report: Report) -> Counter[Kind]:
    """Count locks, elections and registrations separately, cached verdicts included."""
    counts: Counter[Kind] = Counter()
    # Each group is one report for one or more equivalent locks. Keys of unknown kind are not
    # included.
    for lock in report.recognized_groups:
        counts[lock.lock.kind] += lock.lock_count
    for cached in report.cached:
        counts[cached.kind] += cached.lock_count
    return counts


def count_statuses(report: Report, groups: Iterable[LockReport] | None = None) -> Counter[str]:
    """Count locks by status, worst first, in `groups` (by default all) plus the cached locks."""
    counts: Counter[str] = Counter()
    # Each group is one report for one or more equivalent locks. They are sorted worst first.
    for lock in report.recognized_groups if groups is None else groups:
        counts[lock_status(lock)] += lock.lock_count
    for cached in report.cached:
        counts[kind_status(cached.verdict, cached.kind)] += cached.lock_count
    return counts


def list_kind_counts(counts: Mapping[Kind, int]) -> list[str]:
    """Word the counts by kind: ["190 locks", "10 elections"]."""
    nouns = _KIND_NOUNS.items()
    return [formatting.count(counts[kind], noun) for kind, noun in nouns if counts.get(kind)]


def format_kind_counts(counts: Mapping[Kind, int]) -> str:
    """Format counts by kind: 190 locks, 10 elections."""
    return ", ".join(list_kind_counts(counts)) or "0 locks"


class LeaseRow(NamedTuple):
    """One line of the lease table."""

    lease_id: LeaseId
    role: str
    """One of "holder", "waiter" and "keyless"."""
    status: str
    tone: Tone
    ttl: TtlHistory | None
    lock: str
    """The name of a lock that the lease has a key in, with (+N) for further keys. Safe to print."""


def lease_rows(report: Report) -> list[LeaseRow]:
    """Return one row per lease: holders and waiters in the order of their locks, then keyless."""
    rows: dict[LeaseId, LeaseRow] = {}
    key_counts: Counter[LeaseId] = Counter()
    for lock in report.all_locks:
        keys = () if lock.is_released else lock.lock.keys
        for position, key in enumerate(keys):
            is_holder = position < len(lock.lock.owners)  # the holder and any sharers come first
            key_counts[key.lease_id] += 1
            existing = rows.get(key.lease_id)
            # A lease that both holds one lock and waits for another is listed as a holder.
            if key.has_lease and (existing is None or (is_holder and existing.role == "waiter")):
                rows[key.lease_id] = LeaseRow(
                    key.lease_id,
                    "holder" if is_holder else "waiter",
                    lock_status(lock) if is_holder else EMPTY_CELL,
                    lock_tone(lock) if is_holder else Tone.NEUTRAL,
                    ttl_history(lock.traces.get(key.lease_id), report.started_at),
                    formatting.lock_title(lock.lock),
                )
    # A row names only one lock, so count the lease's other keys: /my-lock/ (+2).
    for lease_id, row in rows.items():
        if others := key_counts[lease_id] - 1:
            rows[lease_id] = row._replace(lock=f"{row.lock} (+{others:,})")
    # A verdict on many keyless leases, such as a session leak, overrides each lease's own.
    verdict_by_lease = {
        lease: verdict for verdict in report.session_verdicts for lease in verdict.leases
    }
    for session in report.sessions:
        trace = session.trace
        verdict = verdict_by_lease.get(trace.lease_id, session.verdict)
        if not trace.is_gone and trace.lease_id not in rows:
            ttl = ttl_history(trace, report.started_at)
            word, tone = verdict_status(verdict), verdict_tone(verdict)
            rows[trace.lease_id] = LeaseRow(trace.lease_id, "keyless", word, tone, ttl, EMPTY_CELL)
    return list(rows.values())
