"""When `revoke` writes, and which locks and evidence it may use without being told to."""

import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.cli.main import main
from lockdoctor.commands.revoke import runner
from lockdoctor.commands.revoke.options import RevokeFlags
from lockdoctor.commands.revoke.selection import (
    build_revoke_scan_request,
    build_selection,
    validate_flags,
)
from lockdoctor.config.file import Config
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.policy import ConfigTable
from lockdoctor.core.write_policy.request import Caller
from lockdoctor.errors import ConfigError
from lockdoctor.scan.prepare import prepare_run
from lockdoctor.scan.request import ScanMode
from tests.golden.record.shell import Terminal
from tests.support.commands.incident import unwrapped
from tests.support.scan.incidents import revoke as scan_request

LOCK = "/l/a"
FORCED = f"revoke {LOCK} --force --no-history"
"""Plans a write after one sample, so only the user's consent is missing."""
STREAMS = {"stdin", "stdout", "stderr"}
PLAN = Path("plan.json")


@pytest.mark.parametrize(
    ("flags", "terminals", "is_freed"),
    [
        ("", STREAMS, True),
        ("", STREAMS - {"stdin"}, False),
        ("", STREAMS - {"stdout"}, False),
        ("--dry-run", STREAMS, False),
        ("--plan plan.json", STREAMS, False),
        ("--format json", STREAMS, False),
        ("--yes", set(), True),
        ("--yes --dry-run", set(), False),
    ],
)
def test_write_needs_yes_or_an_answer_to_a_visible_plan(incident, flags, terminals, is_freed):
    holder = incident.lock(LOCK)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "stdin", Terminal(f"{LOCK}\n"))
        for name in STREAMS:
            patch.setattr(getattr(sys, name), "isatty", lambda name=name: name in terminals)
        assert main(f"{FORCED} {flags}".split()) == 0

    assert (holder not in incident.cluster.lease_ids) is is_freed


@pytest.mark.parametrize(
    ("bad", "good", "typed"),
    [
        ("--yes --plan plan.json", "--plan plan.json", None),
        ("--plan notes.txt", "--plan plan.json", None),
        ("--yes --journal notes.txt", "--yes", None),
        ("--journal notes.txt", "", "\n"),
    ],
)
def test_bad_usage_or_a_foreign_file_stops_it_before_the_scan(incident, bad, good, typed):
    Path("notes.txt").write_text("Call the vendor.\n")

    assert "/l/missing" not in incident.run(f"revoke /l/missing --no-history {bad}", typed)
    assert incident.status in {2, 3}
    assert "/l/missing" in incident.run(f"revoke /l/missing --no-history {good}", typed)
    assert Path("notes.txt").read_text() == "Call the vendor.\n"


@pytest.mark.parametrize(("by_signal", "why", "status"), [(True, None, 130), (False, "timeout", 3)])
def test_incomplete_scan_leads_to_no_write(incident, monkeypatch, by_signal, why, status):
    holder, execute_scan = incident.lock(LOCK), runner.execute_scan

    def cut_short(*arguments):
        result = execute_scan(*arguments)
        return replace(result, by_signal=by_signal, report=replace(result.report, interrupted=why))

    monkeypatch.setattr(runner, "execute_scan", cut_short)
    incident.run(f"{FORCED} --yes")

    assert (incident.status, holder in incident.cluster.lease_ids) == (status, True)


@pytest.mark.parametrize(
    ("flags", "is_repeated"),
    [("", True), ("--yes", False), ("--prefix /other/", False), ("--sessions", False)],
)
def test_last_scan_is_repeated_only_for_a_person_who_selects_nothing(incident, flags, is_repeated):
    holder = incident.lock(LOCK)
    incident.run("scan /l/ --window 0 --max-hold 1m")
    incident.cluster.clock.advance(120)

    screen = unwrapped(incident.run(f"revoke --window 0 {flags}"))

    assert holder in incident.cluster.lease_ids
    assert ("Rescanning /l/" in screen) is is_repeated
    # With --yes alone, the command would select the config's prefixes instead.
    assert ("add --yes and --prefix" in screen) is is_repeated


