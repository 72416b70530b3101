"""Bulk lease lookups on a scripted connection: concurrency and failures."""

import asyncio
import math
import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import grpc.aio
import pytest

from lockdoctor.core.locks.leases import FailedSample, LeaseId, LeaseSample, NoSampleReason
from lockdoctor.errors import (
    AccessDeniedError,
    ClusterError,
    ClusterTimeoutError,
    ClusterUnreachableError,
)
from lockdoctor.etcd.connection.connection import Attempt, Connection, KeyRange
from lockdoctor.etcd.connection.errors import rpc_error
from lockdoctor.etcd.protos import rpc
from lockdoctor.etcd.throttle import MAX_IN_FLIGHT
from lockdoctor.etcd.ttl_batch import MAX_TIMEOUTS, LeaseReader
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock


class ScriptedConnection(Connection):
    """A connection whose response depends on the lease ID."""

    def __init__(self, clock: FakeClock, errors: dict[int, ClusterError]) -> None:
        """Set the error for each lease ID; the error at key 0 applies to all lookups with keys."""
        self.most_outstanding = 0
        self.outstanding: list[int] = []
        self.answers_in_s = 0.01
        self._outstanding = 0
        self._clock = clock
        self._errors = errors

    def new_attempt(self, purpose: str, keys: KeyRange | None = None) -> Attempt:
        member: Any = SimpleNamespace(endpoint=SimpleNamespace(text="scripted"))
        return Attempt(1, member, None, math.inf, purpose, keys)

    def bind(self, *_: Any) -> Callable[[Any], Any]:  # type: ignore[override]  # needs neither
        return lambda request: asyncio.ensure_future(self._respond(request))

    def require_cluster(self, *_: Any) -> None:  # type: ignore[override]  # there is one cluster
        pass

    async def next_attempt(self, _attempt: Attempt, error: grpc.aio.AioRpcError) -> Attempt:
        """Give up with the scripted error."""
        assert error.__cause__
        raise error.__cause__

    async def _respond(self, request: Any) -> Any:
        self._outstanding += 1
        self.most_outstanding = max(self.most_outstanding, self._outstanding)
        self.outstanding.append(self._outstanding)
        await self._clock.sleep(self.answers_in_s)
        self._outstanding -= 1
        error = self._errors.get(request.ID) or (self._errors.get(0) if request.keys else None)
        if error is not None:
            raise rpc_error(grpc.StatusCode.UNKNOWN, "") from error
        return rpc.LeaseTimeToLiveResponse(TTL=5, grantedTTL=10, keys=[b"b", b"a"])


def read(errors: dict[int, ClusterError], ids: range, rate: float = 1e9) -> list[Any]:
    """Look up leases on a scripted connection."""

    async def scenario() -> list[Any]:
        clock = FakeClock()
        reader = LeaseReader(ScriptedConnection(clock, errors), clock, rate)
        return [answer async for answer in reader.read(map(LeaseId, ids), with_keys=True)]

    return run(scenario())


def test_requests_in_flight_and_tasks_are_bounded() -> None:

    async def scenario() -> ScriptedConnection:
        clock = FakeClock()
        connection = ScriptedConnection(clock, {})
        reader = LeaseReader(connection, clock, 1e9)
        tasks = 0
        async for _ in reader.read(map(LeaseId, range(1, 2000)), with_keys=False):
            tasks = max(tasks, len(asyncio.all_tasks()))
        assert tasks < MAX_IN_FLIGHT + 10
        return connection

    assert run(scenario()).most_outstanding == MAX_IN_FLIGHT


