"""What `check` prints for a monitoring system."""

from __future__ import annotations

import io
from collections.abc import Callable
from contextlib import redirect_stdout
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from msgspec.structs import replace

from lockdoctor.analysis.findings import LockReport
from lockdoctor.check.changes import ChangePrinter
from lockdoctor.check.health import CheckOutcome, CheckResult, ClusterChecks
from lockdoctor.check.nagios import write_nagios
from lockdoctor.check.notify_findings import collect_notifications, make_test_change
from lockdoctor.check.notify_messages import format_body, format_title
from lockdoctor.check.notify_state import (
    Change,
    ChangeKind,
    CurrentNotifications,
    plan_changes,
    release_claims,
)
from lockdoctor.check.prometheus import write_prometheus
from lockdoctor.evidence.coverage import CoverageGap, Part
from lockdoctor.evidence.holds import KeptOut
from lockdoctor.locks.alarms import ClusterAlarm
from lockdoctor.model.verdict import Confidence, VerdictKind
from tests.support.factories.checks import (
    FAILED,
    LIMITS,
    a_check_result,
    a_duplicate,
    a_healthy_lock,
    a_leak,
    a_pile_up,
    a_suspect,
    some_clusters,
)
from tests.support.factories.remediation_examples import UNATTENDED
from tests.support.factories.report_examples import a_later_run, an_accepted_leak
from tests.support.factories.reports import NOON, a_lock, a_lock_report, a_verdict


def _unproven_first_run() -> CheckOutcome:
    verdict = a_verdict(VerdictKind.ETERNAL_LOCK, confidence=Confidence.POSSIBLE)
    return a_check_result(a_lock_report(None, verdict), past_runs=0)


def _with_coverage_gap() -> CheckOutcome:
    failed = CoverageGap(
        what=Part.LEASES, count=3, why="etcd did not answer in time.", is_failure=True
    )
    return a_check_result(
        a_healthy_lock(), coverage_gaps=(failed,), problems=("Cannot write a.prom: x",)
    )


def _alarm() -> CheckOutcome:
    checkup = a_check_result(a_leak())
    cluster = replace(checkup.report.cluster, alarms=(ClusterAlarm("NOSPACE", 0xA1),))
    return replace(checkup, report=replace(checkup.report, cluster=cluster))


CHECKS: dict[str, Callable[[], CheckOutcome]] = {
    "leak": lambda: a_check_result(a_leak(), a_healthy_lock(), limits=LIMITS),
    "suspect_young": lambda: a_check_result(a_suspect()),
    "suspect_old": lambda: a_check_result(a_suspect(held_s=3700.0, warns=True)),
    "blocking": lambda: a_check_result(a_suspect(waiters=5, gave_up=180)),
    "groups": lambda: a_check_result(a_suspect(), group_verdicts=(a_pile_up(), a_duplicate())),
    "healthy": lambda: a_check_result(a_healthy_lock()),
    "first_run": lambda: a_check_result(a_healthy_lock(), past_runs=0),
    "first_run_leak": lambda: a_check_result(a_leak(), past_runs=0),
    "first_run_doubt": _unproven_first_run,
    "no_history": lambda: a_check_result(a_healthy_lock(), past_runs=None),
    "not_seen": _with_coverage_gap,
    "timed_out": lambda: a_check_result(
        a_healthy_lock(), interrupted="stopped by `--timeout 30s` while reading the leases"
    ),
    "failed": lambda: FAILED,
    "gone": lambda: a_check_result(
        resolved=a_later_run().resolved, notes=("A new one was begun.",)
    ),
    "accepted": lambda: a_check_result(an_accepted_leak()),
    "alarm": _alarm,
    "clusters": some_clusters,
    "clusters_ok": lambda: ClusterChecks(
        by_name={"ams1": a_check_result(a_healthy_lock())}, took_s=1
    ),
    "treated": lambda: replace(a_check_result(a_leak()), remediation=UNATTENDED[1]),
    "not_treated": lambda: replace(a_check_result(a_leak()), remediation=UNATTENDED[2]),
}


def nagios(checked: Callable[[], CheckOutcome]) -> str:
    out = io.StringIO()
    write_nagios(checked(), out)
    return out.getvalue()


def prometheus_help() -> str:
    """Return the HELP line of each metric. Other tests assert the values."""
    out = io.StringIO()
    write_prometheus(replace(a_check_result(a_leak()), remediation=UNATTENDED[1]), out, {})
    lines = out.getvalue().splitlines(keepends=True)
    return "".join(line for line in lines if line.startswith("# HELP"))


