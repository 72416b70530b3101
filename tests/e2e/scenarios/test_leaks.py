"""Leaks by real Go lock clients are reported, and resolve once the client stops."""

import pytest

from tests.support.commands.scan import scan
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import GoClient, eventually

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.timeout(300)]

TTL_S = 3


def test_held_lock_with_waiter_is_suspected_leak(
    go: GoClient, etcd: EtcdServer, prefix: bytes
) -> None:
    name = prefix + b"orders"
    with go.start("leak", name, ttl=TTL_S) as leak:
        (locked,) = leak.wait_for("locked")
        with go.start("wait", name, ttl=TTL_S, n=1) as waiting:
            waiting.wait_for("session")
            result = scan(etcd.endpoint, prefix)

            assert (result.status, result.verdicts) == (1, {prefix + b"orders": "suspected-leak"})
            finding = result.finding("suspected-leak")
            assert (finding["confidence"], finding["lease"]) == ("possible", locked["lease"])
            assert result.lock(prefix + b"orders")["holder"]["renewals"] >= 2

            waiting.stop()
            leak.stop()
            eventually(lambda: not scan(etcd.endpoint, prefix, "--window=0").verdicts, within_s=20)


def test_hold_over_limit_with_waiters_is_critical_leak(
    go: GoClient, etcd: EtcdServer, prefix: bytes
) -> None:
    name = prefix + b"orders"
    with (
        go.start("leak", name, ttl=TTL_S) as leak,
        go.start("work", name, ttl=TTL_S, n=2, hold="100ms", pause="50ms") as work,
    ):
        leak.wait_for("locked")
        work.wait_for("session", 2)
        result = scan(etcd.endpoint, prefix, "--max-hold=3s")

        assert (result.status, result.verdicts) == (1, {name: "leaked-lock"})
        finding = result.finding("leaked-lock")
        assert (finding["severity"], finding["confidence"]) == ("critical", "proven")
        assert len(result.lock(name)["waiters"]) == 2

        # A worker may have had the lock before the leak did.
        earlier = sum(event["event"] == "locked" for event in work.events)
        leak.kill()
        work.wait_for("locked", earlier + 1)
        after = scan(etcd.endpoint, prefix, "--max-hold=3s")

        assert (after.status, after.findings) == (0, [])


@pytest.mark.slow
def test_crashed_holder_is_expiring(go: GoClient, etcd: EtcdServer, prefix: bytes) -> None:
    with go.start("leak", prefix + b"orders", ttl=6) as crash:
        crash.wait_for("locked")
        crash.kill()
        result = scan(etcd.endpoint, prefix)

        assert (result.status, result.verdicts) == (0, {prefix + b"orders": "expiring"})


@pytest.mark.slow
def test_timed_out_requests_that_never_close_sessions_are_a_session_leak(
    go: GoClient, etcd: EtcdServer, prefix: bytes
) -> None:
    name = prefix + b"orders"
    with (
        go.start("leak", name, ttl=TTL_S) as leak,
        go.start("requests", name, ttl=TTL_S, timeout="1s", rate=3) as requests,
    ):
        leak.wait_for("locked")
        requests.wait_for("gave-up", 2)
        result = scan(etcd.endpoint, prefix)

        assert result.status == 1
        assert result.findings == ["suspected-leak", "leaked-session"]
        assert result.finding("suspected-leak")["confidence"] == "possible"
        assert len(result.document["sessions"]) >= 3

        requests.stop()
        leak.stop()
        after = scan(etcd.endpoint, prefix)

        # Without a history, the scan cannot know that this expiry is the end of a reported leak.
        assert set(after.findings) <= {"lost-lock"}


@pytest.mark.slow
def test_unlocking_without_closing_sessions_is_a_session_leak(
    go: GoClient, etcd: EtcdServer, prefix: bytes
) -> None:
    with go.start("requests", prefix + b"orders", ttl=TTL_S, rate=3) as requests:
        requests.wait_for("unlocked", 2)
        result = scan(etcd.endpoint, prefix)

        assert (result.status, result.findings) == (1, ["leaked-session"])
        assert result.finding("leaked-session")["confidence"] == "likely"

        requests.stop()
        after = scan(etcd.endpoint, prefix)

        assert (after.status, after.findings) == (0, [])


@pytest.mark.slow
def test_unrecognized_key_is_suspected_only_with_kind_lock(
    go: GoClient, etcd: EtcdServer, prefix: bytes
) -> None:
    with go.start("keepalive", prefix + b"mine", ttl=TTL_S) as rogue:
        rogue.wait_for("put")
        default = scan(etcd.endpoint, prefix)
        as_lock = scan(etcd.endpoint, prefix, "--kind=lock")

        assert (default.status, default.verdicts) == (0, {prefix + b"mine": "undetermined"})
        assert (as_lock.status, as_lock.verdicts) == (1, {prefix + b"mine": "suspected-leak"})
