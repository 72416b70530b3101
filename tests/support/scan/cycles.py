"""Scan a fake cluster whose holders wait for each other in a ring."""

from collections.abc import Sequence

from msgspec.structs import replace

from lockdoctor.core.report.report import Report
from tests.support.fakes.cluster import FakeCluster
from tests.support.scan.scans import lock, scanned, with_limit


def scan_cycle(names: Sequence[bytes]) -> Report:
    """Return the report on a cycle of these locks, which are all over their limit."""

    def deadlock(cluster: FakeCluster) -> None:
        sessions = [cluster.session(60) for _ in names]
        for locks in (names, [*names[1:], names[0]]):
            for name, session in zip(locks, sessions, strict=True):
                lock(cluster, name, session)

    return scanned(deadlock, replace(with_limit(10.0), prefixes=(b"/",)))
