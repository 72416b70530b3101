"""Run `check --changes` as cron would, with real scans and a real history, on the fake cluster."""

import contextlib
import io
from datetime import UTC, datetime
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.commands.check.changes import ChangePrinter
from lockdoctor.commands.check.health import CheckResult, FailedCheck
from lockdoctor.commands.check.job import Job
from lockdoctor.commands.check.metrics import MetricLimits
from lockdoctor.core.analysis.accepted_findings import apply_acceptances
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, Scope
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.errors import ClusterError, OutputError
from lockdoctor.scan.request import ScanMode, ScanRequest
from tests.support.fakes.cluster import FakeClock, FakeCluster
from tests.support.scan.scenario import CRON_S, Scenario

TTL_S = 240


def a_job(directory: Path, name: str = "job", **fields) -> Job:
    """Build the job of one unnamed cluster, with its history and fallback file in a directory."""
    defaults = {
        "id": f"{name} line",
        "clusters": {"": name},
        "history": directory / "history",
        "fallback": directory / "spare",
    }
    return Job(**defaults | fields)


class Locks(FakeCluster):
    """A cluster whose clients use Go's mutex."""

    def join(self, name: bytes) -> int:
        """Open a session, and acquire a lock or queue for it."""
        lease_id = self.session(TTL_S)
        self.put(b"%s/%x" % (name, lease_id), lease_id=lease_id)
        return lease_id

    def block(self, name: bytes) -> list[int]:
        """Leak a lock, with one waiter behind it."""
        return [self.join(name), self.join(name)]

    def close_sessions(self, *lease_ids: int) -> None:
        """Close some sessions."""
        for lease_id in lease_ids:
            self.revoke(lease_id)


class FullDisk(io.StringIO):
    """An output that takes nothing."""

    def write(self, _: str) -> int:
        raise OSError(28, "No space left on device")


class CronJob:
    """One crontab line. Change `tables` or `acceptances` to edit its config file."""

    def __init__(self, directory, cluster=None, name="job", prefix=b"/l/", label="prod"):
        self.cluster = cluster or Locks(FakeClock())
        self.job, self.prefix, self.label = a_job(directory, name), prefix, label
        self.tables, self.acceptances = {}, ()
        self.scans_sessions = False

    def set_limits(self, name: bytes, **limits) -> None:
        """Write a lock's [[lock]] table."""
        self.tables[name] = ConfigTable(name, Limits(**limits), scope=Scope.NAME)

    def check(self):
        """Check the cluster now."""
        clock = self.cluster.clock
        request = ScanRequest(
            prefixes=(self.prefix,),
            policy=Policy(tables=tuple(self.tables.values()), is_alerting=True),
            window_s=0.0,
            scans_sessions=self.scans_sessions,
            mode=ScanMode.CHECK,
            uses_verdict_cache=True,
            acceptances=self.acceptances,
        )
        scenario = Scenario(self.job.history.parent, self.cluster, reads_metrics=True)
        scenario.history = self.job.history
        try:
            report = scenario.run(request)
        except ClusterError as error:
            return FailedCheck(at=clock.now(), took_s=0.0, reason=str(error))
        report = replace(report, user_flags=UserFlags(prefixes=(self.prefix.decode(),)))
        today = datetime.fromtimestamp(clock.now(), UTC).date()
        return CheckResult(
            report=apply_acceptances(report, self.acceptances, today),
            took_s=0.0,
            limits=MetricLimits(warning={}, critical={}),
            first_run_unknown=False,
            policy=request.policy,
            acceptances=self.acceptances,
        )

    def mail(self, check=None, *, is_lost=False) -> str:
        """Return what cron mails for a check, by default one that runs now."""
        check = check or self.check()
        out = FullDisk() if is_lost else io.StringIO()
        with contextlib.redirect_stdout(out), contextlib.suppress(OutputError):
            ChangePrinter().print_changes(self.job, check, self.label, self.cluster.clock.now())
        return out.getvalue()

    def run_for(self, minutes: int) -> dict[int, str]:
        """Check every five minutes, and return the mails by the minutes until each."""
        mails = {}
        for minute in range(5, minutes + 1, 5):
            self.cluster.clock.advance(CRON_S)
            mails[minute] = self.mail()
        return {minute: mail for minute, mail in mails.items() if mail}
