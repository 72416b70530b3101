"""Each reason for which a scan keeps sampling, and the nearest case in which it stops."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from lockdoctor.core.inference.sample_schedule import ROUND_TRIP_S
from lockdoctor.core.locks.locks import LockId
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.rules.orphaned_leases import MIN_RENEWALS_TO_SUSPECT
from lockdoctor.scan import wait_rules
from lockdoctor.scan.wait_rules import WAIT_RULES, WHOLE_HOLD_WAIT_S, Outlook, find_reason_to_wait
from tests.support.paths import ROOT
from tests.support.scan.scenario import SCAN, Scenario

NOW = 1000.0
QUIET = Outlook(now=NOW, started_at=NOW - 1, window_ends_at=NOW + 30, policy=Policy())
LATE = {"started_at": NOW - WHOLE_HOLD_WAIT_S}
LOCK = LockId(b"/my-lock", "go-mutex")
CHURNING = SimpleNamespace(awaits_whole_hold=lambda: True, awaits_next_hold=lambda _: True)
STILL = SimpleNamespace(awaits_whole_hold=lambda: False, awaits_next_hold=lambda _: False)

CASES = [
    (wait_rules.expect_release, {"has_suspect": True}, {"has_suspect": False}),
    (wait_rules.expect_limit, {"limit_at": NOW}, {"limit_at": NOW - 2 * ROUND_TRIP_S}),
    (wait_rules.expect_deadlock, {"deadlock_at": NOW}, {"deadlock_at": NOW - 2 * ROUND_TRIP_S}),
    (wait_rules.expect_whole_hold, {"readers": [STILL, CHURNING]}, {"readers": [STILL]}),
    (wait_rules.expect_whole_hold, {"readers": [CHURNING]}, LATE),
    (wait_rules.expect_next_hold, {"missed": (CHURNING, None)}, {"missed": (STILL, None)}),
    (wait_rules.expect_next_hold, {"missed": (CHURNING, None)}, LATE),
    (
        wait_rules.expect_rewrites,
        {"rewrites": {LOCK: MIN_RENEWALS_TO_SUSPECT - 1}},
        {"rewrites": {LOCK: MIN_RENEWALS_TO_SUSPECT}},
    ),
    (
        wait_rules.expect_rewrites,
        {"rewrites": {LOCK: 1}},
        {"policy": Policy(overrides=Limits(max_hold_s=60.0))},
    ),
]


@pytest.mark.parametrize(("rule", "waiting", "stopping"), CASES)
def test_rule_alone_keeps_the_scan_waiting_until_its_condition_ends(rule, waiting, stopping):
    outlook = replace(QUIET, **waiting)

    assert [other for other in WAIT_RULES if other(outlook)] == [rule]
    assert find_reason_to_wait(outlook) == rule(outlook)
    assert find_reason_to_wait(replace(outlook, **stopping)) is None


def test_bar_runs_to_the_last_deadline_or_for_a_suspect_to_the_window_end():
    outlook = replace(QUIET, limit_at=NOW + 5, deadlock_at=NOW + 9)

    assert outlook.expected_end_at == NOW + 9
    assert replace(outlook, has_suspect=True).expected_end_at == QUIET.window_ends_at


def test_verbose_logs_once_why_a_scan_outlasts_its_leases(tmp_path, caplog):
    caplog.set_level("DEBUG", logger="lockdoctor.sampler")
    scenario = Scenario(tmp_path)
    scenario.lock(ttl_s=6)

    scenario.run(replace(SCAN, policy=Policy(overrides=Limits(max_hold_s=20.0))))

    assert caplog.messages.count("still sampling: a hold is about to reach its limit") == 1


def test_architecture_lists_the_rules_in_their_order():
    text = (ROOT / "docs/development/architecture.md").read_text()
    positions = [text.index(f"`{rule.__name__}`") for rule in WAIT_RULES]

    assert positions == sorted(positions)
