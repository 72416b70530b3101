"""Which locks `guard` lists as expired, using a fake cluster and clock."""

import asyncio
import random
import uuid
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from pathlib import Path

import pytest

from lockdoctor.commands.guard.compare import GuardRequest, find_leftovers, take_snapshot
from lockdoctor.commands.guard.expiries import MAX_KEPT_EVENTS, ExpiryWatch
from lockdoctor.commands.guard.leftovers import GuardReport
from lockdoctor.config.file import read_config
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.errors import ClusterUnreachableError
from tests.support.fakes.cluster import REVOKED_AFTER_S, FakeClock, FakeCluster

TTL_S = 10
LONG_S = 4 * TTL_S
"""How long a command runs, unless a test says otherwise."""


class Suite:
    """A command under `guard --prefix /a/ --prefix /locks/`, whose actions a test schedules."""

    def __init__(self) -> None:
        """Start with an empty cluster."""
        self.clock = FakeClock()
        self.cluster = FakeCluster(self.clock)
        self.outage_s = (0, 0)
        """When etcd becomes unreachable, and when it is back."""
        self.policy = Policy()
        self._began_at = self.clock.now()

    def at(self, after_s: float, action: Callable[[], object]) -> None:
        """Schedule an action, counting from the start of the command."""
        self.cluster.at(self._began_at + after_s, action)

    def lock(
        self, name: str, *, at_s: float, ttl_s: int = TTL_S, is_renewed: bool = False
    ) -> LeaseId:
        """Schedule a Go client's Lock on a new lease."""
        lease = LeaseId(next(self.cluster.new_ids))
        self.at(at_s, partial(self.cluster.grant, ttl_s, lease))
        self.at(at_s, partial(self.cluster.put, f"{name}/{lease:x}".encode(), b"", lease))
        if is_renewed:
            self.at(at_s, partial(self.cluster.renew_every, lease, ttl_s / 3))
        return lease

    def python_lock(self, key: bytes, *, at_s: float, ttl_s: int = TTL_S) -> LeaseId:
        """Schedule python-etcd3's acquire(), which sends no keepalives."""
        lease = LeaseId(next(self.cluster.new_ids))
        self.at(at_s, partial(self.cluster.grant, ttl_s, lease))
        self.at(at_s, partial(self.cluster.put, key, uuid.uuid1().bytes, lease))
        return lease

    def run(self, lasts_s: float = LONG_S) -> GuardReport:
        """Run the command, and return the report."""
        return asyncio.run(self._run(lasts_s))

    async def _run(self, lasts_s: float) -> GuardReport:
        cluster, clock = self.cluster, self.clock
        request = GuardRequest(
            prefixes=(b"/a/", b"/locks/"), policy=self.policy, window_s=60, etcd_directory=None
        )
        before = await take_snapshot(cluster, request)
        watch = ExpiryWatch(lambda: nullcontext(cluster), clock, request, before)

        def has_exited() -> bool:
            elapsed_s = clock.now() - self._began_at
            is_down = self.outage_s[0] < elapsed_s < self.outage_s[1]
            cluster.unreachable = ClusterUnreachableError("etcd is down.") if is_down else None
            return elapsed_s >= lasts_s

        await watch.watch_command(has_exited)
        async with watch.watching():
            return await watch.add_expired(
                await find_leftovers(cluster, clock, request, before, watch.writes, None)
            )


def outcome(report: GuardReport) -> tuple[list[bytes], bool]:
    """Return the names of the expired locks, and whether others may have been missed."""
    return [lock.name for lock in report.expired], report.may_have_missed_expiries


@pytest.mark.parametrize("ttl_s", [3, 5, 60, 600])
def test_lock_whose_process_exits_is_listed_once_it_expires(ttl_s: int) -> None:
    suite = Suite()
    lease = suite.lock("/a/x", at_s=1, ttl_s=ttl_s, is_renewed=True)
    suite.at(1 + 1.5 * ttl_s, partial(suite.cluster.stop_renewing, lease))

    report = suite.run(3 * ttl_s + 5)

    assert (outcome(report), report.leftovers) == (([b"/a/x"], False), ())
    assert suite.cluster.lookups < 40


