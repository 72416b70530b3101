"""The screen for several findings, the screen for none, and a cycle on the web page."""

import html
import re
from collections.abc import Callable
from functools import cache, partial

from msgspec.structs import replace

from lockdoctor.core.evidence.code import CodePlace
from lockdoctor.core.evidence.process_data import Listener, LocalProcess, LogLocation, SessionState
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, Scope
from lockdoctor.core.report.code_list import CodeList, ListedPlace, ListedStack, StackBasis
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.core.rules.memory_rules import add_memory_findings
from lockdoctor.output.html.page import render_overview
from lockdoctor.output.terminal.summary import scan_parts
from lockdoctor.processes.correlate import add_local_evidence
from lockdoctor.processes.source_types import ProcessData
from tests.golden.approved.holds import TWELVE_HOLDS, with_holds
from tests.golden.approved.incidents import NOW, jobs, sampled, scanned, take
from tests.support.factories.offers import HOLDS_BY_SITUATION, a_leak
from tests.support.factories.output import page
from tests.support.factories.reports import a_report
from tests.support.fakes.cluster import FakeCluster


def _key(name: str, lease_id: LeaseId) -> bytes:
    return b"/plant/%s/%x" % (name.encode(), lease_id)


def _hold(cluster: FakeCluster, *names: str) -> LeaseId:
    lease_id = cluster.session(15)
    for name in names:
        cluster.put(_key(name, lease_id), lease_id=lease_id)
    return lease_id


def _retry(cluster: FakeCluster, name: str, lease_id: LeaseId) -> None:
    for second in range(1, 60, 5):
        cluster.at(NOW + second, partial(cluster.put, _key(name, lease_id), lease_id=lease_id))
        cluster.at(NOW + second + 3, partial(cluster.delete, _key(name, lease_id)))


def plant(cluster: FakeCluster) -> None:
    """A deadlock, a cycle of retries, a leader with two locks, three holds and a session leak."""
    first, second = _hold(cluster, "bins/4"), _hold(cluster, "orders/9")
    cluster.put(_key("orders/9", first), lease_id=first)
    cluster.put(_key("bins/4", second), lease_id=second)
    first, second = _hold(cluster, "belts/1"), _hold(cluster, "belts/2")
    _retry(cluster, "belts/2", first)
    _retry(cluster, "belts/1", second)
    leader = _hold(cluster, "bins/12", "bins/8")
    cluster.put(_key("planner", leader), b"mixer-2", leader)
    for name in ("orders/7", "orders/7", "ovens/2", "gates/1"):
        _hold(cluster, name)
    for at in range(-40, 60, 2):
        cluster.at(NOW + at, partial(cluster.session, 15))


_DEFERRED = {"fact": "release is deferred", "is_deferred": True}
_PLANT_CODE = {
    b"orders": (
        ListedPlace(
            "intake/tickets.go", 16, "book", "can return at line 31 without Unlock", is_finding=True
        ),
        ListedPlace("intake/amend.go", 21, "amend", **_DEFERRED),
    ),
    b"bins": (ListedPlace("mixer/tasks.go", 20, "perform", "passes the name to with"),),
    b"ovens": (ListedPlace("kiln/fire.py", 26, "preheat", "passes the name to take"),),
}
_UNREAD = {
    "why_unread": "some of its memory is swapped out",
    "pprof_listeners": (Listener(6060, "[::1]"),),
}
_FRAMES = CodePlace("mixer/silo.go", 55, "outload"), CodePlace("mixer/tasks.go", 22, "perform")


def _search(report: Report, processes: tuple[LocalProcess, ...]) -> Report:
    return add_memory_findings(add_local_evidence(report, ProcessData(local=processes)), Policy())


@cache
def searched_plant() -> Report:
    """Return the plant's report as after --local --source. The holder of gates/1 is elsewhere."""
    report = sampled(plant, b"/plant/")
    locks = {it.lock.name.removeprefix(b"/plant/").decode(): it.lock for it in report.flagged_locks}

    def leases(*names: str) -> frozenset[LeaseId]:
        return frozenset(locks[name].holder.lease_id for name in names)

    def go(pid: int, program: str, held: frozenset[LeaseId], **fields: object) -> LocalProcess:
        logs = (LogLocation((f"/var/log/plant/{program}-{pid % 10}.log",)),)
        return LocalProcess(
            pid=pid, program=program, user="app", is_go=True, leases=held, logs=logs, **fields
        )

    dropped = leases("orders/7") | {session.trace.lease_id for session in report.sessions}
    states = frozendict.fromkeys(dropped, SessionState.DROPPED)
    processes = (
        go(376, "intake", dropped | leases("orders/9"), sessions=states),
        go(451, "mixer", leases("bins/4", "belts/1"), **_UNREAD),
        go(437, "mixer", leases("bins/12", "belts/2")),
        LocalProcess(
            pid=512,
            program="python3",
            script="fire.py",
            user="app",
            int_leases=leases("ovens/2"),
            logs=(LogLocation(("journalctl", "-u", "kiln")),),
        ),
    )
    code = {
        lock.id: CodeList(places=places)
        for lock in locks.values()
        if (places := _PLANT_CODE.get(lock.name.split(b"/")[2]))
    }
    stacks = (ListedStack(_FRAMES, StackBasis.FUNCTION),)
    code[locks["bins/12"].id] = replace(code[locks["bins/12"].id], stacks=stacks)
    return replace(
        _search(report, processes),
        user_flags=UserFlags(has_local=True, is_in_project=True, source="."),
        source_root=".",
        lock_code=code,
        session_code=CodeList(
            places=(ListedPlace("latch/latch.go", 42, "Take", "can return without Close"),),
            fix="add `session.Close()` before line 48.",
            fixed_function="Take",
        ),
    )


