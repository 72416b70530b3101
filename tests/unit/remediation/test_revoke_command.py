"""The command line of `revoke`: what contradicts itself, what it comes to."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from lockdoctor.cli.main import main
from lockdoctor.config.file import Config
from lockdoctor.errors import ConfigError
from lockdoctor.input_files import PLAN as PLAN_FILE
from lockdoctor.locks.actions import Action
from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.policy import Rule
from lockdoctor.model.verdict import VerdictKind
from lockdoctor.output.status import STATUS_KINDS
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.serialization import plan_document
from lockdoctor.remediation.revoke import request_of, selection_of, validate_flags
from lockdoctor.remediation.revoke_options import SELECTABLE, RevokeFlags
from lockdoctor.scan.request import NamedRequest, ScanRequest, Subject
from tests.support.factories.plans import a_plan

SOMEWHERE = RevokeFlags(prefix=["/l/"])
NOWHERE = RevokeFlags()


def test_the_flags_come_to_a_selection() -> None:
    """Each flag has its field, and the defaults are those of the domain."""
    flags = RevokeFlags(
        target=["32698f1c", "0x7"],
        lock_key=["/a"],
        lock_key_hex=["ff"],
        sessions=True,
        verdict=["suspected-leak"],
        min_held_s=60.0,
        most=3,
        how=Action.QUARANTINE.value,
        quarantine_s=0.5,
        even_if_healthy=True,
        outside_keys=True,
        most_keys=7,
        whole_prefix=True,
    )

    assert selection_of(NOWHERE) == Selection()
    assert selection_of(flags) == Selection(
        action=Action.QUARANTINE,
        leases=(LeaseId(0x32698F1C), LeaseId(7)),
        words=((LeaseId(0x32698F1C), b"32698f1c"), (LeaseId(7), b"0x7")),
        keys=(b"/a", b"\xff"),
        sessions=True,
        verdicts=frozenset({VerdictKind.SUSPECTED_LEAK}),
        min_held_s=60.0,
        most=3,
        quarantine_s=1,
        even_if_healthy=True,
        outside_keys=True,
        most_keys=7,
        whole_prefix=True,
    )


def test_a_lock_is_named_beside_leases() -> None:
    """A word that is no lease is the name of a lock, or a key."""
    chosen = selection_of(RevokeFlags(target=["/l/a", "7", "0"]))

    assert (chosen.leases, chosen.names) == ((LeaseId(7),), (b"/l/a", b"0"))


def test_no_name_is_no_selection() -> None:
    """An empty word, as of an unset variable, would name every key."""
    with pytest.raises(ConfigError, match="A name is empty"):
        selection_of(RevokeFlags(target=[""]))


def test_what_is_named_needs_no_prefix() -> None:
    """Only that is examined, with rules in lockdoctor.toml or without."""
    chosen = selection_of(RevokeFlags(target=["/l/a", "7"], lock_key=["/l/b/1"]))
    request = request_of(NOWHERE, chosen, Config())

    assert isinstance(request, NamedRequest)
    assert request.subjects == (
        Subject(name=b"7", lease_id=LeaseId(7), may_be_gone=True),
        Subject(name=b"/l/a"),
        Subject(name=b"/l/b/1", is_key=True),
    )


PLAN = Path("plan.json")
CONTRADICTIONS: list[tuple[dict[str, Any], RevokeFlags, dict[str, Any], str]] = [
    ({}, SOMEWHERE, {"from_plan": PLAN}, "--from-plan has its own targets"),
    ({"most": 3}, NOWHERE, {"from_plan": PLAN}, "--from-plan has its own targets"),
    ({"action": Action.RELEASE}, NOWHERE, {"undo": "e1"}, "--undo has its own targets"),
    ({}, NOWHERE, {"undo": "e1", "dry_run": True}, "--undo has no plan"),
    ({}, NOWHERE, {"undo": "e1", "plan": PLAN}, "--undo has no plan"),
    ({}, SOMEWHERE, {"plan": PLAN, "yes": True}, "--plan only saves"),
    ({}, NOWHERE, {"plan": PLAN, "from_plan": PLAN}, "--plan only saves"),
    ({"whole_prefix": True}, NOWHERE, {}, "--whole-prefix needs"),
    ({"whole_prefix": True}, RevokeFlags(all_keys=True), {}, "--whole-prefix needs"),
    ({"whole_prefix": True, "keys": (b"/a",)}, SOMEWHERE, {}, "--whole-prefix selects every lock"),
]


@pytest.mark.parametrize(("selects", "targets", "acts", "says"), CONTRADICTIONS)
def test_flags_that_contradict_each_other(
    selects: dict[str, Any], targets: RevokeFlags, acts: dict[str, Any], says: str
) -> None:
    """One sentence, before anything is asked of etcd."""
    with pytest.raises(ConfigError, match=says):
        validate_flags(Selection(**selects), replace(targets, **acts))


@pytest.mark.parametrize(
    ("targets", "acts"),
    [
        (NOWHERE, {"from_plan": PLAN, "yes": True}),
        (NOWHERE, {"from_plan": PLAN, "dry_run": True}),
        (NOWHERE, {"undo": "e1"}),
        (SOMEWHERE, {"yes": True, "verify_s": 30.0}),
        (SOMEWHERE, {"plan": PLAN}),
        (SOMEWHERE, {"yes": True, "dry_run": True}),
    ],
)
def test_flags_that_make_sense(targets: RevokeFlags, acts: dict[str, Any]) -> None:
    """Nothing is said of them."""
    validate_flags(Selection(), replace(targets, **acts))


def test_only_sessions_need_no_prefix() -> None:
    """They are looked for in the whole cluster; locks and leases are not."""
    config = Config()

    def scanned(targets: RevokeFlags, selection: Selection, file: Config = config) -> ScanRequest:
        request = request_of(targets, selection, file)
        assert isinstance(request, ScanRequest)
        return request

    sessions = scanned(NOWHERE, Selection(sessions=True))
    rules = Config(rules=(Rule(b"/jobs/", {}),))

    assert (sessions.prefixes, sessions.sessions, sessions.mode.value) == ((), True, "revoke")
    assert scanned(NOWHERE, Selection(), rules).prefixes == (b"/jobs/",)
    assert not scanned(SOMEWHERE, Selection()).sessions
    with pytest.raises(ConfigError, match="No prefix given"):
        request_of(NOWHERE, Selection(), config)
    with pytest.raises(ConfigError, match="No prefix given"):
        request_of(NOWHERE, Selection(sessions=True, keys=(b"/a",)), config)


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
def test_bad_usage_is_one_sentence(
    words: list[str], says: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Status 2, and no traceback."""
    assert main(words) == 2
    (sentence,) = capsys.readouterr().err.splitlines()
    assert says in sentence


