"""The screens of scan, list and show for simulated incidents, analyzed by the real rules."""

import itertools
import tempfile
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy
from lockdoctor.core.model.prior_runs import ClockAnchor
from lockdoctor.core.model.run_record import ForceReleasedHold
from lockdoctor.core.report.report import Report
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.output.terminal.show import show_parts
from lockdoctor.output.terminal.summary import View, list_parts, scan_parts
from lockdoctor.scan.bootstrap import run_request
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest, Subject
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.factories.output import page
from tests.support.fakes.cluster import START, FakeClock, FakeCluster

ORDERS = b"/my-lock/orders"
NOW = START + 3600.0
LIMIT = Policy(overrides=Limits(max_hold_s=300.0))


def take(cluster: FakeCluster, name: bytes = ORDERS, ttl_s: int = 15) -> LeaseId:
    """Queue for a lock as Go's mutex does, and return the new session's lease ID."""
    lease_id = cluster.session(ttl_s)
    cluster.put(b"%s/%x" % (name, lease_id), lease_id=lease_id)
    return lease_id


def jobs(cluster: FakeCluster, lasting_s: float, until: float, name: bytes = ORDERS) -> None:
    """Schedule back-to-back jobs that each hold the lock for `lasting_s`."""
    at = START + 1.0
    while at + lasting_s < until:
        cluster.at(at, partial(_job, cluster, name, lasting_s, at))
        at += lasting_s + 1.0


def _job(cluster: FakeCluster, name: bytes, lasting_s: float, at: float) -> None:
    lease_id = take(cluster, name)
    cluster.at(at + lasting_s, lambda: cluster.revoke(lease_id))


def writes(cluster: FakeCluster) -> None:
    """Write an unrelated key every second, as a busy cluster does."""
    for second in range(3700):
        cluster.at(START + second, lambda: cluster.put(b"/data/x"))


def no_lock(cluster: FakeCluster) -> None:
    """The cluster has data but no locks."""
    cluster.put(b"/config/web", value=b"{}")


def one_long_job(cluster: FakeCluster) -> None:
    """A backup has held its lock for half an hour, with no waiters."""
    cluster.at(NOW - 1800.0, lambda: take(cluster, b"/my-lock/backup"))


def a_queue_of_jobs(cluster: FakeCluster) -> None:
    """Reports take 75s each, and two more are waiting."""
    writes(cluster)
    jobs(cluster, 75.0, NOW - 50.0, b"/my-lock/report")
    for wait_s in (45.0, 40.0, 30.0):
        cluster.at(NOW - wait_s, lambda: take(cluster, b"/my-lock/report"))


def a_leak(cluster: FakeCluster) -> None:
    """Orders took 2s each until one never unlocked. Requests now wait 5s and give up."""
    writes(cluster)
    jobs(cluster, 2.0, NOW - 500.0)
    cluster.at(NOW - 480.0, lambda: take(cluster))
    for attempt in range(250):
        at = NOW - 470.0 + 2 * attempt
        cluster.at(at, partial(_give_up, cluster, at))


def a_returning_leak(cluster: FakeCluster) -> None:
    """An operator released the leaked lock six minutes ago, and the service leaked it again."""
    a_leak(cluster)
    cluster.at(NOW - 380.0, lambda: take(cluster))


def _give_up(cluster: FakeCluster, at: float) -> None:
    lease_id = take(cluster)
    cluster.at(at + 5.0, lambda: cluster.revoke(lease_id))


def a_deadlock(cluster: FakeCluster) -> None:
    """Two sessions each hold one lock and wait for the other."""
    first, second = cluster.session(15), cluster.session(15)
    names = (b"/my-lock/stock", b"/my-lock/price")
    for lease_id, order in ((first, names), (second, names[::-1])):
        cluster.put(b"%s/%x" % (order[0], lease_id), lease_id=lease_id)
    for lease_id, order in ((first, names), (second, names[::-1])):
        cluster.put(b"%s/%x" % (order[1], lease_id), lease_id=lease_id)


def a_dead_queue(cluster: FakeCluster) -> None:
    """Every client dies before it acquires the lock, so only lease expiry moves the queue."""
    for attempt in range(60):
        cluster.at(NOW - 60.0 + 3 * attempt, partial(_die, cluster))