def test_concurrency_drops_while_responses_are_slow_and_recovers() -> None:

    async def scenario() -> ScriptedConnection:
        clock = FakeClock()
        connection = ScriptedConnection(clock, {})
        reader = LeaseReader(connection, clock, 1e9)
        answered = 0
        async for _ in reader.read(map(LeaseId, range(1, 9000)), with_keys=False):
            answered += 1
            # So slow that the test's own CPU time, which is subtracted, makes no difference.
            connection.answers_in_s = 10 if 1000 < answered < 2000 else 0.01
        assert answered == 8999
        return connection

    outstanding = run(scenario()).outstanding
    assert max(outstanding[800:1000]) == MAX_IN_FLIGHT
    assert max(outstanding[1600:1650]) <= 4
    assert max(outstanding[8000:]) == MAX_IN_FLIGHT


def test_responses_that_arrive_one_by_one_are_followed_by_bursts() -> None:
    """A burst for each response would cost both lockdoctor and etcd much more CPU time."""
    lookups, clock = 2000, FakeClock()

    class Serial(ScriptedConnection):
        """A member that answers one lookup each millisecond."""

        bursts = 0
        free_at = 0.0

        def bind(self, *_: Any) -> Callable[[Any], Any]:  # type: ignore[override]  # as above
            self.bursts += 1
            return super().bind()

        async def _respond(self, request: Any) -> Any:
            self.free_at = max(self.free_at, clock.now()) + 0.001
            self.answers_in_s = self.free_at - clock.now()
            return await super()._respond(request)

    connection = Serial(clock, {})

    async def scenario() -> list[Any]:
        answers = LeaseReader(connection, clock, 1e9).read(
            map(LeaseId, range(lookups)), with_keys=False
        )
        return [answer async for answer in answers]

    assert len(run(scenario())) == lookups
    assert connection.bursts < lookups / 3


def test_own_work_on_other_lookups_does_not_hold_concurrency_back() -> None:
    """Sending a full window takes 51ms, which would be far too slow a response from etcd."""
    delay_s = 0.0002
    clock = FakeClock()

    class Delaying(ScriptedConnection):
        async def _respond(self, request: Any) -> Any:
            done_cpu_s = time.thread_time() + delay_s
            while time.thread_time() < done_cpu_s:
                pass
            clock.advance(delay_s)
            return await super()._respond(request)

    connection = Delaying(clock, {})
    connection.answers_in_s = 0.001

    async def scenario() -> None:
        reader = LeaseReader(connection, clock, 1e9)
        async for _ in reader.read(map(LeaseId, range(1, 1500)), with_keys=False):
            pass

    run(scenario())

    assert connection.most_outstanding == MAX_IN_FLIGHT


def test_lease_is_sampled_without_keys_when_keys_are_denied() -> None:
    answers = read({0: AccessDeniedError("no")}, range(1, 5))

    assert len(answers) == 4
    assert all(isinstance(a, LeaseSample) and a.attached_keys is None for a in answers)


def test_failed_lookup_yields_a_failed_sample_and_the_rest_continue() -> None:
    errors: dict[int, ClusterError] = {
        1: AccessDeniedError("no"),
        2: ClusterTimeoutError("slow"),
        3: ClusterError("odd\nthing"),
    }
    answers = {answer.lease_id: answer for answer in read(errors, range(1, 10))}

    failed = {n: a.reason for n, a in answers.items() if isinstance(a, FailedSample)}
    assert failed == {1: NoSampleReason.DENIED, 2: NoSampleReason.TIMED_OUT, 3: "odd thing"}
    assert len(answers) == 9


def test_unreachable_cluster_fails_the_whole_read() -> None:
    with pytest.raises(ClusterUnreachableError):
        read({500: ClusterUnreachableError("gone")}, range(1, 1000))


def test_many_consecutive_timeouts_fail_the_whole_read() -> None:
    slow: dict[int, ClusterError] = {n: ClusterTimeoutError("slow") for n in range(1, 1000)}
    with pytest.raises(ClusterTimeoutError):
        read(slow, range(1, 1000))

    few_timeouts = {n: slow[n] for n in range(1, MAX_TIMEOUTS)}
    assert len(read(few_timeouts, range(1, 1000))) == 999