def message(reported: Callable[[], list[Change]]) -> str:
    """Return the title and the body of a notification."""
    changes = reported()
    return f"{format_title('ams1', changes)}\n\n{format_body(changes, 'https://wiki.example.org/locks')}\n"


def _reported(*locks: LockReport, **fields: Any) -> list[Change]:
    return _changes(a_check_result(*locks, **fields))


def _changes(checked: CheckResult) -> list[Change]:
    return plan_changes([], collect_notifications(checked, with_unknown=True), **_times(NOON))[0]


def _many() -> list[Change]:
    locks = [a_lock(b"/my-lock/job-%d" % number) for number in range(11)]
    return _reported(*(a_lock_report(lock, a_verdict(lock=lock)) for lock in locks), a_leak())


def _resolved() -> list[Change]:
    """Return the changes of the next check, which finds nothing."""
    reported, until = _many(), NOON + 60
    rows = plan_changes(
        [],
        CurrentNotifications(notifications=tuple(c.notification for c in reported)),
        **_times(until),
    )[1]
    stored = release_claims(rows, reported, until=until, sent_at=NOON)
    return plan_changes(
        stored, CurrentNotifications(notifications=(), prefixes=(b"/",)), **_times(until)
    )[0]


def _reminder() -> list[Change]:
    """Return the changes of a check that repeats the same findings hours later."""
    return [replace(change, kind=ChangeKind.REMINDER) for change in _many()]


def _times(until: float) -> dict[str, float]:
    return {"at": NOON, "repeat_s": 3600.0, "until": until}


def _blocking_and_eternal() -> list[Change]:
    lock = a_lock(waiters=2)
    kind, confidence = VerdictKind.BLOCKED_QUEUE, Confidence.PROVEN
    verdict = a_verdict(kind, confidence=confidence, lock=lock, evidence=(KeptOut(11_000.0),))
    no_lease = a_verdict(VerdictKind.ETERNAL_LOCK, lock=a_lock(b"/my-lock/mail"))
    return _reported(
        a_lock_report(lock, verdict), a_lock_report(a_lock(b"/my-lock/mail"), no_lease)
    )


MESSAGES: dict[str, Callable[[], list[Change]]] = {
    "one": lambda: _reported(a_leak()),
    "blocking": lambda: _reported(a_suspect(waiters=5, gave_up=180)),
    "groups": lambda: _reported(group_verdicts=(a_pile_up(), a_duplicate())),
    "many": _many,
    "question": _blocking_and_eternal,
    "gone": _resolved,
    "reminder": _reminder,
    "treated": lambda: _changes(replace(a_check_result(a_leak()), remediation=UNATTENDED[1])),
    "unknown": lambda: _reported(a_healthy_lock(), interrupted="stopped by `--timeout 30s`"),
    "test": lambda: [make_test_change(NOON)],
}


def mails(*checks: CheckOutcome, every_s: float = 300.0) -> str:
    """Return what `check --changes` prints for a series of results."""
    with TemporaryDirectory() as directory, redirect_stdout(io.StringIO()) as out:
        printer = ChangePrinter(job="job", history=Path(directory) / "history")
        for number, check in enumerate(checks):
            out.write(f"--- check {number + 1}\n")
            printer.print_changes(check, "ams1", NOON + number * every_s)
    return out.getvalue()


def _incident() -> str:
    export = a_suspect(b"/my-lock/export", held_s=3700.0, warns=True)
    return mails(
        a_check_result(export),
        a_check_result(export, a_suspect(b"/my-lock/orders", waiters=2, gave_up=41)),
        a_check_result(export, a_leak()),
        FAILED,
        a_check_result(export),
        a_check_result(),
    )


MAILS: dict[str, Callable[[], str]] = {
    "incident": _incident,
    "reminder": lambda: mails(*[CHECKS["alarm"]()] * 2, every_s=4 * 3600.0),
    "groups": lambda: mails(CHECKS["groups"](), a_check_result()),
    "many": lambda: mails(
        a_check_result(*(a_suspect(b"/my-lock/job-%d" % n, waiters=1) for n in range(9)))
    ),
    "treated": lambda: mails(a_check_result(a_leak()), CHECKS["treated"]()),
}

PAGES: dict[str, Callable[[], str]] = {
    **{f"nagios/{name}": partial(nagios, checked) for name, checked in CHECKS.items()},
    **{f"message/{name}": partial(message, changes) for name, changes in MESSAGES.items()},
    **{f"changes/{name}": page for name, page in MAILS.items()},
    "prometheus/help": prometheus_help,
}
