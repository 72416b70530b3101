"""A fake cluster with lock clients, and scans and checks that share one history."""

from __future__ import annotations

from contextlib import nullcontext
from functools import partial

from msgspec.structs import replace

from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster

SCAN = ScanRequest(prefixes=(b"/l/",), policy=Policy(), window_s=60.0, scans_sessions=True)
CHECK = replace(
    SCAN,
    policy=Policy(is_alerting=True),
    window_s=0.0,
    mode=ScanMode.CHECK,
    uses_verdict_cache=True,
)
MINUTE = 60.0


class Scenario:
    """A cluster, its clients, and the runs that share one history."""

    def __init__(self, directory):
        self.clock = FakeClock()
        self.cluster = FakeCluster(self.clock)
        self.is_running = True
        self.boot_id = "boot"
        self.history = directory / "history"

    def run(self, request=SCAN, after_s=0.0):
        """Let time pass, then scan or check."""
        self.clock.advance(after_s)
        with self.open_history() as history:
            return run(scan(request, ScanEnvironment(self.cluster, self.clock, history=history)))

    def serve(self, for_s, request=CHECK, *, has_history=True):
        """Scan continuously for a time, and return every report."""
        stop = StopRequest()
        self.later(for_s, stop.end_sampling)
        request = replace(request, mode=ScanMode.SCAN, uses_verdict_cache=False)
        opener = self.open_history if has_history else nullcontext

        async def collect():
            states = scan_continuously(self.cluster, self.clock, request, stop, opener)
            return [state.report async for state in states if state.report]

        return run(collect())

    def open_history(self):
        """Open the history, as a run that begins now does."""
        now = self.clock.now()
        anchor = ClockAnchor(wall_at=now, boot_id=self.boot_id, steady_at=now)
        return open_history(self.history, anchor)

    def lock(self, name=b"/l/job", ttl_s=60):
        """Open a session and queue it for a lock."""
        lease_id = self.cluster.session(ttl_s)
        return self.cluster.put(b"%s/%x" % (name, lease_id), lease_id=lease_id)

    def time_out(self, after_s=5.0, *, closes=True):
        """Queue a session that gives up later."""
        key = self.lock()
        self.later(after_s, partial(self.cluster.delete, key.key))
        if closes:
            self.later(after_s, partial(self.cluster.revoke, key.lease_id))

    def later(self, seconds, action):
        """Run an action once after a delay."""
        self.cluster.at(self.cluster.now + seconds, action)

    def every(self, seconds, action):
        """Run an action now and then periodically, until `kill` is called."""
        if self.is_running:
            action()
            self.later(seconds, partial(self.every, seconds, action))

    def kill(self):
        """Stop every client without letting it clean up."""
        self.is_running = False
        for lease_id in self.cluster.lease_ids:
            self.cluster.stop_renewing(lease_id)
