"""What an unlock leaves behind: when that is worth a word, and when it is not."""

import uuid

import pytest

from tests.support.commands.incident import unwrapped

PYTHON_VALUE = uuid.UUID("5f0c2a3e-9b1d-11ee-8c90-0242ac120002").bytes


def repeat(cluster, every_s, acquire):
    """Call `acquire` again and again, and the function that it returns 50 ms after each call."""
    cluster.at(cluster.now + 0.05, acquire())
    cluster.at(cluster.now + every_s, lambda: repeat(cluster, every_s, acquire))


@pytest.mark.parametrize("ttl_s", [60, 600])
@pytest.mark.parametrize("other_sessions", [0, 12])
def test_leases_that_python_leaves_to_expire_are_no_hint_at_a_leak(incident, ttl_s, other_sessions):
    cluster = incident.cluster

    def acquire():
        cluster.put(b"/locks/report", PYTHON_VALUE, cluster.grant(ttl_s))
        return lambda: cluster.delete(b"/locks/report")

    for _ in range(other_sessions):
        cluster.session(900)
    repeat(cluster, 1, acquire)
    cluster.clock.advance(70)

    screen = unwrapped(incident.run("scan /locks/ --window 12s --details"))

    assert ("keyless leases in the cluster" in screen) is bool(other_sessions)


@pytest.mark.parametrize(
    ("key", "value", "is_registration"),
    [
        (b"/jobs/export/%d", b"running", False),
        (b"/go-etcd-lock-rw/readers/stock/%x", b"", False),
        (b"/services/api/%d", b"running", True),
        (b"/shop/api/%d", b'{"url": "http://api-1"}', True),
    ],
)
def test_key_that_only_has_a_registrations_layout_is_not_missed(
    incident, key, value, is_registration
):
    leases = [incident.cluster.session(15) for _ in range(2)]
    for lease in leases:
        incident.cluster.put(key % lease, value, lease)
    incident.run("scan")
    for lease in leases:
        incident.cluster.revoke(lease)

    assert ("disappeared" in incident.run("scan --details")) is is_registration


def serve_requests(incident, every_s, *, closes=False, shared=None):
    """Start a handler that locks and unlocks, by default on a new session that it never closes."""

    def acquire():
        lease = incident.lock("/my-lock/", shared or incident.cluster.session(30))
        if closes:
            incident.cluster.at(incident.cluster.now + 2, lambda: incident.cluster.revoke(lease))
        return lambda: incident.unlock("/my-lock/", lease)

    repeat(incident.cluster, every_s, acquire)


@pytest.mark.parametrize(("every_s", "after_s"), [(2, 1.5), (20, 10), (20, 245), (60, 1)])
def test_long_window_finds_a_slow_session_leak(incident, every_s, after_s):
    serve_requests(incident, every_s)
    incident.cluster.clock.advance(after_s)

    (finding,) = incident.json("scan /my-lock/ --window 5m")["findings"]

    assert finding["verdict"] == "leaked-session"
    assert incident.took_s < 3 * every_s + 30


@pytest.mark.parametrize("closes", [True, False], ids=["closed", "shared"])
def test_long_window_still_ends_early_if_no_new_session_stays_open(incident, closes):
    cluster = incident.cluster
    serve_requests(incident, 20, closes=closes, shared=None if closes else cluster.session(30))
    cluster.clock.advance(10)
    cluster.at(cluster.now + 3, lambda: cluster.session(30))  # another program's

    assert incident.json("scan /my-lock/ --window 5m")["findings"] == []
    assert incident.took_s < 25


def test_session_of_the_last_release_is_counted(incident):
    serve_requests(incident, 20)
    incident.cluster.clock.advance(245)

    assert "14 keyless leases" in unwrapped(incident.run("scan /my-lock/ --window 17s --details"))


@pytest.mark.parametrize(("prefix", "is_tied"), [("/my-lock/", True), ("/other/", False)])
def test_leaked_sessions_are_tied_to_the_lock_that_they_held(incident, prefix, is_tied):
    serve_requests(incident, 20)
    incident.cluster.clock.advance(10)

    screen = unwrapped(incident.run(f"scan {prefix} --window 2m"))

    assert "Likely session leak" in screen
    assert ("Nothing ties them" in screen) is not is_tied


def test_failed_attempts_of_etcd3gw_are_no_hint_at_a_leak(incident):
    cluster = incident.cluster
    cluster.put(b"/locks/volume", str(uuid.UUID(bytes=PYTHON_VALUE)).encode(), cluster.grant(600))
    for _ in range(20):
        cluster.grant(600)

    assert "keyless leases in the cluster" not in unwrapped(incident.run("scan --details"))
