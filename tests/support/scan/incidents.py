"""A leaked lock on a fake cluster, and the commands that a person runs one after another."""

from functools import partial

from msgspec.structs import replace

from lockdoctor.commands.revoke.options import RevokeFlags
from lockdoctor.commands.revoke.selection import build_revoke_scan_request, build_selection
from lockdoctor.config.file import Config
from lockdoctor.core.evidence.process_data import LocalProcess, ProcessId
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.output.status import lock_status
from lockdoctor.processes.source_types import ProcessData
from lockdoctor.scan.prepare import prepare_run
from lockdoctor.scan.request import ScanMode, ScanRequest, Subject
from tests.support.scan.scans import REQUEST
from tests.support.scan.scenario import Scenario

AT_ONCE_S, A_KEEPALIVE_S = 1.5, 5.0
"""Without startup, a follow-up takes less than the first. Any wait here takes over the second."""

LOCK, PID = b"/l/job", 4711
SCAN = replace(REQUEST, may_follow_up=True)
LIMITED = replace(
    SCAN, policy=Policy(overrides=Limits(max_hold_s=30.0)), options=frozenset({"limit"})
)
LOCAL = replace(SCAN, decides_all_sessions=True, options=frozenset({"local"}))
LIST = replace(SCAN, mode=ScanMode.LIST, window_s=0.0, scans_sessions=False)
SHOW = ScanRequest(
    subjects=(Subject(name=LOCK),),
    policy=Policy(),
    window_s=60.0,
    mode=ScanMode.SHOW,
    may_follow_up=True,
)


def revoke(**flags):
    parsed = RevokeFlags(**flags)
    return build_revoke_scan_request(
        prepare_run(parsed, ScanMode.REVOKE, Config()), build_selection(parsed)
    )


class LeakIncident(Scenario):
    """A leaked lock, and the commands that share one history."""

    def __init__(self, directory):
        super().__init__(directory)
        self.lease_id = self.lock().lease_id
        self.exited = set()
        """The PIDs that are proven to be gone."""

    def run(self, request, after_s=3.0, **environment):
        return super().run(
            request, after_s, has_exited=lambda process: process.pid in self.exited, **environment
        )

    def kill_here(self):
        """Kill the process that `Search` finds, on the host where lockdoctor runs."""
        self.kill()
        self.exited.add(PID)

    def leak_per_request(self):
        self.every(1.0, partial(self.time_out, closes=False))


class Search:
    """A --local that finds every lease in one process."""

    name = "--local"

    def __init__(self, pid=PID, finds=lambda: True):
        self._process = LocalProcess(
            pid=pid, program="orders", user="app", process_id=ProcessId("boot", pid, 1)
        )
        self._finds = finds

    async def poll(self, *, is_last):  # noqa: ARG002
        return ProcessData()

    async def search(self, leases, *_):
        found = replace(self._process, leases=frozenset(leases))
        return ProcessData(local=(found,) if self._finds() else ())


def status(report):
    (lock,) = report.all_locks
    return lock_status(lock)


def session_leaks(report):
    facts = (fact for verdict in report.findings for fact in verdict.evidence)
    return [fact for fact in facts if isinstance(fact, SessionLeak)]
