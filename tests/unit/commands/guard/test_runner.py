"""The exit status of `guard`, on a fake cluster."""

import re
import subprocess
import uuid
from pathlib import Path

import pytest

from tests.support.commands.incident import open_incident
from tests.support.lint.go_source import HEAD
from tests.support.paths import ROOT

TTL_S = 5


@pytest.fixture
def incident(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as incident:
        yield incident


def guard(incident, suite, flags="", *, at_s=3):
    """Guard a command that calls `suite` after `at_s`, and outlasts the TTL. Return the output."""
    clock = incident.cluster.clock
    ends_at = clock.now() + 2 * TTL_S
    incident.cluster.at(clock.now() + at_s, suite)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            subprocess.Popen, "poll", lambda child: child.wait() if clock.now() >= ends_at else None
        )
        return incident.run(f"guard --prefix /suite/ {flags} -- true")


@pytest.mark.parametrize(
    ("flags", "status"), [("", 1), ("--fail-on-expiry", 1), ("--no-fail-on-expiry", 0)]
)
def test_leaked_lock_that_expires_before_the_command_ends_fails_by_default(incident, flags, status):
    def leak():
        incident.lock("/suite/orders", incident.cluster.grant(TTL_S))

    assert "/suite/orders" in guard(incident, leak, flags)
    assert incident.status == status


def test_healthy_suite_passes_beside_other_clients_sessions_and_expiring_locks(incident):
    cluster = incident.cluster

    def work():
        cluster.revoke(incident.lock("/suite/orders"))
        cluster.session(TTL_S)
        incident.lock("/other/held")
        incident.lock("/other/crashed", cluster.grant(TTL_S))

    guard(incident, work)

    assert incident.status == 0


def leak_session(incident):
    """Release a lock, and keep its session open."""
    incident.job("/suite/orders", incident.cluster.session(TTL_S))


@pytest.mark.parametrize(("at_s", "status"), [(3, 1), (2 * TTL_S, 3)])
def test_compaction_never_passes_a_leaked_session(incident, at_s, status):
    """The live watch attributes it, unless its key came and went in the command's last moment."""
    incident.cluster.at(incident.cluster.clock.now() + 2 * TTL_S + 0.03, incident.cluster.compact)

    text = guard(incident, lambda: leak_session(incident), at_s=at_s + 0.02)

    assert (incident.status, "compacted" in text) == (status, True)


@pytest.mark.parametrize("cause", ["compacted", "grpc-proxy"])
@pytest.mark.parametrize(
    ("session", "status"), [(None, 0), ("closes", 0), ("has a key", 0), ("stays", 3)]
)
def test_gap_fails_only_if_a_keyless_lease_of_unknown_owner_stays(incident, cause, session, status):
    cluster = incident.cluster
    cluster.is_grpc_proxy = cause == "grpc-proxy"

    def work():
        cluster.revoke(incident.lock("/suite/orders"))
        if cause == "compacted":
            cluster.at(cluster.now + 1, cluster.compact)
        lease = cluster.session(60) if session else None
        if session == "closes":  # like an asynchronous Close, after the command has ended
            cluster.at(cluster.now + 3 * TTL_S, lambda: cluster.revoke(lease))
        elif session == "has a key":
            incident.lock("/other/held", lease)

    text = guard(incident, work, "--junit guard.xml")

    assert incident.status == status
    assert (cause in Path("guard.xml").read_text()) is ("may have left" in text) is bool(status)


@pytest.mark.parametrize(("is_compacted", "status"), [(False, 0), (True, 3)])
def test_user_who_cannot_list_leases_needs_the_whole_replay(incident, is_compacted, status):
    cluster = incident.cluster
    cluster.lease_list_denied = True

    guard(incident, lambda: (cluster.put(b"/suite/data"), is_compacted and cluster.compact()))

    assert incident.status == status


def test_python_suite_that_releases_its_lock_passes_after_a_compaction(incident):
    """python-etcd3 never revokes a lease, and only the lock's key shows which client it is."""
    cluster = incident.cluster

    def work():
        cluster.put(b"/suite/orders", uuid.uuid1().bytes, cluster.grant(60))
        cluster.delete(b"/suite/orders")
        cluster.at(cluster.now + 1, cluster.compact)

    assert "compacted" in guard(incident, work)
    assert incident.status == 0


@pytest.mark.parametrize(("leaks", "status"), [(False, 0), (True, 3)])
def test_login_through_a_proxy_says_once_why_nothing_was_watched(incident, leaks, status):
    incident.cluster.is_grpc_proxy = incident.cluster.has_login = True

    text = guard(incident, lambda: leak_session(incident) if leaks else None)

    assert (incident.status, text.count("grpc-proxy")) == (status, 1)
    assert "Expired locks were not checked" in text


@pytest.mark.parametrize(("leaks", "status"), [(False, 0), (True, 1)])
def test_guides_baseline_for_a_shared_session_still_catches_a_leaked_mutex(incident, leaks, status):
    guide = " ".join((ROOT / "docs/guides/guard.md").read_text().split())
    (line,) = re.findall(r"Leave that session open, and accept it with `(.+?)`", guide)
    Path("known").write_text(line)

    def work():
        shared = incident.cluster.session(60)
        incident.job("/suite/orders", shared)
        if leaks:
            incident.lock("/suite/stock", shared)

    guard(incident, work, "--baseline known")

    assert incident.status == status


LEAKS = """func {0}(ctx context.Context, id string) {{
	s, _ := concurrency.NewSession(client)
	concurrency.NewMutex(s, "/suite/{0}/"+id).Lock(ctx)
}}
"""
RELEASES = """func {0}(ctx context.Context, id string) {{
	s, _ := concurrency.NewSession(client)
	defer s.Close()
	concurrency.NewMutex(s, "/suite/{0}/"+id).Lock(ctx)
}}
"""
SHARES = """func open(ctx context.Context, ids []string) {{
	s, _ := concurrency.NewSession(client)
	for _, id := range ids {{
		m := concurrency.NewMutex(s, "/suite/{0}/"+id)
		m.Lock(ctx)
		m.Unlock(ctx)
	}}
}}
"""


@pytest.mark.parametrize("is_held", [True, False], ids=["lock", "session"])
@pytest.mark.parametrize(
    ("programs", "blamed"),
    [
        ({"a": LEAKS.format("pay"), "b": LEAKS.format("ship")}, ["pay"]),
        ({"a": LEAKS.format("pay") + LEAKS.format("ship")}, ["pay"]),
        ({"a": RELEASES.format("pay"), "b": LEAKS.format("ship")}, []),
        ({"a": RELEASES.format("pay"), "b": SHARES.format("ship")}, []),
        ({"a": LEAKS.format("pay"), "b": SHARES.format("ship")}, ["pay"]),
        ({"b": LEAKS.format("ship")}, []),
    ],
)
def test_source_blames_only_a_function_that_fits_the_leftovers_lock(
    incident, programs, blamed, is_held
):
    for name, code in programs.items():
        Path("src", name).mkdir(parents=True)
        Path("src", name, "main.go").write_text(HEAD.replace("app", "main", 1) + code)

    def leak():
        (incident.lock if is_held else incident.job)("/suite/pay/7", incident.cluster.session(60))

    text = guard(incident, leak, "--source src")

    assert incident.status == 1
    assert re.findall(r"^Code: probably \S+ (\w+)", text, re.MULTILINE) == blamed
