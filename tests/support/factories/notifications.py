"""Build notification messages for tests."""

from __future__ import annotations

from lockdoctor.check.health import CheckResult
from lockdoctor.check.notify_findings import collect_notifications
from lockdoctor.check.notify_state import Change, Message, plan_changes
from tests.support.factories.checks import a_check_result, a_leak
from tests.support.factories.reports import NOON, a_lock, a_lock_report, a_verdict

LINK = "https://wiki.example.org/stuck_queues"


def changes_of(checked: CheckResult) -> list[Change]:
    """Return the changes that a check sends when nothing was sent before."""
    current = collect_notifications(checked, with_unknown=False)
    return plan_changes([], current, at=NOON, repeat_s=3600, until=NOON)[0]


def a_message() -> Message:
    """Build a message from 11 warnings followed by one critical leak."""
    names = [
        b"/my-lock/<nightly>*@everyone",
        *(b"/my-lock/job-%d" % number for number in range(10)),
    ]
    locks = [a_lock(name) for name in names]
    warnings = [a_lock_report(lock, a_verdict(lock=lock)) for lock in locks]
    changes = changes_of(a_check_result(*warnings, a_leak()))
    return Message(cluster="prod_eu", changes=changes, at=NOON, repeat_s=3600, page_url=LINK)
