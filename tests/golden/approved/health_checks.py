"""What `check` prints for a monitoring system."""

import io
from collections.abc import Callable, Iterator
from contextlib import redirect_stdout
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from lockdoctor.commands.check.changes import ChangePrinter
from lockdoctor.commands.check.health import CheckOutcome, CheckResult, ClusterChecks
from lockdoctor.commands.check.nagios import write_nagios
from lockdoctor.commands.check.notify.messages import format_chat
from lockdoctor.commands.check.notify.notifier import build_test_message
from lockdoctor.commands.check.prometheus import write_prometheus
from lockdoctor.config.file import Config
from lockdoctor.core.evidence.coverage import CoverageGap, Part
from lockdoctor.core.evidence.holds import KeptOut
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.model.verdict import Confidence, VerdictKind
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
from tests.support.factories.notifications import REPEAT_S, Recipient
from tests.support.factories.remediation_examples import UNATTENDED
from tests.support.factories.report_examples import a_later_run, an_accepted_leak
from tests.support.factories.reports import NOON, a_lock, a_lock_report, a_verdict
from tests.support.scan.cron_jobs import CronJob, a_job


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


def message(*checks: Callable[[], CheckResult]) -> str:
    """Return the title and the body of the notification for the last of some checks."""
    recipient = Recipient(cluster="ams1")
    for number, check in enumerate(checks):
        last = recipient.receive(check(), NOON + number * REPEAT_S)
    title, body, _ = format_chat(last)
    return f"{title}\n\n{body}\n"


def _many() -> CheckResult:
    locks = [a_lock(b"/my-lock/job-%d" % number) for number in range(11)]
    return a_check_result(*(a_lock_report(lock, a_verdict(lock=lock)) for lock in locks), a_leak())


def _blocking_and_eternal() -> CheckResult:
    lock = a_lock(waiters=2)
    kind, confidence = VerdictKind.BLOCKED_QUEUE, Confidence.PROVEN
    verdict = a_verdict(kind, confidence=confidence, lock=lock, evidence=(KeptOut(11_000.0),))
    no_lease = a_verdict(VerdictKind.ETERNAL_LOCK, lock=a_lock(b"/my-lock/mail"))
    return a_check_result(
        a_lock_report(lock, verdict), a_lock_report(a_lock(b"/my-lock/mail"), no_lease)
    )


MESSAGES: dict[str, tuple[Callable[[], CheckResult], ...]] = {
    "one": (lambda: a_check_result(a_leak()),),
    "blocking": (CHECKS["blocking"],),
    "groups": (CHECKS["groups"],),
    "many": (_many,),
    "question": (_blocking_and_eternal,),
    "gone": (_many, a_check_result),
    "reminder": (_many, _many),
    "treated": (CHECKS["treated"],),
    "unknown": (CHECKS["timed_out"],),
}


def mails(*checks: CheckOutcome, every_s: float = 300.0) -> str:
    """Return what `check --changes` prints for a series of results."""
    with TemporaryDirectory() as directory, redirect_stdout(io.StringIO()) as out:
        job = a_job(Path(directory))
        for number, check in enumerate(checks):
            out.write(f"--- check {number + 1}\n")
            ChangePrinter().print_changes(job, check, "ams1", NOON + number * every_s)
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


def _story(play: Callable[[CronJob], Iterator[dict[int, str]]]) -> str:
    """Return the mails that a scenario causes on the fake cluster."""
    with TemporaryDirectory() as directory:
        cron = CronJob(Path(directory), prefix=b"/locks/", label="production")
        cron.run_for(5)
        return "".join(f"--- mail\n{mail}" for mails in play(cron) for mail in mails.values())


def _returning_leak(cron: CronJob) -> Iterator[dict[int, str]]:
    for minutes in (35, 55, 20):
        leases = cron.cluster.block(b"/locks/reserve")
        yield cron.run_for(minutes)
        cron.cluster.close_sessions(*leases)
    cron.cluster.block(b"/locks/reserve")
    yield cron.run_for(15)
    cron.set_limits(b"/locks/reserve", max_hold_s=5400.0)
    yield cron.run_for(5)


def _tenants(cron: CronJob) -> Iterator[dict[int, str]]:
    leases = [cron.cluster.join(b"/locks/tenants/7/billing")]
    yield cron.run_for(70)
    for tenants in ([3], [4], [10, 11, 12, 13], [20]):
        for tenant in tenants:
            leases += cron.cluster.block(b"/locks/tenants/%d/billing" % tenant)
        yield cron.run_for(20)
    cron.cluster.close_sessions(*leases)
    yield cron.run_for(5)


MAILS: dict[str, Callable[[], str]] = {
    "incident": _incident,
    "returning": partial(_story, _returning_leak),
    "tenants": partial(_story, _tenants),
    "reminder": lambda: mails(*[CHECKS["alarm"]()] * 2, every_s=4 * 3600.0),
    "groups": lambda: mails(CHECKS["groups"](), a_check_result()),
    "many": lambda: mails(
        a_check_result(*(a_suspect(b"/my-lock/job-%d" % n, waiters=1) for n in range(9)))
    ),
    "treated": lambda: mails(a_check_result(a_leak()), CHECKS["treated"]()),
}

PAGES: dict[str, Callable[[], str]] = {
    **{f"nagios/{name}": partial(nagios, checked) for name, checked in CHECKS.items()},
    **{f"message/{name}": partial(message, *checks) for name, checks in MESSAGES.items()},
    **{f"changes/{name}": page for name, page in MAILS.items()},
    "message/test": lambda: format_chat(build_test_message("ams1", Config(), NOON)).title + "\n",
    "prometheus/help": prometheus_help,
}
