"""Parsing and validating the flags and plan files of `revoke`."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from lockdoctor.cli.main import main
from lockdoctor.commands.revoke.options import VERDICT_CHOICES, RevokeFlags
from lockdoctor.commands.revoke.selection import (
    build_revoke_scan_request,
    build_selection,
    validate_flags,
)
from lockdoctor.config.file import Config
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import ConfigTable
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.errors import ConfigError
from lockdoctor.files.inputs import PLAN as PLAN_FILE
from lockdoctor.output.status import STATUS_KINDS
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.serialization import plan_to_json
from lockdoctor.scan.prepare import prepare_run
from lockdoctor.scan.request import ScanMode, ScanRequest, Subject
from tests.support.factories.plans import a_plan

WITH_PREFIX = RevokeFlags(prefix=["/l/"])
NO_PREFIX = RevokeFlags()


def test_flags_map_to_selection_fields() -> None:
    flags = RevokeFlags(
        target=["32698f1c", "0x7"],
        lock_key=["/a"],
        lock_key_hex=["ff"],
        sessions=True,
        verdict=["suspected-leak"],
        min_held_s=60.0,
        max_targets=3,
        how=Action.QUARANTINE.value,
        quarantine_s=0.5,
        force=True,
        outside_keys=True,
        max_keys=7,
        whole_prefix=True,
    )

    assert build_selection(NO_PREFIX) == Selection()
    assert build_selection(flags) == Selection(
        action=Action.QUARANTINE,
        leases=(LeaseId(0x32698F1C), LeaseId(7)),
        lease_arguments=((LeaseId(0x32698F1C), b"32698f1c"), (LeaseId(7), b"0x7")),
        keys=(b"/a", b"\xff"),
        sessions=True,
        verdicts=frozenset({VerdictKind.SUSPECTED_LEAK}),
        min_held_s=60.0,
        max_targets=3,
        quarantine_s=1,
        force=True,
        outside_keys=True,
        max_keys=7,
        whole_prefix=True,
    )


def test_argument_that_is_not_a_lease_id_is_a_name() -> None:
    chosen = build_selection(RevokeFlags(target=["/l/a", "7", "0"]))

    assert (chosen.leases, chosen.names) == ((LeaseId(7),), (b"/l/a", b"0"))


def test_empty_name_is_rejected() -> None:
    """An unset shell variable expands to an empty name, which would match every key."""
    with pytest.raises(ConfigError, match="A name is empty"):
        build_selection(RevokeFlags(target=[""]))


def test_named_targets_need_no_prefix() -> None:
    chosen = build_selection(RevokeFlags(target=["/l/a", "7"], lock_key=["/l/b/1"]))
    request = build_revoke_scan_request(prepare_run(NO_PREFIX, ScanMode.REVOKE, Config()), chosen)

    assert request.subjects == (
        Subject(name=b"7", lease_id=LeaseId(7), may_be_gone=True),
        Subject(name=b"/l/a"),
        Subject(name=b"/l/b/1", is_key=True),
    )


PLAN = Path("plan.json")
CONTRADICTIONS: list[tuple[dict[str, Any], RevokeFlags, dict[str, Any], str]] = [
    ({}, WITH_PREFIX, {"from_plan": PLAN}, "--from-plan has its own targets"),
    ({"max_targets": 3}, NO_PREFIX, {"from_plan": PLAN}, "--from-plan has its own targets"),
    ({"action": Action.RELEASE}, NO_PREFIX, {"undo": "e1"}, "--undo has its own targets"),
    ({}, NO_PREFIX, {"undo": "e1", "dry_run": True}, "--undo has no plan"),
    ({}, NO_PREFIX, {"undo": "e1", "plan": PLAN}, "--undo has no plan"),
    ({}, WITH_PREFIX, {"plan": PLAN, "yes": True}, "--plan only saves"),
    ({}, NO_PREFIX, {"plan": PLAN, "from_plan": PLAN}, "--plan only saves"),
    ({"whole_prefix": True}, NO_PREFIX, {}, "--whole-prefix needs"),
    ({"whole_prefix": True}, RevokeFlags(all_keys=True), {}, "--whole-prefix needs"),
    (
        {"whole_prefix": True, "keys": (b"/a",)},
        WITH_PREFIX,
        {},
        "--whole-prefix selects every lock",
    ),
]


@pytest.mark.parametrize(("selects", "targets", "acts", "says"), CONTRADICTIONS)
def test_contradictory_flags_are_rejected(
    selects: dict[str, Any], targets: RevokeFlags, acts: dict[str, Any], says: str
) -> None:
    with pytest.raises(ConfigError, match=says):
        validate_flags(Selection(**selects), replace(targets, **acts))


@pytest.mark.parametrize(
    ("targets", "acts"),
    [
        (NO_PREFIX, {"from_plan": PLAN, "yes": True}),
        (NO_PREFIX, {"from_plan": PLAN, "dry_run": True}),
        (NO_PREFIX, {"undo": "e1"}),
        (WITH_PREFIX, {"yes": True, "verify_s": 30.0}),
        (WITH_PREFIX, {"plan": PLAN}),
        (WITH_PREFIX, {"yes": True, "dry_run": True}),
    ],
)
def test_compatible_flags_are_accepted(targets: RevokeFlags, acts: dict[str, Any]) -> None:
    validate_flags(Selection(), replace(targets, **acts))


def test_scan_needs_a_prefix_unless_only_sessions_are_selected() -> None:
    config = Config()

    def scanned(targets: RevokeFlags, selection: Selection, file: Config = config) -> ScanRequest:
        request = build_revoke_scan_request(prepare_run(targets, ScanMode.REVOKE, file), selection)
        assert not request.subjects
        return request

    sessions = scanned(NO_PREFIX, Selection(sessions=True))
    tables = Config(tables=(ConfigTable(b"/jobs/", {}),))

    assert (sessions.prefixes, sessions.scans_sessions, sessions.mode.value) == ((), True, "revoke")
    assert scanned(NO_PREFIX, Selection(), tables).prefixes == (b"/jobs/",)
    assert not scanned(WITH_PREFIX, Selection()).scans_sessions
    with pytest.raises(ConfigError, match="No prefix given"):
        build_revoke_scan_request(prepare_run(NO_PREFIX, ScanMode.REVOKE, config), Selection())
    with pytest.raises(ConfigError, match="No prefix given"):
        build_revoke_scan_request(
            prepare_run(NO_PREFIX, ScanMode.REVOKE, config), Selection(sessions=True, keys=(b"/a",))
        )


@pytest.mark.parametrize(
    ("words", "says"),
    [
        (["revoke"], "No prefix given"),
        (
            ["revoke", "--verdict", "healthy"],
            "not one of: leaked, blocking, suspect, no-lease",
        ),
        (["revoke", "--how", "undo"], "not one of: revoke, release, quarantine"),
        (["revoke", "--max", "0"], "not a positive integer"),
        (
            ["revoke", "--prefix", "/l/", ""],
            "A name is empty",
        ),
        (["revoke", "--from-plan", "/nonexistent"], "Cannot read the plan"),
        (["revoke", "--lock-key-hex", "xy", "--prefix", "/l/"], "--lock-key-hex"),
    ],
)
def test_usage_error_exits_2_with_one_line(
    words: list[str], says: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(words) == 2
    (sentence,) = capsys.readouterr().err.splitlines()
    assert says in sentence


@pytest.mark.parametrize(
    ("content", "says"), [(b"{}", "not a lockdoctor plan"), (b"\xff", "not UTF-8")]
)
def test_invalid_plan_file_exits_2_and_names_the_file(
    content: bytes, says: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "plan.json").write_bytes(content)

    assert main(["revoke", "--from-plan", str(tmp_path / "plan.json")]) == 2
    (sentence,) = capsys.readouterr().err.splitlines()
    assert says in sentence
    assert "plan.json" in sentence


@pytest.mark.parametrize("word", VERDICT_CHOICES)
def test_every_verdict_value_is_known_and_selects_something(word):
    selection = build_selection(RevokeFlags(verdict=[word]))

    assert word in STATUS_KINDS or VerdictKind(word)
    assert len(selection.verdicts) + len(selection.statuses) == 1


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_plan_with_crlf_bom_or_utf16_is_read(encoding, tmp_path, capsys):
    text = json.dumps(plan_to_json(a_plan()), indent=2).replace("\n", "\r\n")
    (tmp_path / "plan.json").write_bytes(text.encode(encoding))

    assert main(["revoke", "--from-plan", str(tmp_path / "plan.json"), "--dry-run"]) == 0
    assert "/my-lock/orders  leaked  32698f1c0a1b2c3d" in capsys.readouterr().out


def test_plan_from_an_earlier_release_is_read(tmp_path, capsys):
    document = plan_to_json(a_plan())
    (target,) = document["targets"]
    target["verdict"] = "suspected-leak"
    del target["process"], target["holds"][0]["status"], target["holds"][0]["max_hold_s"]
    (tmp_path / "plan.json").write_text(json.dumps(document))

    assert main(["revoke", "--from-plan", str(tmp_path / "plan.json"), "--dry-run"]) == 0
    assert "/my-lock/orders  blocking" in capsys.readouterr().out


def test_oversized_plan_is_refused(tmp_path, capsys):
    with (tmp_path / "plan.json").open("wb") as sparse:
        sparse.truncate(8 * PLAN_FILE.max_bytes)

    assert main(["revoke", "--from-plan", str(tmp_path / "plan.json")]) == 2
    assert "256 MiB" in capsys.readouterr().err
