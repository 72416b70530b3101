"""Build notification messages for tests."""

from lockdoctor.commands.check.health import AnyCheckResult
from lockdoctor.commands.check.notify.findings import Audience, collect_notifications
from lockdoctor.commands.check.notify.model import Message
from lockdoctor.commands.check.notify.state_machine import plan_alerts, record_notified
from lockdoctor.commands.check.notify.tracking import Observation
from lockdoctor.core.model.notifications import AlertRecord, ConfirmedRevoke
from lockdoctor.core.report.findings import LockReport
from tests.support.factories.checks import a_check_result, a_leak
from tests.support.factories.reports import NOON, a_key, a_lock, a_lock_report, a_verdict

LINK = "https://wiki.example.org/stuck_queues"
REPEAT_S = 4 * 3600.0

PEOPLE = Audience(is_people=True)
PROGRAM = Audience(is_people=False)


class Recipient:
    """One destination, whose record is kept in memory."""

    def __init__(self, audience: Audience = PEOPLE, cluster: str = "prod_eu") -> None:
        self.record, self._audience, self._cluster = AlertRecord(), audience, cluster
        self.confirmed_revokes: list[ConfirmedRevoke] = []

    def receive(self, check: AnyCheckResult, at: float = NOON, *, fails: bool = False) -> Message:
        """Return the message for a check. It may have no alerts."""
        notifications = collect_notifications(check, self._audience)
        seen = Observation(
            notifications=notifications,
            check=check,
            audience=self._audience,
            at=at,
            confirmed_revokes=self.confirmed_revokes,
        )
        self.record, alerts, still_open = plan_alerts(self.record, seen, REPEAT_S)
        if not fails:
            self.confirm(alerts, at)
        return Message(
            cluster=self._cluster,
            alerts=alerts,
            still_open=still_open,
            check=seen.result,
            at=at,
            repeat_s=REPEAT_S,
            page_url=LINK,
        )

    def confirm(self, alerts, at: float = NOON) -> None:
        """Record that some alerts were told."""
        self.record = record_notified(self.record, alerts, at)

    def revoke_at_prompt(self, report: LockReport, after_s: float) -> None:
        """Record that a person revoked a lock's holder some time after noon."""
        lock = report.lock
        revoke = ConfirmedRevoke(lock_name=lock.name, hold=lock.holder.hold, at=NOON + after_s)
        self.confirmed_revokes.append(revoke)

    def events(self, check: AnyCheckResult, after_s: float = 0.0, **options) -> list[str]:
        """Return the event of each alert in the message for a check some time after noon."""
        alerts = self.receive(check, NOON + after_s, **options).alerts
        return [alert.event.value for alert in alerts]


def many_findings() -> AnyCheckResult:
    """Build a check with 11 warnings followed by one critical leak."""
    names = [
        b"/my-lock/<nightly>*@everyone",
        *(b"/my-lock/job-%d" % number for number in range(10)),
    ]
    locks = [
        a_lock(name, holder=a_key(lock=name, lease_id=0x100 + number))
        for number, name in enumerate(names)
    ]
    warnings = [a_lock_report(lock, a_verdict(lock=lock)) for lock in locks]
    return a_check_result(*warnings, a_leak())


def a_message() -> Message:
    """Build the first message to people about `many_findings`."""
    return Recipient().receive(many_findings())
