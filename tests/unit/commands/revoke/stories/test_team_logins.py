"""A team frees its own lock, on a cluster whose config and history cover every team."""

from pathlib import Path

import pytest

from lockdoctor.etcd.connection.errors import read_denied_error
from tests.support.commands.incident import unwrapped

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
