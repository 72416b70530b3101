"""A team frees its own lock, on a cluster whose config and history cover every team."""

from pathlib import Path

import pytest

from lockdoctor.commands.revoke.access import MAX_PROBES
from lockdoctor.etcd.connection.errors import read_denied_error
from lockdoctor.etcd.writer import EtcdWriter
from tests.support.commands.incident import keys_of, put, unwrapped

LOCK = "/payments/invoices/7"
LOGIN = "--user payments:secret"


def limit_reads(incident, monkeypatch, allowed):
    def refuse(prefix):
        if not prefix.startswith(allowed):
            raise read_denied_error("payments", prefix, is_prefix=True)

    monkeypatch.setattr(incident.cluster, "_refuse_denied", refuse)


@pytest.mark.parametrize(
    ("target", "readable", "step"),
    [
        (LOCK, b"/payments/", f"show {LOCK} "),
        ("-p /payments/", b"/payments/", "scan /payments/ "),
        (LOCK, b"/", "scan / "),
    ],
)
def test_result_is_checked_within_what_the_login_may_read(
    incident, monkeypatch, target, readable, step
):
    incident.lock(LOCK)
    incident.run("scan /")
    limit_reads(incident, monkeypatch, readable)

    screen = incident.run(f"revoke {target} --max-hold 1s --how release --yes {LOGIN}")

    assert f"Check the result: lockdoctor {step}" in unwrapped(screen)


@pytest.mark.parametrize(
    ("prefix", "line", "has_grant"),
    [
        ("/search/", "scan", False),
        ("/search/", "revoke", False),
        ("/search/", "scan /search/", True),
        ("/search/", "revoke -p /search/ --dry-run", True),
        ("/search/", "show /search/index", True),
        ("/search/", "check", True),
        ("/", "scan /", False),
        ("/", "check", False),
    ],
)
def test_error_suggests_a_grant_only_for_keys_that_were_asked_for(
    incident, monkeypatch, prefix, line, has_grant
):
    Path("lockdoctor.toml").write_text(f'[[prefix]]\nprefix = "{prefix}"\n')
    incident.run("scan")
    limit_reads(incident, monkeypatch, b"/payments/")

    screen = incident.run(f"{line} --config lockdoctor.toml {LOGIN}", "")

    assert incident.status == 3
    assert ("grant-permission" in screen, "Name a prefix" in screen) == (has_grant, not has_grant)


def limit_writes(monkeypatch, *allowed):
    """Return the list of the keys whose permission is probed."""
    probed = []

    async def may_delete(_, key):
        probed.append(key)
        return key.startswith(allowed)

    monkeypatch.setattr(EtcdWriter, "may_delete", may_delete)
    return probed


@pytest.mark.parametrize(
    "target",
    [
        LOCK,
        "-p /payments/",
        "--all-keys",
        "{lease:016x}",
        f"--lock-key {LOCK}/{{lease:x}}",
        "/lock",
    ],
)
def test_read_only_login_is_refused_before_the_sampling(incident, monkeypatch, target):
    lease = incident.lock(LOCK)
    put(incident, "/lock")
    limit_writes(monkeypatch)

    screen = incident.run(f"revoke {target.format(lease=lease)} {LOGIN}", "")

    assert (incident.status, len(keys_of(incident))) == (3, 2)
    assert "Use --user" in screen
    assert incident.took_s < 2  # a keepalive would take 5s


@pytest.mark.parametrize("target", ["-p /", "-p /payments/", f"/search/index {LOCK}"])
def test_login_that_may_write_some_of_the_keys_is_asked(incident, monkeypatch, target):
    incident.lock("/search/index"), incident.lock(LOCK)
    limit_writes(monkeypatch, LOCK.encode())

    screen = incident.run(f"revoke {target} {LOGIN}", "")

    assert LOCK in screen
    assert "may not delete" not in screen


@pytest.mark.parametrize("flags", ["--dry-run", "--plan plan.json"])
def test_read_only_login_can_make_a_plan(incident, monkeypatch, flags):
    incident.lock(LOCK)
    probed = limit_writes(monkeypatch)

    screen = incident.run(f"revoke {LOCK} --max-hold 1s {flags} {LOGIN}", "")

    assert (incident.status, probed) == (0, [])
    assert "leaked" in screen


@pytest.mark.parametrize("target", ["--sessions --force", "{lease:016x}", "{lease:016x} -p /"])
def test_read_only_login_is_asked_about_a_keyless_lease(incident, monkeypatch, target):
    incident.lock(LOCK)
    lease = incident.cluster.session(15)
    limit_writes(monkeypatch)

    screen = incident.run(f"revoke {target.format(lease=lease)} {LOGIN}", "")

    assert incident.status == 1
    assert "may not delete" not in screen


def test_many_locks_do_not_cause_a_probe_each(incident, monkeypatch):
    for number in range(MAX_PROBES + 1):
        incident.lock(f"/payments/{number}")
    probed = limit_writes(monkeypatch)

    incident.run(f"revoke -p /payments/ --window 0 {LOGIN}", "")

    assert probed == [b"/payments/"]