def _die(cluster: FakeCluster) -> None:
    lease_id = cluster.grant(10)
    cluster.put(b"%s/%x" % (ORDERS, lease_id), lease_id=lease_id)


def many_held(cluster: FakeCluster) -> None:
    """Each user's cart is locked while they shop. Three users have a second tab waiting."""
    for number in range(500):
        at = NOW - 600.0 + number
        cluster.at(at, partial(take, cluster, b"/my-lock/cart/%d" % number, 60))
    for number in (7, 70, 300):
        cluster.at(NOW - 20.0, partial(take, cluster, b"/my-lock/cart/%d" % number, 60))


def scanned(
    set_up: Callable[[FakeCluster], None],
    *,
    prefix: bytes = b"/my-lock/",
    policy: Policy | None = None,
    is_freed: bool = False,
) -> Report:
    """Scan now. With a policy or `is_freed`, also scan seven minutes earlier."""

    async def scenario(directory: Path) -> Report:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        set_up(cluster)
        request = ScanRequest(
            prefixes=(prefix,),
            policy=policy or Policy(),
            window_s=60.0,
            scans_sessions=True,
            mode=ScanMode.SCAN,
        )
        for moment in (NOW - 400.0, NOW) if policy or is_freed else (NOW,):
            await clock.sleep(moment - clock.now())
            anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
            with open_history(directory / "history", anchor) as history:
                report = await scan(request, ScanEnvironment(cluster, clock, history=history))
            if is_freed and moment < NOW:
                holder = next(lock.lock.holder for lock in report.all_locks if lock.lock.holder)
                freed = ForceReleasedHold(holder.hold, LockId(ORDERS, Recipe.GO_MUTEX))
                cluster.revoke(holder.lease_id)
                with open_history(directory / "history", anchor) as history:
                    history.note_freed(cluster.cluster_id, [freed])
        return report

    with tempfile.TemporaryDirectory() as directory:
        return run(scenario(Path(directory)))


MY_LOCK = b"/my-lock/"
FIRST_LEASE_ID = 0x05D8A2AF218F520C


def reference_leak(cluster: FakeCluster) -> None:
    """A program locks once with the default TTL, and never unlocks."""
    cluster.at(NOW - 23.0, lambda: take(cluster, MY_LOCK, 60))


def per_request_leak(cluster: FakeCluster, until: float = NOW + 100.0) -> list[LeaseId]:
    """The first request keeps the lock. Each later one times out and leaks its session."""
    sessions = []

    def request(at: float) -> None:
        sessions.append(take(cluster, MY_LOCK, 60))
        if len(sessions) > 1:
            cluster.at(at + 5.0, partial(cluster.delete, b"%s/%x" % (MY_LOCK, sessions[-1])))

    for second in range(int(until - NOW + 92)):
        at = NOW - 92.3 + second
        cluster.at(at, partial(request, at))
    return sessions


def fixed_service(cluster: FakeCluster) -> None:
    """The leaking service is restarted between two scans, and then releases the lock."""
    sessions = per_request_leak(cluster, until=NOW + 80.0)
    cluster.at(NOW + 90.0, lambda: [cluster.revoke(session) for session in sessions])
    for job in range(400):
        at = NOW + 190.0 + job / 4
        cluster.at(at, partial(_job, cluster, MY_LOCK, 0.2, at))


def mutex_leader(cluster: FakeCluster) -> None:
    """A scheduler elects its leader with a mutex, and has two standbys."""
    for replica in range(3):
        cluster.at(NOW - 61.0 + replica, partial(take, cluster, b"/leader/scheduler"))


def mixed_locks(cluster: FakeCluster) -> None:
    """Two hundred locks and elections, of which two are deadlocked and one is leaked."""
    first, second = cluster.session(30), cluster.session(30)
    for lease_id, name in ((first, b"a"), (second, b"b"), (first, b"b"), (second, b"a")):
        cluster.put(b"/mix/acct-%s/%x" % (name, lease_id), lease_id=lease_id)
    for _ in range(4):
        take(cluster, b"/mix/billing", 30)
    for number in range(10):
        lease_id = cluster.session(30)
        cluster.put(b"/mix/elect-%d/%x" % (number, lease_id), b"node-%d" % number, lease_id)
    for number in range(168):
        cluster.at(NOW + 100.0, partial(take, cluster, b"/mix/shard-%d" % number, 30))
    for number, turn in itertools.product(range(19), range(12)):
        at = NOW + 190.0 + 5 * turn + number / 10
        cluster.at(at, partial(_job, cluster, b"/mix/tenant-%d" % number, 4.5, at))


