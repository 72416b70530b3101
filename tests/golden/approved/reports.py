"""The output of `scan`, `show` and `explain`, and of `check` as a table."""

import io
from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from lockdoctor.commands.check.render import write_check
from lockdoctor.commands.manual.explain import explanation_parts, summary_parts
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.locks.locks import Kind, Recipe
from lockdoctor.core.report.report import Report
from lockdoctor.output.terminal.show import show_parts
from lockdoctor.output.terminal.summary import View, scan_parts
from lockdoctor.output.verdict_docs import Explanation
from tests.support.factories.checks import FAILED, a_check_result, a_healthy_lock
from tests.support.factories.output import page
from tests.support.factories.remediation_examples import UNATTENDED
from tests.support.factories.report_examples import (
    a_deadlock,
    a_later_run,
    a_leak,
    a_proven_leak,
    an_election,
    an_undetermined_lock,
    everything,
)
from tests.support.factories.report_examples import a_healthy_lock as a_released_lock
from tests.support.factories.reports import (
    NOON,
    a_key,
    a_lease_sample,
    a_lock,
    a_lock_report,
    a_report,
    a_session,
)

REPORTS: dict[str, Callable[[], Report]] = {
    "leaked_lock": lambda: a_report(a_proven_leak()),
    "nothing_found": lambda: a_report(a_released_lock(), an_election()),
    "everything": everything,
    "empty": a_report,
    "undetermined": lambda: a_report(an_undetermined_lock()),
    "not_decided": lambda: a_report(
        an_undetermined_lock(5, needed_s=44), a_released_lock(), interrupted="Ctrl-C"
    ),
    "later_run": a_later_run,
    "deadlock": a_deadlock,
    "alarm": lambda: _with_alarms(a_report(a_proven_leak())),
    "interrupted": lambda: a_report(a_proven_leak(), interrupted="ended by SIGINT"),
    "many": lambda: a_report(*(a_leak(b"/my-lock/%d" % n) for n in range(60))),
}


def scan(report: Callable[[], Report], width: int) -> str:
    return page(scan_parts(report(), View(details=True)), width)


def summary(report: Callable[[], Report], width: int) -> str:
    return page(scan_parts(report()), width)


def show(report: Callable[[], Report]) -> str:
    return page(show_parts(report(), 80))


def check() -> str:
    out = io.StringIO()
    for unattended in UNATTENDED:
        checked = replace(a_check_result(a_healthy_lock()), remediation=unattended)
        write_check(checked, out, width=80, color=False)
        out.write("-" * 80 + "\n")
    write_check(FAILED, out, width=80, color=False)
    return out.getvalue()


def explain() -> str:
    text = "**Means**: it.\n\n- one\n- two\n\n      a command\n"
    explanation = Explanation("long-ttl", text)
    return (
        page(explanation_parts(explanation)) + "-" * 80 + "\n" + page(summary_parts([explanation]))
    )


def _leak_with_waits() -> Report:
    return a_report(replace(a_leak(waiters=2), waited_s=(45.0, 0.0)))


def _free() -> Report:
    lock = replace(a_lock(), holder=None, waiters=())
    return a_report(a_lock_report(lock, age=None))


def _election() -> Report:
    name = b"/my-lock/leader"
    lock = a_lock(name, holder=a_key(name + b"/1", value=b"node-a"), recipe=Recipe.GO_ELECTION)
    return a_report(a_lock_report(replace(lock, kind=Kind.ELECTION)))


def _seen_earlier() -> Report:
    lock = a_leak(waiters=0)
    trace = lock.holder_trace
    assert trace is not None
    longer = replace(trace, samples=(a_lease_sample(at=NOON - 7200), *trace.samples))
    return a_report(replace(lock, traces={trace.lease_id: longer}))


def _with_alarms(report: Report) -> Report:
    alarms = (ClusterAlarm("CORRUPT", 0), ClusterAlarm("NOSPACE", 0xA1), ClusterAlarm("NEW", 0))
    return replace(report, cluster=replace(report.cluster, alarms=alarms))


SHOWN: dict[str, Callable[[], Report]] = {
    "leak": _leak_with_waits,
    "free": _free,
    "election": _election,
    "earlier_runs": _seen_earlier,
    "session": lambda: a_report(sessions=(a_session(),), prefixes=()),
    "long_queue": lambda: a_report(a_lock_report(a_lock(waiters=34))),
    "undetermined": lambda: a_report(an_undetermined_lock()),
}

PAGES: dict[str, Callable[[], str]] = {
    **{f"scan/{name}": partial(summary, report, 80) for name, report in REPORTS.items()},
    "scan/everything_40": partial(summary, everything, 40),
    **{f"report/{name}": partial(scan, report, 80) for name, report in REPORTS.items()},
    "report/everything_160": partial(scan, everything, 160),
    "report/deadlock_160": partial(scan, a_deadlock, 160),
    **{f"show/{name}": partial(show, report) for name, report in SHOWN.items()},
    "check/table": check,
    "explain/verdict": explain,
}
