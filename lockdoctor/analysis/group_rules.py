"""Verdicts on groups of keys: held locks that pile up, and one address registered many times."""

from __future__ import annotations

import ipaddress
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.analysis.findings import LockReport, all_locks
from lockdoctor.analysis.scan_data import ScanData
from lockdoctor.analysis.session_rules import is_renewed
from lockdoctor.evidence import Evidence
from lockdoctor.evidence.groups import LocksPileUp, RegisteredRepeatedly
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import Hold, Kind, LockId, LockKey, Recipe
from lockdoctor.model.prior_runs import family_of
from lockdoctor.model.verdict import Advice, Confidence, Severity, Verdict, VerdictKind

MIN_ARRIVALS = 5
"""The minimum number of locks acquired after the first ones were seen."""

MIN_STEPS = 3
"""The minimum number of distinct arrival times. Fewer could be a service that is starting."""

STEP_S = 1.0
"""Arrivals closer together than this are one step."""

MIN_KEPT_ALIVE = 3
"""The minimum number of piled-up locks whose keepalives are proven."""

MIN_REGISTRATIONS = 3
"""Two keys can be one process that registers again before its old lease expires."""

_NOT_CLEARED = frozenset({VerdictKind.SUSPECTED_LEAK, VerdictKind.UNDETERMINED})

_ADDRESS = re.compile(
    rb"(?<![\w.-])(?:(\d{1,3}(?:\.\d{1,3}){3})|\[([0-9A-Fa-f:.]{2,45})\]):\d{1,5}(?!\d)"
)


class _Held(NamedTuple):
    """A held lock that nothing has cleared."""

    since_at: float
    lock: LockId
    holder: LockKey
    is_kept_alive: bool


def lock_pile_ups(
    reports: Sequence[LockReport], data: ScanData
) -> tuple[list[Verdict], list[LockReport]]:
    """
    Find families of locks that grow while none of their locks is released.

    Returns:
        One verdict per family, and the reports. A lock in a pile-up is no longer a finding of its
        own, unless it blocks others or is likely leaked.
    """
    held = list(_uncleared(reports, data))
    if len(held) <= MIN_ARRIVALS or _steps({item.since_at for item in held}) < MIN_STEPS:
        return [], list(reports)  # skips the costly grouping by name in a first scan
    families: dict[LockId, list[_Held]] = defaultdict(list)
    for item in held:
        families[family_of(item.lock)].append(item)
    for report in reports:
        if report.is_released or report.activity.releases:
            families.pop(family_of(report.lock.id), None)
    verdicts, piled_up = [], set[Hold]()
    for family, members in families.items():
        # Holds from before the family's last release say nothing about a leak since then.
        record = data.prior_runs.records.get(family)
        pile = [item for item in members if not record or item.since_at > record.last_ended_at]
        if evidence := _growth(family, pile, data.ended_at):
            holders = [item.holder for item in pile]
            verdicts.append(
                _verdict(VerdictKind.LOCK_PILE_UP, evidence, holders, Advice.RELEASE_EACH_LOCK)
            )
            piled_up.update(key.hold for key in holders)
    return verdicts, [_without_own_finding(report, piled_up) for report in reports]


def _uncleared(reports: Iterable[LockReport], data: ScanData) -> Iterator[_Held]:
    """Yield the held locks that have no limit and are not known to be healthy."""
    now = data.ended_at
    read_at = {prefix.prefix: prefix.end.asked_at for prefix in data.prefixes}
    for report in reports:
        if report.lock.kind is not Kind.LOCK or report.max_hold_s is not None or not report.age:
            continue
        kinds = _NOT_CLEARED.intersection(verdict.kind for verdict in report.verdicts)
        since_at = read_at.get(report.prefix, now) - report.held_s
        for lock in all_locks([report]) if kinds else ():
            if lock.holder and not lock.foreign_holder:
                yield _Held(since_at, lock.id, lock.holder, VerdictKind.SUSPECTED_LEAK in kinds)
    for key, state in data.cached.kept if data.cached else ():
        if state.kind is Kind.LOCK and state.verdict is VerdictKind.SUSPECTED_LEAK:
            lock_id = LockId(key.key.rpartition(b"/")[0], Recipe.GO_MUTEX)
            yield _Held(state.held_since, lock_id, key, is_kept_alive=True)


