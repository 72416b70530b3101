"""The rules for groups of keys: held locks that pile up, and duplicate registrations."""

import ipaddress
import math
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.groups import LocksPileUp, RegisteredRepeatedly
from lockdoctor.core.inference.queue_activity import WatchedEnd
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, Kind, LockId, LockKey, Recipe
from lockdoctor.core.model.hold_lengths import family_of
from lockdoctor.core.model.verdict import Advice, Confidence, Severity, Verdict, VerdictKind
from lockdoctor.core.report.findings import LockReport, expand_locks
from lockdoctor.core.rules.renewal_evidence import is_renewed
from lockdoctor.core.rules.session_rules import build_leases_verdict

MIN_ARRIVALS = 5
"""How many more locks a family must acquire after its first burst to count as a pile-up."""

MIN_BURSTS = 3
"""How many separate bursts the locks must arrive in. Fewer could be a service starting up."""

BURST_S = 1.0
"""Locks that arrive within this time of a burst's first lock belong to that burst."""

MIN_KEPT_ALIVE = 3
"""The minimum number of piled-up locks whose keepalives are proven."""

TIMES_LONGEST = 10
"""Piled-up locks are this many times older than the run's longest hold. A batch may be slow."""

MIN_REGISTRATIONS = 3
"""
How many keys with one address count as duplicates.

Two could be a process that has restarted, and whose old lease has not expired yet.
"""

_NOT_CLEARED = frozenset({VerdictKind.SUSPECTED_LEAK, VerdictKind.UNDETERMINED})

_ADDRESS = re.compile(
    rb"(?<![\w.-])(?:(\d{1,3}(?:\.\d{1,3}){3})|\[([0-9A-Fa-f:.]{2,45})\]):\d{1,5}(?!\d)"
)


class _UnclearedLock(NamedTuple):
    """A held lock that no rule has shown to be healthy."""

    since_at: float
    """The time by which the hold is known to have begun."""
    not_before: float
    """The hold did not begin before this time; minus infinity if that is unknown."""
    lock_id: LockId
    holder: LockKey
    is_kept_alive: bool


def detect_lock_pile_ups(
    reports: Sequence[LockReport], data: ScanData
) -> tuple[list[Verdict], list[LockReport]]:
    """
    Find families of locks that grow while none of their locks is released.

    A family is a set of locks whose names differ only in an ID, such as /orders/17 and /orders/18.
    The locks must have been acquired in at least MIN_BURSTS separate bursts, because one or two
    bursts could be a service starting up. A burst spans less than BURST_S.

    Returns:
        One verdict per family, and the reports. A lock in a pile-up is no longer a finding of its
            own, unless it blocks others or is likely leaked.
    """
    # A hold counts as an arrival only if its age has an upper bound. Holds that already existed
    # when the first scan began have none.
    has_dated_hold = any(report.age and report.age.at_most_s is not None for report in reports)
    uncleared = list(_find_uncleared_locks(reports, data)) if has_dated_hold or data.cached else []
    if _count_bursts({lock.since_at for lock in uncleared}) < MIN_BURSTS:
        return [], list(reports)  # skip the expensive grouping by name
    families: dict[LockId, list[_UnclearedLock]] = defaultdict(list)
    for candidate in uncleared:
        families[family_of(candidate.lock_id)].append(candidate)
    ends: dict[LockId, list[WatchedEnd]] = defaultdict(list)
    for report in (report for report in reports if report.is_released or report.activity.ends):
        ends[family_of(report.lock.id)].extend(report.activity.ended)
    verdicts, piled_up = [], set[Hold]()
    for family, members in families.items():
        # Count only the holds that began after the family's last recorded hold ended.
        record = data.prior_runs.records.get(family)
        pile = [lock for lock in members if not record or lock.since_at > record.last_ended_at]
        if family in ends:
            # The same for the holds that ended during the run, which the pile must far outlast.
            last_at = max((end.seen_at for end in ends[family]), default=math.inf)
            longest_s = max(filter(None, (end.held_s for end in ends[family])), default=math.inf)
            old_at = data.ended_at - TIMES_LONGEST * longest_s
            pile = [lock for lock in pile if last_at < lock.since_at <= old_at]
        if evidence := _measure_pile_up(family, pile, data.ended_at):
            holders = [lock.holder for lock in pile]
            verdict = _build_group_verdict(
                VerdictKind.LOCK_PILE_UP, evidence, holders, Advice.RELEASE_EACH_LOCK
            )
            # A batch of long jobs looks the same until the first of them finishes.
            verdicts.append(replace(verdict, confidence=Confidence.POSSIBLE))
            piled_up.update(key.hold for key in holders)
    return verdicts, [_downgrade_if_piled_up(report, piled_up) for report in reports]


