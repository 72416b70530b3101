"""A fake cluster with one history, which checks, scans and `serve` share."""

from __future__ import annotations

import contextlib
from functools import partial
from types import SimpleNamespace

from msgspec.structs import replace

from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.history.reader import open_reader
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.scan import continuous_scan
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster
from tests.support.scan.repeated_scans import UNLIMITED as CHECK
from tests.support.scan.scans import leak

NAME = b"/l/orders"


def build_site(tmp_path):
    """Return a cluster, and a history that all runs against it share."""
    clock = FakeClock()
    cluster = FakeCluster(clock)

    def anchor():
        return ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())

    def check(request=CHECK, after_s=300.0):
        clock.advance(after_s)
        with open_history(tmp_path / "history", anchor()) as history:
            environment = ScanEnvironment(
                cluster, clock, history=history, read_expiry_state=cluster.read_expiry_state
            )
            return run(scan(request, environment))

    async def serve(for_s, request=CHECK):
        stop, request = StopRequest(), replace(request, mode=ScanMode.SERVE)
        cluster.at(clock.now() + for_s, stop.end_sampling)
        states = continuous_scan.scan_continuously(
            cluster, clock, request, stop, lambda: open_history(tmp_path / "history", anchor())
        )
        return [state async for state in states]

    def record():
        with contextlib.closing(open_reader(tmp_path / "history", anchor())) as reader:
            (only,) = reader.hold_records(cluster.cluster_id).values()
            return only

    return SimpleNamespace(
        cluster=cluster,
        check=check,
        serve=serve,
        record=record,
        history=tmp_path / "history",
        open_history=lambda: open_history(tmp_path / "history", anchor()),
    )


def job(cluster, work_s, ttl_s=60, name=NAME):
    """Acquire a lock on a new session, and close that after the work."""
    lease_id = leak(cluster, name, ttl_s)
    cluster.at(cluster.now + work_s, partial(cluster.revoke, lease_id))