def test_script_judges_keyless_leases_by_its_own_samples(incident):
    incident.cluster.session(15)

    incident.run("revoke --sessions --yes")

    assert incident.took_s > 4
    assert not Path("history.sqlite3").exists()


@pytest.mark.parametrize(
    ("config", "warning"),
    [
        ('[[lock]]\nname = "/l/nightly-backpu"\nmax_hold = "1h"\n', "/l/nightly-backpu"),
        ('[[lock]]\nname = "/e"\nkind = "election"\nmax_hold = "1h"\n', "max_hold"),
    ],
    ids=["mistyped name", "unused limit"],
)
def test_mistake_in_the_config_is_shown_with_the_plan(incident, config, warning):
    Path("lockdoctor.toml").write_text(config)
    incident.lock("/l/nightly-backup")

    assert warning in incident.run("revoke /l/nightly-backup --force --no-history --dry-run")


@pytest.mark.parametrize("target", [{"target": [LOCK]}, {"prefix": ["/l/"]}], ids=str)
@pytest.mark.parametrize(
    ("flags", "may_reuse"),
    [
        ({}, True),
        ({"yes": True}, False),
        ({"plan": PLAN}, False),
        ({"sessions": True, "prefix": ["/l/"]}, False),
        ({"window": 30.0}, False),
    ],
    ids=str,
)
def test_keepalives_of_an_earlier_scan_count_only_at_a_prompt(target, flags, may_reuse):
    assert scan_request(**target | flags).may_follow_up is may_reuse


@pytest.mark.parametrize(
    ("flags", "is_sampled"),
    [
        ({"target": [LOCK], "how": "release"}, False),
        ({"target": [LOCK]}, True),
        ({"prefix": ["/l/"], "how": "release"}, True),
        ({"target": [LOCK], "how": "release", "min_held_s": 10.0}, True),
        ({"target": [LOCK], "how": "revoke", "prefix": ["/l/"], "sessions": True}, True),
    ],
    ids=str,
)
def test_script_with_force_skips_sampling_only_if_it_has_how_and_only_names(flags, is_sampled):
    request = scan_request(force=True, yes=True, **flags)

    assert (request.window_s > 0, request.may_follow_up) == (is_sampled, not is_sampled)


def test_limit_and_kind_flags_apply_to_what_is_named():
    flags = {"prefix": ["/l/"], "max_hold_s": 60.0, "kind": "lock"}
    policy = scan_request(target=[LOCK], lock_key=["/l/key"], **flags).policy

    assert (policy.has_own_limit(LOCK.encode()), policy.has_own_limit(b"/l/b")) == (True, False)
    assert (policy.configures_key(b"/l/key"), policy.configures_key(b"/l/b")) == (True, False)


@pytest.mark.parametrize(("prefix", "tables"), [(["/l/"], ()), ([], (ConfigTable(b"/l/", {}),))])
def test_sessions_are_scanned_with_the_locks_that_they_may_use(prefix, tables):
    flags = RevokeFlags(sessions=True, prefix=prefix)
    run = prepare_run(flags, ScanMode.REVOKE, Config(tables=tables))

    request = build_revoke_scan_request(run, build_selection(flags))

    assert request.prefixes == (b"/l/",)


@pytest.mark.parametrize(
    ("flags", "action"),
    [
        ({}, None),
        ({"how": "revoke"}, Action.REVOKE),
        ({"outside_keys": True}, Action.REVOKE),
    ],
    ids=str,
)
def test_only_how_and_include_outside_keys_choose_the_write(flags, action):
    selection = build_selection(RevokeFlags(**flags), may_prompt=True)

    assert selection.caller is Caller.PROMPT
    assert selection.action is action


@pytest.mark.parametrize(
    ("flags", "says"),
    [
        ({"lock_key": [""]}, "A name is empty"),
        ({"undo": "e1", "from_plan": PLAN}, "--undo has no plan"),
    ],
    ids=str,
)
def test_flags_with_an_unclear_target_are_rejected(flags, says):
    parsed = RevokeFlags(**flags)

    with pytest.raises(ConfigError, match=says):
        validate_flags(build_selection(parsed), parsed)
