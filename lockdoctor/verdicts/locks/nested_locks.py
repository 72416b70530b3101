"""
Join the findings on one key that blocks several queues.

Go's Mutex waits for every older key below its name.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from lockdoctor.evidence.verdicts import Verdict, VerdictKind
from lockdoctor.verdicts.report.findings import LockReport

SHARED = frozenset({VerdictKind.LEAKED_LOCK, VerdictKind.SUSPECTED_LEAK, VerdictKind.ETERNAL_LOCK})
"""The verdicts on the key itself, which are the same in each of its queues."""


def with_shared_verdicts(reports: Sequence[LockReport]) -> list[LockReport]:
    """
    Give all queues that one key blocks the same verdict, so that it is listed once.

    It is that of the queue with the most waiters, which names the key.
    """
    blocked = [report for report in reports if report.lock.foreign_holder]
    shared: dict[tuple[bytes | None, VerdictKind], Verdict] = {}
    for report in sorted(blocked, key=lambda report: -len(report.lock.waiters)):
        verdict = report.verdict
        if verdict.kind in SHARED:
            shared.setdefault((verdict.key, verdict.kind), verdict)
    if not shared:
        return list(reports)

    def same(verdict: Verdict) -> Verdict:
        return shared.get((verdict.key, verdict.kind), verdict)

    return [replace(report, verdicts=tuple(map(same, report.verdicts))) for report in reports]
