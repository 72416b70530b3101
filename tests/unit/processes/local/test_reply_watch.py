"""Which processes count as receiving replies, given what each look finds."""

import math
from collections import Counter

import pytest

from lockdoctor.core.evidence.process_data import SeenReplies
from lockdoctor.processes.local import reply_watch
from lockdoctor.processes.local.replies import Reply
from lockdoctor.processes.local.reply_watch import Look, ReplyWatch
from lockdoctor.processes.source_types import AwaitedReplies

LEASE, PERIOD_S = 1 << 60, 20.0
AWAITED = AwaitedReplies(cluster_id=1, min_revision=7, ttls={LEASE: 60}, period_s=PERIOD_S)
OLD, MOVED = Reply(0x1000, LEASE, 7), Reply(0x9000, LEASE, 7)
NEW, UNPROVEN = SeenReplies(new=frozenset({LEASE})), SeenReplies(unproven=frozenset({LEASE}))


class Host:
    """Processes whose replies are functions of the time, on a fake clock."""

    def __init__(self, monkeypatch):
        self.now, self.looks, self.look_s = 0.0, Counter(), 0.01
        self._monkeypatch = monkeypatch
        monkeypatch.setattr(reply_watch, "time", self)

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += seconds

    def watch(self, heaps, pids=(1,), clients=None, until=60.0):
        def take_look(pid, _, until):
            self.looks[pid] += 1
            look = heaps[pid](self.now)
            self.now = min(until, self.now + self.look_s)
            if self.now == until:
                raise TimeoutError
            return look

        self._monkeypatch.setattr(reply_watch, "take_look", take_look)
        watch = ReplyWatch(AWAITED, clients or {}, lambda _: 20.0)
        self.errors = watch.errors
        return watch.run(pids, until)


@pytest.fixture
def host(monkeypatch):
    return Host(monkeypatch)


def heap(before=(), after=(), at=5.0, skipped=()):
    return lambda now: Look(set(before), skipped) if now < at else Look({*before, *after})


def fails(error):
    def look(_):
        raise error

    return look


@pytest.mark.parametrize(
    ("process", "seen"),
    [
        (heap(after=[OLD]), NEW),
        (heap([OLD], [MOVED]), NEW),
        (heap([OLD], [OLD._replace(revision=8)]), NEW),
        (heap(after=[OLD], skipped=[range(0x2000, 0x3000)]), NEW),
        (heap(), SeenReplies()),
        (heap([OLD]), UNPROVEN),
        (heap([OLD._replace(revision=6)], [MOVED._replace(revision=6)]), UNPROVEN),
        (heap(after=[OLD], skipped=[range(0x1000, 0x2000)]), UNPROVEN),  # was swapped out
        (heap(after=[OLD], skipped=[range(0x1010, 0x2000)]), UNPROVEN),  # its end was
    ],
)
def test_only_a_reply_that_arrives_after_the_first_look_is_new(host, process, seen):
    assert host.watch({1: process}) == {1: seen}


def test_ends_with_the_last_lease_or_else_after_one_period(host):
    host.watch({1: heap(after=[OLD])})
    found_at = host.now
    host.watch({1: heap()})

    assert found_at < 7
    assert host.now - found_at == pytest.approx(PERIOD_S, abs=0.1)


@pytest.mark.parametrize("look_s", [0.01, 1, 3, 6, 9])
@pytest.mark.parametrize("at", [10, PERIOD_S])
def test_large_heap_gets_fewer_looks_that_still_cover_the_period(host, look_s, at):
    host.look_s = look_s

    assert host.watch({1: heap(after=[OLD], at=at + look_s)}) == {1: NEW}
    assert host.looks[1] * look_s <= 20
    assert host.now <= PERIOD_S + 2 * look_s + 0.01


def test_ends_in_time_if_the_period_is_too_long(host):
    assert host.watch({1: heap()}, until=10.0) == {1: SeenReplies()}
    assert host.now < 10


def test_process_that_cannot_be_read_is_an_error_and_not_empty(host):
    denied = PermissionError()

    assert host.watch({1: fails(denied), 2: heap(after=[OLD])}, (1, 2)) == {2: NEW}
    assert host.errors == {1: denied}


def test_incomplete_first_look_names_nobody(host):
    host.look_s = math.inf

    assert host.watch({1: heap([OLD])}) == {}
    assert isinstance(host.errors[1], TimeoutError)


@pytest.mark.parametrize(
    ("client", "seen"),
    [
        (heap(after=[OLD]), {1: UNPROVEN, 2: NEW}),
        (heap(after=[OLD], at=5.2), {1: UNPROVEN, 2: NEW}),  # just after the look that found it
        (heap([OLD]), {1: UNPROVEN, 2: UNPROVEN}),
        (fails(PermissionError()), {1: UNPROVEN}),
        (heap(), {1: NEW, 2: SeenReplies()}),
        (fails(ProcessLookupError()), {1: NEW}),
    ],
)
def test_process_whose_client_has_the_reply_too_may_be_a_proxy(host, client, seen):
    assert host.watch({1: heap([OLD], [MOVED]), 2: client}, clients={1: [2]}) == seen


def test_clients_of_a_process_without_a_reply_are_not_read(host):
    host.watch({1: heap(), 2: heap()}, clients={1: [2]})

    assert host.looks.keys() == {1}