def _steps(times: Iterable[float]) -> int:
    """Count the times that are at least STEP_S apart."""
    steps, last_at = 0, None
    for at in sorted(times):
        if last_at is None or at - last_at >= STEP_S:
            steps, last_at = steps + 1, at
    return steps


def _growth(family: LockId, pile: Sequence[_Held], now: float) -> LocksPileUp | None:
    if sum(item.is_kept_alive for item in pile) < MIN_KEPT_ALIVE:
        return None
    times = [item.since_at for item in pile]
    first_at = min(times)
    arrivals = sum(at - first_at >= STEP_S for at in times)
    if arrivals < MIN_ARRIVALS or _steps(times) < MIN_STEPS:
        return None
    pattern = family.name.replace(b"#", b"*")
    return LocksPileUp(pattern, len(pile) - arrivals, len(pile), now - first_at)


def _without_own_finding(report: LockReport, piled_up: set[Hold]) -> LockReport:
    verdict, holder = report.verdict, report.lock.holder
    if holder is None or holder.hold not in piled_up or report.is_blocking:
        return report
    is_guess = verdict.confidence is Confidence.POSSIBLE
    if not (verdict.kind is VerdictKind.SUSPECTED_LEAK and is_guess and verdict.severity):
        return report
    verdicts = (replace(verdict, severity=Severity.OK), *report.verdicts[1:])
    return replace(report, verdicts=tuple(sorted(verdicts, key=lambda item: -item.severity)))


def duplicate_registrations(reports: Iterable[LockReport], data: ScanData) -> Iterator[Verdict]:
    """
    Yield a verdict for each address that is registered repeatedly in one directory.

    A process that crashes in a loop leaves such keys too, but nobody keeps those alive.
    """
    same_value: dict[tuple[bytes, bytes], dict[LeaseId, LockKey]] = defaultdict(dict)
    for lock in all_locks(report for report in reports if report.lock.kind is Kind.REGISTRATION):
        for key in lock.contenders:
            same_value[key.key[: key.key.rfind(b"/") + 1], key.value][key.lease_id] = key
    for (directory, value), keys in same_value.items():
        address = own_address(value) if len(keys) >= MIN_REGISTRATIONS else None
        if address is None:
            continue
        traces = ((data.traces.get(lease_id), key) for lease_id, key in keys.items())
        alive = [key for trace, key in traces if trace and is_renewed(trace)]
        if len(alive) >= MIN_REGISTRATIONS:
            evidence = RegisteredRepeatedly(directory, address, len(alive))
            yield _verdict(
                VerdictKind.DUPLICATE_REGISTRATION, evidence, alive, Advice.REGISTER_ONCE
            )


def own_address(value: bytes) -> str | None:
    """
    Return the IP address and port in a registration's value, if only one process can have them.

    Replicas may all register a host name (a load balancer), a wildcard or a loopback address.
    """
    match = _ADDRESS.search(value)
    if match is None:
        return None
    try:
        ip = ipaddress.ip_address((match[1] or match[2]).decode())
    except ValueError:
        return None
    return None if ip.is_loopback or ip.is_unspecified else match[0].decode()


def _verdict(
    kind: VerdictKind, evidence: Evidence, keys: Sequence[LockKey], remedy: Advice
) -> Verdict:
    return Verdict(
        kind=kind,
        severity=Severity.WARNING,
        confidence=Confidence.LIKELY,
        key=min(keys, key=lambda key: key.create_revision).key,
        leases=tuple(sorted({key.lease_id for key in keys})),
        evidence=(evidence,),
        remedy=remedy,
    )