def test_single_key_locks_are_listed_but_not_registrations() -> None:
    suite = Suite()
    suite.python_lock(b"/locks/orders", at_s=1)
    for key in (b"/a/lock/job1", b"/a/web-1"):
        suite.at(1, lambda key=key: suite.cluster.put(key, b"w1", suite.cluster.grant(TTL_S)))  # type: ignore[misc]

    assert outcome(suite.run()) == ([b"/a/lock/job1", b"/locks/orders"], False)


def lock_like_npm(suite: Suite, key: bytes, *, at_s: float) -> LeaseId:
    """Schedule the acquire() of npm's etcd3, which writes an empty key with the lock's name."""
    lease = LeaseId(next(suite.cluster.new_ids))
    suite.at(at_s, partial(suite.cluster.grant, TTL_S, lease))
    suite.at(at_s, partial(suite.cluster.put, key, b"", lease))
    return lease


def test_keys_of_unknown_kind_are_named_once_and_only_if_they_expired() -> None:
    suite = Suite()
    suite.at(3, partial(suite.cluster.revoke, lock_like_npm(suite, b"/a/ship/1", at_s=1)))
    for at_s in (1, 2 * TTL_S):
        lock_like_npm(suite, b"/a/ship/2", at_s=at_s)
    lock_like_npm(suite, b"/a/ship/left", at_s=LONG_S - 1)

    report = suite.run()

    assert (report.expired_unknown_keys, outcome(report)) == ((b"/a/ship/2",), ([], False))
    assert [leftover.name for leftover in report.leftovers] == [b"/a/ship/left"]


@pytest.mark.parametrize(
    ("kind", "locks"), [("lock", [b"/a/ship/2"]), ("ignore", []), ("registration", [])]
)
def test_expired_key_is_no_longer_unknown_once_it_is_declared(
    tmp_path: Path, kind: str, locks: list[bytes]
) -> None:
    path = tmp_path / "lockdoctor.toml"
    path.write_text(f'[[lock]]\npattern = "/a/ship/*"\nkind = "{kind}"\n')
    suite = Suite()
    suite.policy = read_config(path).build_policy(Limits())
    lock_like_npm(suite, b"/a/ship/2", at_s=1)

    report = suite.run()

    assert (report.expired_unknown_keys, outcome(report)) == ((), (locks, False))


def test_waiter_that_expires_is_listed_only_if_it_had_acquired_the_lock() -> None:
    suite = Suite()
    holder = suite.lock("/a/x", at_s=1, is_renewed=True)
    suite.lock("/a/x", at_s=2, ttl_s=5)
    successor = suite.lock("/a/x", at_s=9)
    suite.at(12, partial(suite.cluster.revoke, holder))

    assert [lock.lease_id for lock in suite.run().expired] == [successor]


def test_lock_from_before_the_command_is_not_listed() -> None:
    suite = Suite()
    suite.lock("/a/x", at_s=0)

    assert outcome(suite.run()) == ([], False)


def test_lock_that_another_client_acquires_after_the_command_is_not_listed() -> None:
    suite = Suite()
    suite.lock("/a/x", at_s=1, ttl_s=60, is_renewed=True)  # sampled for 22s after the command
    suite.lock("/a/later", at_s=7, ttl_s=5)

    assert outcome(suite.run(5)) == ([], False)


@pytest.mark.parametrize("held_s", [0.1, 5, TTL_S - 0.5, TTL_S + 0.5])
def test_python_release_near_the_deadline_is_no_expiry(held_s: float) -> None:
    suite = Suite()
    lease = suite.python_lock(b"/locks/orders", at_s=1)
    if held_s > TTL_S:
        suite.at(1 + TTL_S - 0.1, partial(suite.cluster.keep_alive, lease))
    suite.at(1 + held_s, partial(suite.cluster.delete, b"/locks/orders"))

    assert outcome(suite.run()) == ([], False)


