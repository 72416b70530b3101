"""What lockdoctor.toml declares about a lock protects it from `revoke`."""

import json

import pytest
from msgspec.structs import replace

from lockdoctor.commands.revoke.options import RevokeFlags
from lockdoctor.commands.revoke.selection import build_revoke_scan_request
from lockdoctor.config.file import Config
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope, TreatSettings
from lockdoctor.core.write_policy.reasons import AgeUnknown, NearlyDeclared
from lockdoctor.remediation.cautions import list_doubts
from lockdoctor.remediation.plan.model import Doubt, Selection
from lockdoctor.remediation.plan.serialization import parse_plan, plan_to_json
from lockdoctor.remediation.plan.unattended import choose_locks_to_release
from lockdoctor.scan.prepare import prepare_run
from lockdoctor.scan.request import ScanMode
from tests.support.eventually import run
from tests.support.factories.remediation import RemediationFixture
from tests.support.scan.scans import REQUEST, leak, scanned

JOB, LEAK = b"/l/export", b"/l/orders"
BY_PREFIX = ("--prefix", "/l/", "--yes")
LONG_JOB, LEADER = {"max_hold_s": 6 * 3600.0}, {"kind": Kind.ELECTION}


def revoke(table, *words, waiters=0):
    """Return the plan and the suggestions of a `revoke` beside a long job and a leak."""

    async def scenario():
        fixture = RemediationFixture()
        fixture.config = Config(tables=(table,) if table else ())
        for name in (JOB, LEAK, *[JOB] * waiters):
            fixture.leak(name)
        return await fixture.command(*words)

    return run(scenario())


def planned(table, *words):
    plan, _ = revoke(table, *words)
    return {hold.lock.name for target in plan.targets for hold in target.approved_holds}


@pytest.mark.parametrize("limits", [LONG_JOB, {"critical_hold_s": 3600.0}, LEADER])
@pytest.mark.parametrize(("subject", "scope"), [(JOB, Scope.NAME), (b"/l/ex*", Scope.PATTERN)])
def test_flags_for_a_prefix_spare_a_declared_lock(subject, scope, limits):
    table = ConfigTable(subject, limits, scope=scope)

    assert planned(table, *BY_PREFIX, "--max-hold", "2s", "--kind", "lock") == {LEAK}


def test_longer_flag_spares_a_lock_that_is_over_its_declared_limit():
    table = ConfigTable(JOB, {"max_hold_s": 2.0}, scope=Scope.NAME)

    assert planned(table, *BY_PREFIX) == {JOB}
    assert planned(table, *BY_PREFIX, "--max-hold", "1h") == set()


@pytest.mark.parametrize(("limits", "expected"), [(LONG_JOB, {JOB}), (LEADER, set())])
def test_flag_overrides_the_limit_of_a_named_lock_but_not_its_election(limits, expected):
    words = JOB.decode(), "--max-hold", "2s", "--kind", "lock", "--yes"

    assert planned(ConfigTable(JOB, limits, scope=Scope.NAME), *words) == expected


@pytest.mark.parametrize("written", [b"/l/export/", b"/l/exprot", b"/l/ex*"])
@pytest.mark.parametrize("selects", [BY_PREFIX, (JOB.decode(), LEAK.decode(), "--yes")])
def test_nearly_declared_lock_is_refused_and_the_leak_is_not(written, selects):
    plan, commands = revoke(
        ConfigTable(written, LEADER, scope=Scope.NAME), *selects, "--max-hold", "2s"
    )

    (refusal,) = plan.refused
    assert (refusal.lock, refusal.reasons) == (JOB, (NearlyDeclared(written),))
    assert commands.override_refusal(refusal) is None
    assert [target.approved_holds[0].lock.name for target in plan.targets] == [LEAK]


def test_force_revokes_a_nearly_declared_lock():
    table = ConfigTable(JOB + b"/", LEADER, scope=Scope.NAME)

    assert planned(table, JOB.decode(), "--force", "--yes") == {JOB}