def _find_uncleared_locks(
    reports: Iterable[LockReport], data: ScanData
) -> Iterator[_UnclearedLock]:
    """Yield the held locks that have no configured limit and are suspected or undetermined."""
    snapshots = {prefix.prefix: prefix.latest for prefix in data.prefixes}
    for report in reports:
        if report.lock.kind is not Kind.LOCK or report.max_hold_s is not None or not report.age:
            continue
        kinds = _NOT_CLEARED.intersection(verdict.kind for verdict in report.verdicts)
        if not kinds:
            continue
        snapshot, at_most_s = snapshots[report.prefix], report.age.at_most_s
        since_at = snapshot.asked_at - report.observed_held_s
        not_before = -math.inf if at_most_s is None else snapshot.answered_at - at_most_s
        for lock in expand_locks([report]):
            if lock.holder and not lock.foreign_holder:
                # Unlike an undetermined lock, most suspected leaks have proven keepalives.
                is_kept_alive = VerdictKind.SUSPECTED_LEAK in kinds and not report.slow_expiry
                yield _UnclearedLock(since_at, not_before, lock.id, lock.holder, is_kept_alive)
    # Add the locks that a check skipped because their verdict is cached.
    for key, cached in data.cached.skipped if data.cached else ():
        if cached.kind is Kind.LOCK and cached.verdict is VerdictKind.SUSPECTED_LEAK:
            # Go's Mutex is the only cached lock recipe. Its keys are `<lock name>/<lease ID>`.
            lock_id = LockId(key.key.rpartition(b"/")[0], Recipe.GO_MUTEX)
            yield _UnclearedLock(
                cached.held_since, cached.not_before, lock_id, key, is_kept_alive=True
            )


def _count_bursts(times: Iterable[float]) -> int:
    """Count the bursts in a series of arrival times. A burst spans less than BURST_S."""
    bursts, burst_at = 0, None
    for at in sorted(times):
        if burst_at is None or at - burst_at >= BURST_S:
            bursts, burst_at = bursts + 1, at
    return bursts


def _measure_pile_up(
    family: LockId, pile: Sequence[_UnclearedLock], now: float
) -> LocksPileUp | None:
    """Return the evidence of a pile-up, if enough of a family's locks arrived over time."""
    if sum(lock.is_kept_alive for lock in pile) < MIN_KEPT_ALIVE:
        return None
    first_at = min(lock.since_at for lock in pile)
    # The first burst is the baseline, and only later locks count as growth. A lock whose age has no
    # upper bound does not count either: it may be old, and only look new because earlier runs
    # scanned another prefix.
    arrivals = [
        lock for lock in pile if lock.since_at - first_at >= BURST_S and lock.not_before > -math.inf
    ]
    times = [first_at, *(lock.since_at for lock in arrivals)]
    if len(arrivals) < MIN_ARRIVALS or _count_bursts(times) < MIN_BURSTS:
        return None
    # Times that were recorded on another host, or before a reboot, have wider bounds to allow for
    # clock skew. So a later arrival's `not_before` can be earlier than `first_at`.
    over_s = now - min(first_at, *(lock.not_before for lock in arrivals))
    pattern = family.name.replace(b"#", b"*")  # a family's name has "#" in place of each ID
    return LocksPileUp(pattern, before=len(pile) - len(arrivals), count=len(pile), over_s=over_s)


