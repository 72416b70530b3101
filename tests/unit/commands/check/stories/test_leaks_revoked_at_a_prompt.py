"""After a person revokes a leak, the family's next leak is reported as quickly as the first."""

import re
from functools import partial

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.scan.request import ScanMode
from tests.support.commands.accounts import CHECK_EVERY_S, TTL_S, open_accounts
from tests.support.commands.incident import revoke_steps
from tests.support.scan.scenario import CHECK, Scenario

LEAKS = 8


@pytest.fixture
def accounts(tmp_path, capfd):
    with open_accounts(tmp_path, capfd) as accounts:
        yield accounts


def leak_and_revoke(accounts, every_s):
    """Leak eight locks, and paste each mail's `revoke`. Return when each began and ended."""
    began_at = {}
    for number in range(LEAKS):
        after_s = 10.0 + number * every_s
        began_at[accounts.hold(after_s=after_s)] = accounts.cluster.clock.now() + after_s
    ended_at = {}
    for _ in range(int(LEAKS * every_s / CHECK_EVERY_S) + 3):
        for command in revoke_steps(accounts.check()):
            name = command.split()[2]
            accounts.run(command, typed=f"{name}\n")
            ended_at[name] = accounts.cluster.clock.now()
    return began_at, ended_at


@pytest.mark.parametrize("every_s", [CHECK_EVERY_S, 2 * CHECK_EVERY_S])
def test_each_of_eight_leaks_is_mailed_by_the_first_check_that_warns_and_resolved(
    accounts, every_s
):
    names, _ = leak_and_revoke(accounts, every_s)

    lines = "".join(accounts.mails).splitlines()
    assert list(accounts.mailed_at) == list(names)
    assert accounts.mailed_at == accounts.warned_at
    assert [line.split()[-1] for line in lines if line.startswith("RESOLVED")] == list(names)


@pytest.mark.slow
def test_serve_reports_each_leak_no_later_than_a_minute_after_that_check(accounts, tmp_path):
    started_at = accounts.cluster.clock.now()
    began_at, ended_at = leak_and_revoke(accounts, CHECK_EVERY_S)
    (tmp_path / "serve").mkdir()
    scenario = Scenario(tmp_path / "serve")
    scenario.clock.advance(started_at - scenario.clock.now())

    def leak(name):
        lease_id = scenario.lock(name.encode(), TTL_S).lease_id
        scenario.cluster.at(ended_at[name], partial(scenario.cluster.revoke, lease_id))

    for name, at in began_at.items():
        scenario.cluster.at(at, partial(leak, name))
    policy = Policy(overrides=Limits(suspect_after_s=120.0), is_alerting=True)
    request = replace(CHECK, prefixes=(b"/accounts/",), policy=policy)

    reports = scenario.serve(max(ended_at.values()) - started_at, request, mode=ScanMode.SERVE)

    for name, at in began_at.items():
        # From its warning age on, every report has the finding, so no check can be earlier.
        due = [report for report in reports if at + 125.0 < report.ended_at < ended_at[name] - 5.0]
        assert due[0].ended_at <= accounts.warned_at[name] + 60.0
        for report in due:
            assert name.encode() in {one.lock.name for one in report.all_locks if one.has_finding}


@pytest.mark.parametrize(
    ("flags", "typed", "is_lifted"),
    [("", "{}\n", True), ("", "\n", False), ("--verdict suspect --yes", "", False)],
    ids=["confirmed", "declined", "--yes on a terminal"],
)
def test_only_a_confirmed_revoke_lifts_the_cap(accounts, flags, typed, is_lifted):
    for _ in range(4):
        name = accounts.hold()
        accounts.check_until_mailed(name)
        accounts.run(f"revoke {name} {flags}", typed=typed.format(name))
        if accounts.cluster.key_names:  # a restart ends what the revoke did not
            accounts.cluster.stop_renewing(accounts.leases[name])

    assert (accounts.check_until_mailed(accounts.hold()) == 0) is is_lifted


def test_each_of_two_revokes_between_checks_is_resolved_beside_an_open_leak(accounts):
    *revoked, still_leaked = (accounts.hold() for _ in range(3))
    accounts.check_until_mailed(still_leaked)
    for name in revoked:
        accounts.run(f"revoke {name}", typed=f"{name}\n")

    title = accounts.check().splitlines()[0]

    assert title.startswith("RESOLVED")
    assert sorted(re.findall(r"/accounts/\d+", title)) == revoked