def _beside_idle_sessions(cluster: FakeCluster, held: int, idle: int) -> None:
    jobs(cluster, 1.0, NOW + 100.0, b"/plant/orders/1")
    for number in range(held):
        _hold(cluster, f"bins/{number}")
    for _ in range(idle):
        cluster.session(15)


def few_dropped_sessions(held: int, idle: int) -> Report:
    """Four of the old, idle sessions were dropped, and nothing is known of the others."""
    report = sampled(partial(_beside_idle_sessions, held=held, idle=idle), b"/plant/")
    keyless = [session.trace.lease_id for session in report.sessions]
    states = frozendict.fromkeys(keyless[:4], SessionState.DROPPED)
    intake = LocalProcess(
        pid=376, program="intake", user="app", leases=frozenset(keyless), sessions=states
    )
    return _search(report, (intake,))


def deep_in_a_repository() -> Report:
    """Return the plant's report with long paths, many ports, and one stack for two locks."""
    report = searched_plant()

    def move(code: CodeList) -> CodeList:
        places = (replace(it, file=f"services/plant/internal/{it.file}") for it in code.places)
        return replace(code, places=tuple(places))

    code = {lock: move(it) for lock, it in report.lock_code.items()}
    ids = {lock.name: lock for lock in code}
    code[ids[b"/plant/bins/8"]] = code[ids[b"/plant/bins/12"]]
    ports = tuple(Listener(port, "127.0.0.1") for port in range(6060, 6066))
    processes = (
        replace(it, pprof_listeners=ports) if it.pprof_listeners else it
        for it in report.local_processes
    )
    return replace(report, lock_code=code, local_processes=tuple(processes))


def one_hung_lock() -> Report:
    return with_holds([TWELVE_HOLDS[2]], has_session_leak=False)


def a_thousand_leaks() -> Report:
    return a_report(*(a_leak(f"cart/{number}") for number in range(1000)), prefixes=(b"/l/",))


def each_group() -> Report:
    holds = (build(name) for name, build in HOLDS_BY_SITUATION.items())
    return a_report(*holds, prefixes=(b"/l/",))


_JOBS = b"/plant/bins/12", b"/plant/ovens/2"


def _running_jobs(cluster: FakeCluster) -> None:
    jobs(cluster, 1.0, NOW + 100.0, b"/plant/orders/1")
    for name in _JOBS:
        cluster.at(NOW - 300.0, partial(take, cluster, name))
    cluster.at(NOW - 300.0, partial(take, cluster, b"/plant/bins/12"))
    leader = cluster.session(15)
    cluster.put(_key("planner", leader), b"mixer-2", leader)


def declared_jobs(prefix: bytes) -> Report:
    limits = Limits(max_hold_s=2 * 86_400.0)
    tables = (ConfigTable(name, limits, scope=Scope.NAME) for name in _JOBS)
    return scanned(_running_jobs, prefix=prefix, policy=Policy(tables=tuple(tables)))


def cycle_of_six(cluster: FakeCluster) -> None:
    """Six sessions each hold one lock and wait for the next one's."""
    sessions = [_hold(cluster, f"bins/{number}") for number in range(6)]
    for number, lease_id in enumerate(sessions):
        cluster.put(_key(f"bins/{(number + 1) % 6}", lease_id), lease_id=lease_id)


def _web_text(report: Report) -> str:
    """Return the words of the page's steps and findings, one block to a line."""
    markup = "".join(map(str, filter(None, render_overview(report))))
    markup = markup[markup.index("<h2>Next") :]
    markup = re.sub(r"<(figure|svg|details|button)\b.*?</\1>", "", markup, flags=re.DOTALL)
    text = re.sub(r"</(h\d|p|li|dt|dd)>|<br>", "\n", re.sub("<small>|</b>", " ", markup))
    return html.unescape(re.sub("<[^>]*>", "", text))


def _scan(report: Callable[[], Report], width: int) -> str:
    return page(scan_parts(report()), width)


PAGES: dict[str, Callable[[], str]] = {
    **{f"several/plant_{width}": partial(_scan, searched_plant, width) for width in (80, 100)},
    "several/plant_unsearched": partial(_scan, partial(sampled, plant, b"/plant/"), 100),
    "several/plant_long_paths": partial(_scan, deep_in_a_repository, 100),
    "several/few_dropped_sessions": partial(_scan, partial(few_dropped_sessions, 2, 100), 100),
    "incidents/only_dropped_sessions": partial(_scan, partial(few_dropped_sessions, 0, 7), 100),
    "several/a_thousand_leaks": partial(_scan, a_thousand_leaks, 80),
    **{
        f"several/twelve_holds_{width}": partial(_scan, partial(with_holds, TWELVE_HOLDS), width)
        for width in (80, 100)
    },
    "several/lock_and_its_waiters": partial(_scan, partial(with_holds, TWELVE_HOLDS[:1]), 100),
    "incidents/one_hung_lock": partial(_scan, one_hung_lock, 80),
    "several/each_group": partial(_scan, each_group, 100),
    "several/cycle_of_six_web": lambda: _web_text(sampled(cycle_of_six, b"/plant/")),
    "incidents/declared_jobs": partial(_scan, partial(declared_jobs, b"/plant/"), 80),
    "incidents/declared_jobs_with_map": partial(_scan, partial(declared_jobs, b""), 80),
}