@pytest.mark.parametrize("tenths", range(-15, 16))
def test_lock_that_expires_as_the_command_exits_is_reported_once(tenths: int) -> None:
    suite = Suite()
    suite.lock("/a/x", at_s=1, ttl_s=5)
    suite.at(2, partial(suite.cluster.put, b"/elsewhere"))  # which delays the first sample

    report = suite.run(1 + 5 + REVOKED_AFTER_S + tenths / 10)

    assert [lock.name for lock in (*report.leftovers, *report.expired)] == [b"/a/x"]


def test_expiry_is_found_among_more_events_than_are_kept() -> None:
    suite = Suite()
    suite.lock("/a/x", at_s=1)
    for number in range(2 * MAX_KEPT_EVENTS):
        at_s = 1 + number / 100
        suite.at(at_s + 0.005, partial(suite.cluster.revoke, suite.lock("/a/busy", at_s=at_s)))

    assert outcome(suite.run(25)) == ([b"/a/x"], False)


def test_outage_is_noted_and_later_expiries_are_still_listed() -> None:
    suite = Suite()
    suite.lock("/a/unseen", at_s=1, ttl_s=5)
    suite.lock("/a/x", at_s=1, ttl_s=20)
    suite.outage_s = (3, 9)

    assert outcome(suite.run()) == ([b"/a/x"], True)


def test_compaction_that_hides_events_is_noted() -> None:
    suite = Suite()
    suite.at(1, partial(suite.cluster.put, b"/a/data"))
    suite.at(1, suite.cluster.compact)
    suite.lock("/a/x", at_s=2)

    assert outcome(suite.run()) == ([b"/a/x"], True)


def test_lease_that_may_not_be_sampled_is_noted() -> None:
    suite = Suite()
    suite.cluster.denied_leases.add(suite.lock("/a/x", at_s=1))

    assert outcome(suite.run()) == ([], True)


@pytest.mark.parametrize("stalled_s", [1.5, 3.5])
def test_revoke_while_guard_is_stalled_is_no_expiry(stalled_s: float) -> None:
    """The last sample shows an overdue keepalive, and the deletion is seen at the deadline."""
    suite = Suite()
    lease = suite.lock("/a/x", at_s=1)
    suite.at(TTL_S - 0.1, partial(suite.clock.advance, stalled_s))
    suite.at(TTL_S + 0.3, partial(suite.cluster.revoke, lease))

    assert outcome(suite.run()) == ([], True)


@pytest.mark.parametrize("seed", range(25))
def test_random_suite_lists_exactly_the_locks_that_it_leaked(seed: int) -> None:
    suite, draw, leaked = Suite(), random.Random(seed), []  # noqa: S311
    for number in range(20):
        at_s, ttl_s = draw.uniform(0.1, 10), draw.choice([3, 4, 5, 10])
        if is_go := draw.random() < 0.5:
            name = f"/a/{number}".encode()
            lease = suite.lock(name.decode(), at_s=at_s, ttl_s=ttl_s, is_renewed=True)
            key, ends_s = name + f"/{lease:x}".encode(), at_s + draw.uniform(0, 15)
        else:
            key = name = f"/locks/{number}".encode()
            lease = suite.python_lock(key, at_s=at_s, ttl_s=ttl_s)
            ends_s = at_s + draw.uniform(0, ttl_s - 0.3)
        ending = draw.choice(["unlock", "close", "leak"])
        if ending == "close":
            suite.at(ends_s, partial(suite.cluster.revoke, lease))
            continue
        if ending == "unlock":
            suite.at(ends_s, partial(suite.cluster.delete, key))
        else:
            leaked.append(name)
        if is_go:
            suite.at(ends_s, partial(suite.cluster.stop_renewing, lease))

    assert outcome(suite.run()) == (sorted(leaked), False)
