"""Locks whose waiters create no keys, such as those of python-etcd3."""

import uuid
from pathlib import Path

import pytest

from lockdoctor.commands.revoke.render import render_revoke_plan
from lockdoctor.remediation.messages import describe_reacquired_lock
from tests.support.commands.incident import open_incident
from tests.support.factories.output import page
from tests.support.factories.remediation import RemediationFixture, run_remediation_scenario

KEY = b"/l/python"


def acquire(fixture: RemediationFixture) -> None:
    """Acquire the lock as python-etcd3 does. Its waiters only read, so they leave no keys."""
    fixture.cluster.put(KEY, uuid.uuid1().bytes, fixture.session())


@pytest.mark.parametrize("is_python", [True, False])
def test_waiter_count_is_unknown_for_python_etcd3_lock(*, is_python: bool) -> None:
    async def scenario(fixture: RemediationFixture) -> None:
        if is_python:
            acquire(fixture)
        else:
            fixture.leak()
        _, row, *_ = page(render_revoke_plan(await fixture.plan())).splitlines()

        assert row.split()[4] == ("?" if is_python else "0")

    run_remediation_scenario(scenario)


def test_waiter_count_is_unknown_for_a_configured_single_key_recipe(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as incident:
        Path("lockdoctor.toml").write_text(
            '[[recipe]]\nname = "jobs"\nmatch = "/l/{job}"\nkind = "lock"\n'
        )
        incident.cluster.put(b"/l/report", b"x", incident.cluster.session(15))

        plan = incident.run("revoke /l/report --force --dry-run")

    (row,) = (line for line in plan.splitlines() if "1 key" in line)
    assert " ? " in row


@pytest.mark.parametrize(
    ("name", "waiters", "cell"),
    [
        ("/vt/keyspaces/shop", 0, "?"),
        ("/vt/keyspaces/shop", 1, "1"),
        ("/vt/internal/named_locks/copy", 0, "0"),  # it has no TryLock
    ],
)
def test_waiter_count_is_unknown_for_a_vitess_lock_that_shows_none(incident, name, waiters, cell):
    for _ in range(1 + waiters):
        lease = incident.cluster.session(15)
        incident.cluster.put(f"{name}/locks/{lease}".encode(), b"{}", lease)

    plan = incident.run(f"revoke {name} --force --plan plan.json")
    saved = incident.run("revoke --from-plan plan.json")

    assert f" {cell}  lease and 1 key" in plan
    assert f" {waiters or '?'}  lease and 1 key" in saved


def test_next_holder_is_reported_as_a_possible_waiter() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        acquire(fixture)
        treatment = await fixture.treat(await fixture.plan())
        fixture.cluster.at(fixture.clock.now() + 5, lambda: acquire(fixture))
        (relapse,) = await fixture.watch(treatment, 30.0)

        assert "may be a waiter" in describe_reacquired_lock(relapse)

    run_remediation_scenario(scenario)