def _downgrade_if_piled_up(report: LockReport, piled_up: set[Hold]) -> LockReport:
    """Downgrade a possible leak to OK if a pile-up reports it and it blocks no waiters."""
    verdict, holder = report.verdict, report.lock.holder
    if holder is None or holder.hold not in piled_up or report.is_blocking:
        return report
    is_guess = verdict.confidence is Confidence.POSSIBLE
    if not (verdict.kind is VerdictKind.SUSPECTED_LEAK and is_guess and verdict.severity):
        return report
    verdicts = (replace(verdict, severity=Severity.OK), *report.verdicts[1:])
    return replace(report, verdicts=tuple(sorted(verdicts, key=lambda verdict: -verdict.severity)))


def detect_duplicate_registrations(
    reports: Iterable[LockReport], data: ScanData
) -> Iterator[Verdict]:
    """
    Yield a verdict for each address that is registered repeatedly in one directory.

    Only keys that are kept alive count. A process in a crash loop also leaves duplicates, but their
    leases are not renewed.
    """
    # (directory, value) -> one key per lease. Duplicates have the same value on different leases.
    keys_by_value: dict[tuple[bytes, bytes], dict[LeaseId, LockKey]] = defaultdict(dict)
    held = (report for report in reports if not report.is_released)
    for lock in expand_locks(report for report in held if report.lock.kind is Kind.REGISTRATION):
        for key in lock.contenders:
            keys_by_value[key.key[: key.key.rfind(b"/") + 1], key.value][key.lease_id] = key
    for (directory, value), keys in keys_by_value.items():
        address = extract_process_address(value) if len(keys) >= MIN_REGISTRATIONS else None
        if address is None:
            continue
        traces = ((data.traces.get(lease_id), key) for lease_id, key in keys.items())
        renewed = [(trace, key) for trace, key in traces if trace and is_renewed(trace)]
        if _were_renewed_together([trace for trace, _ in renewed]):
            alive = [key for _, key in renewed]
            evidence = RegisteredRepeatedly(directory, address, len(alive))
            yield _build_group_verdict(
                VerdictKind.DUPLICATE_REGISTRATION, evidence, alive, Advice.REGISTER_ONCE
            )


def _were_renewed_together(traces: Sequence[RenewalTrace]) -> bool:
    """
    Return whether enough leases were still renewed at a time when all of them existed.

    A continuous scan sees each lease of a crash loop renewed in its turn, and may not have sampled
    the dead ones since.
    """
    spans = [
        (trace.samples[0].asked_at, trace.last_refresh.latest)
        for trace in traces
        if trace.last_refresh
    ]
    return any(
        sum(seen_at <= at <= renewed_at for seen_at, renewed_at in spans) >= MIN_REGISTRATIONS
        for at, _ in spans
    )


def extract_process_address(value: bytes) -> str | None:
    """
    Return the IP address and port in a registration's value, if they identify one process.

    Return None for a host name (which could be a load balancer), a wildcard address or a loopback
    address, because every replica may register the same one.
    """
    match = _ADDRESS.search(value)
    if match is None:
        return None
    try:
        # Group 1 is an IPv4 address, and group 2 an IPv6 address without its brackets.
        ip = ipaddress.ip_address((match[1] or match[2]).decode())
    except ValueError:
        return None
    return None if ip.is_loopback or ip.is_unspecified else match[0].decode()


def _build_group_verdict(
    kind: VerdictKind, evidence: Evidence, keys: Sequence[LockKey], remedy: Advice
) -> Verdict:
    """Build a WARNING of likely confidence about a group of keys. Its `key` is the oldest."""
    verdict = build_leases_verdict(
        kind, {key.lease_id for key in keys}, [evidence], remedy, Confidence.LIKELY
    )
    return replace(verdict, key=min(keys, key=lambda key: key.create_revision).key)
