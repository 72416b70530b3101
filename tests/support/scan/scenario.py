"""A fake cluster with lock clients, and scans and checks that share one history."""

from contextlib import closing, nullcontext
from functools import partial

from msgspec.structs import replace

from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.history.reader import open_reader
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.scan.bootstrap import run_request
from lockdoctor.scan.continuous_scan import scan_continuously
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest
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
UNCACHED_CHECK = replace(CHECK, uses_verdict_cache=False)
MINUTE, CRON_S = 60.0, 300.0


class Scenario:
    """A cluster, its clients, and the runs that share one history."""

    def __init__(self, directory, cluster=None, *, reads_metrics=False):
        self.cluster = cluster or FakeCluster(FakeClock())
        self.clock = self.cluster.clock
        self.reads_metrics = reads_metrics
        """Whether runs see etcd's count of expired leases, which tells how a hold ended."""
        self.is_running = True
        self.boot_id = "boot"
        self.history = directory / "history"

    def run(self, request=SCAN, after_s=0.0, **sources):
        """Let time pass, then run a request. `sources` are fields of its ScanEnvironment."""
        self.clock.advance(after_s)
        if self.reads_metrics:
            sources["read_expiry_state"] = self.cluster.read_expiry_state
        with self.open_history() as history:
            environment = ScanEnvironment(self.cluster, self.clock, history=history, **sources)
            return run(run_request(request, environment))

    def check(self, request=UNCACHED_CHECK, after_s=CRON_S):
        """Run cron's next check."""
        return self.run(request, after_s)

    def serve(self, for_s, request=CHECK, *, has_history=True, mode=ScanMode.SCAN):
        """Scan continuously for a time, and return every report."""
        stop = StopRequest()
        self.later(for_s, stop.end_sampling)
        request = replace(request, mode=mode, uses_verdict_cache=False)
        creator = self.open_history if has_history else nullcontext

        async def collect():
            states = scan_continuously(self.cluster, self.clock, request, stop, creator)
            return [state.report async for state in states if state.report]

        return run(collect())

    def open_history(self):
        """Open the history, as a run that begins now does."""
        return open_history(self.history, self._read_anchor())

    def record(self):
        """Return the history's only record of holds."""
        with closing(open_reader(self.history, self._read_anchor())) as reader:
            (only,) = reader.hold_records(self.cluster.cluster_id).values()
            return only

    def _read_anchor(self):
        now = self.clock.now()
        return ClockAnchor(wall_at=now, boot_id=self.boot_id, steady_at=now)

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
