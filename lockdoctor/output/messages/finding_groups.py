"""Group a report's findings into the paragraphs of a screen. Its steps cover the first group."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from lockdoctor.analysis.findings import Finding
from lockdoctor.locks.leases import LeaseId
from lockdoctor.model.verdict import LOCK_LEAKS
from lockdoctor.output.messages.findings import group_findings, underlying_leak


class FindingGroup(NamedTuple):
    """A finding that is described in full, and those that are only named beside it."""

    findings: Sequence[Finding]
    """The worst first."""
    is_one_session: bool = False
    """One session holds all their locks. Otherwise they only have the same status."""


def find_leaking_lease(finding: Finding) -> LeaseId | None:
    """Return the lease of the holder that a finding calls leaked or suspect; None for any other."""
    verdict, lock = underlying_leak(finding)
    is_leak = lock is not None and verdict.kind in LOCK_LEAKS and not lock.lock.foreign_holder
    return verdict.leases[0] if is_leak and verdict.leases else None


def group_for_screen(findings: Sequence[Finding]) -> list[FindingGroup]:
    """Group findings by the session that holds their locks, or else by status; the worst first."""
    by_lease: dict[LeaseId | None, list[Finding]] = defaultdict(list)
    for finding in findings:
        by_lease[find_leaking_lease(finding)].append(finding)
    sessions = [group for lease, group in by_lease.items() if lease is not None and group[1:]]
    in_session = {id(finding) for group in sessions for finding in group}
    others = [finding for finding in findings if id(finding) not in in_session]
    groups = [FindingGroup(group, is_one_session=True) for group in sessions]
    groups += map(FindingGroup, group_findings(others))
    position = {id(finding): index for index, finding in enumerate(findings)}
    return sorted(groups, key=lambda group: position[id(group.findings[0])])