@pytest.mark.parametrize(
    "table",
    [ConfigTable(JOB, LEADER, scope=Scope.NAME), ConfigTable(b"/data/", {"kind": Kind.IGNORE})],
)
def test_sessions_need_no_prefix_beside_a_table_that_selects_none(table):
    config = Config(tables=(table,))

    assert (
        build_revoke_scan_request(
            prepare_run(RevokeFlags(), ScanMode.REVOKE, config), Selection(sessions=True)
        ).prefixes
        == ()
    )


@pytest.mark.parametrize(
    ("words", "doubts"),
    [
        (("--verdict", "suspect"), (Doubt.LEADER, Doubt.LONG_JOB)),
        (("--max-hold", "2s"), (Doubt.LEADER,)),
    ],
)
def test_plan_keeps_the_doubts_of_the_scan(words, doubts):
    plan, _ = revoke(None, *BY_PREFIX, *words)

    saved = parse_plan(json.dumps(plan_to_json(plan)))
    assert [target.approved_holds[0].doubts for target in saved.targets] == [doubts, doubts]


@pytest.mark.parametrize("words", [BY_PREFIX, (*BY_PREFIX, "--verdict", "blocking")])
def test_blocking_hold_under_its_limit_is_left_alone_by_a_script(words):
    plan, _ = revoke(None, *words, "--max-hold", "1h", waiters=1)

    assert (plan.targets, plan.offered, plan.refused) == ((), (), ())
    assert [(lock.lock, lock.reason) for lock in plan.left_alone] == [(JOB, AgeUnknown(3600.0))]


@pytest.mark.parametrize("words", [("--yes",), ("--verdict", "blocking")])
def test_script_is_refused_a_named_blocking_hold_under_its_limit(words):
    plan, _ = revoke(ConfigTable(JOB, LONG_JOB, scope=Scope.NAME), JOB.decode(), *words, waiters=1)

    assert (plan.targets, plan.offered) == ((), ())
    assert [refusal.reasons for refusal in plan.refused] == [(AgeUnknown(6 * 3600.0),)]


@pytest.mark.parametrize(
    ("table", "flags", "why"),
    [
        (ConfigTable(JOB + b"/", LEADER, scope=Scope.NAME), {}, "NEARLY_DECLARED"),
        (
            ConfigTable(JOB, {"max_hold_s": 2.0}, scope=Scope.NAME),
            {"max_hold_s": 99.0},
            "WITHIN_FLAG_LIMIT",
        ),
        (ConfigTable(JOB, {"max_hold_s": 2.0}, scope=Scope.NAME), {"max_hold_s": 1.0}, None),
    ],
)
def test_treat_skips_a_nearly_declared_lock_and_one_within_the_longer_limit(table, flags, why):
    treat = TreatSettings(how=Action.RELEASE, min_held_s=2.0, min_runs=1)
    prefix = ConfigTable(b"/l/", {"max_hold_s": 2.0, "kind": Kind.LOCK}, treat)
    policy = Policy(tables=(prefix, table), overrides=flags)
    report = scanned(lambda cluster: leak(cluster, JOB), replace(REQUEST, policy=policy))

    choice = choose_locks_to_release(report, policy, ())

    assert [skipped.why.name for skipped in choice.skipped] == ([why] if why else [])
    assert len(choice.chosen) == (why is None)


@pytest.mark.parametrize(
    ("table_s", "lost"), [(6 * 3600.0, ", which overrides the 6h from [[prefix]]"), (1.0, "")]
)
def test_plan_names_the_limit_and_a_longer_one_that_lost(table_s, lost):
    table = ConfigTable(prefix=JOB, scope=Scope.PREFIX, limits={"max_hold_s": table_s})

    plan, _ = revoke(table, JOB.decode(), "--max-hold", "5s", "--yes")

    assert f"It is over its limit of 5s from --max-hold{lost}." in list_doubts(plan.targets)