@pytest.mark.parametrize(
    ("content", "says"), [(b"{}", "not a lockdoctor plan"), (b"\xff", "not UTF-8")]
)
def test_a_plan_file_that_is_none(
    content: bytes, says: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Status 2, and the sentence names the file."""
    (tmp_path / "plan.json").write_bytes(content)

    assert main(["revoke", "--from-plan", str(tmp_path / "plan.json")]) == 2
    (sentence,) = capsys.readouterr().err.splitlines()
    assert says in sentence
    assert "plan.json" in sentence


@pytest.mark.parametrize("word", SELECTABLE)
def test_every_value_of_verdict_is_a_known_word_and_selects_something(word):
    selection = selection_of(RevokeFlags(verdict=[word]))

    assert word in STATUS_KINDS or VerdictKind(word)
    assert len(selection.verdicts) + len(selection.statuses) == 1


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_plan_saved_by_a_windows_tool_is_read(encoding, tmp_path, capsys):
    text = json.dumps(plan_document(a_plan()), indent=2).replace("\n", "\r\n")
    (tmp_path / "plan.json").write_bytes(text.encode(encoding))

    assert main(["revoke", "--from-plan", str(tmp_path / "plan.json"), "--dry-run"]) == 0
    assert "/my-lock/orders  leaked  32698f1c0a1b2c3d" in capsys.readouterr().out


def test_a_plan_without_the_fields_of_this_release_is_read(tmp_path, capsys):
    document = plan_document(a_plan())
    (target,) = document["targets"]
    target["verdict"] = "suspected-leak"
    del target["process"], target["holds"][0]["status"], target["holds"][0]["max_hold_s"]
    (tmp_path / "plan.json").write_text(json.dumps(document))

    assert main(["revoke", "--from-plan", str(tmp_path / "plan.json"), "--dry-run"]) == 0
    assert "/my-lock/orders  blocking" in capsys.readouterr().out


def test_a_huge_plan_is_refused_unread(tmp_path, capsys):
    with (tmp_path / "plan.json").open("wb") as sparse:
        sparse.truncate(8 * PLAN_FILE.max_bytes)

    assert main(["revoke", "--from-plan", str(tmp_path / "plan.json")]) == 2
    assert "256 MiB" in capsys.readouterr().err