MIX_POLICY = Policy(
    tables=(
        ConfigTable(prefix=b"/mix/billing", limits=Limits(max_hold_s=60.0)),
        ConfigTable(prefix=b"/mix/shard-", limits=Limits(max_hold_s=3600.0)),
    )
)


@cache
def sampled(
    set_up: Callable[[FakeCluster], object],
    target: bytes = MY_LOCK,
    *,
    command: str = "scan",
    runs: int = 1,
) -> Report:
    """Run a command with default flags, 200s apart and with one history; return the last report."""
    policy = MIX_POLICY if set_up is mixed_locks else Policy()
    window_s = 0.0 if command == "list" else 60.0

    async def scenario(directory: Path) -> Report:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        cluster.new_ids = itertools.count(FIRST_LEASE_ID, 3)
        set_up(cluster)
        common = {"policy": policy, "window_s": window_s, "mode": ScanMode(command)}
        request = ScanRequest(prefixes=(target,), scans_sessions=True, **common)
        if command == "show":
            request = ScanRequest(subjects=(Subject(name=target),), **common)
        for number in range(runs):
            await clock.sleep(NOW + 200.0 * number - clock.now())
            anchor = ClockAnchor(wall_at=clock.now(), boot_id="boot", steady_at=clock.now())
            with open_history(directory / "history", anchor) as history:
                report = await run_request(
                    request, ScanEnvironment(cluster, clock, history=history)
                )
        return report

    with tempfile.TemporaryDirectory() as directory:
        return run(scenario(Path(directory)))


def _scan(report: Callable[[], Report], width: int, view: View = View()) -> str:  # noqa: B008
    return page(scan_parts(report(), view), width)


def _list(report: Callable[[], Report], width: int) -> str:
    return page(list_parts(report()), width)


def _show(report: Callable[[], Report], width: int, *, details: bool = False) -> str:
    return page(show_parts(report(), width, details=details), width)


_REFERENCE = partial(sampled, reference_leak)
_PER_REQUEST = partial(sampled, per_request_leak)

SCANS = {
    "reference_leak": partial(_scan, _REFERENCE),
    "per_request_leak": partial(_scan, _PER_REQUEST),
    "after_the_fix": partial(_scan, partial(sampled, fixed_service, runs=2)),
    "mutex_leader": partial(_scan, partial(sampled, mutex_leader, b"/leader/")),
    "200_locks": partial(_scan, partial(sampled, mixed_locks, b"/mix/", runs=2)),
    "list": partial(_list, partial(sampled, mixed_locks, b"/mix/", command="list")),
}
"""The screens that must fit 24 lines, by name; each takes the width."""

SHOWS = {
    "show_reference_leak": partial(_show, partial(_REFERENCE, command="show")),
    "show_per_request_leak": partial(_show, partial(_PER_REQUEST, command="show")),
}

OTHER_SCREENS = {
    "leases": partial(_scan, partial(sampled, mutex_leader, b"/leader/"), view=View(leases=True)),
    "details": partial(_scan, _REFERENCE, view=View(details=True)),
    "show_details": partial(_show, partial(_REFERENCE, command="show"), details=True),
}

INCIDENTS: dict[str, Callable[[], Report]] = {
    "no_lock": partial(scanned, no_lock),
    "one_long_job": partial(scanned, one_long_job),
    "a_queue_of_jobs": partial(scanned, a_queue_of_jobs),
    "a_leak": partial(scanned, a_leak),
    "a_proven_leak": partial(scanned, a_leak, policy=LIMIT),
    "a_returning_leak": partial(scanned, a_returning_leak, is_freed=True),
    "a_deadlock": partial(scanned, a_deadlock),
    "a_dead_queue": partial(scanned, a_dead_queue),
    "a_wrong_prefix": partial(scanned, a_leak, prefix=b"my-lock/"),
    "many_held": partial(scanned, many_held),
}

PAGES = {
    **{f"incidents/{name}": partial(_scan, report, 80) for name, report in INCIDENTS.items()},
    **{
        f"incidents/{name}_{width}": partial(screen, width)
        for name, screen in (SCANS | SHOWS | OTHER_SCREENS).items()
        for width in (80, 140)
    },
}
