"""Plan files, and the JSON output of `revoke`."""

import base64
import io
import json
import math
import tracemalloc
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.commands.revoke.json_output import (
    write_plan_file,
    write_remediation,
    write_undo_result,
)
from lockdoctor.core.locks.actions import Result
from lockdoctor.remediation.plan.model import RevokePlan
from lockdoctor.remediation.plan.serialization import parse_plan, reason_to_json
from tests.support.factories.plans import (
    a_plan,
    a_refusal,
    a_target,
    an_undo_result,
    full_plan,
    full_remediation_report,
    hostile_plan,
)
from tests.support.factories.reports import a_key


def saved(plan: RevokePlan) -> str:
    out = io.StringIO()
    write_plan_file(plan, out)
    return out.getvalue()


def executable_part(plan: RevokePlan) -> RevokePlan:
    """Return the plan without its informational fields, which `read_plan` does not load."""
    return replace(plan, refused=(), too_young=0, beyond_most=0, left_alone=(), coverage_gaps=())


@pytest.mark.parametrize("plan", [a_plan(), full_plan(), hostile_plan(), a_plan(targets=())])
def test_saved_plan_round_trips(plan: RevokePlan) -> None:
    text = saved(plan)

    assert text.isascii()
    assert parse_plan(text) == executable_part(plan)


def test_saved_plan_has_value_sizes_but_no_values() -> None:
    """Values may be secrets."""
    secret = a_key(b"/services/worker-7", value=b"secret")
    text = saved(a_plan(a_target(others=(secret,))))

    assert "secret" not in text
    assert base64.b64encode(b"secret").decode() not in text
    assert _target(json.loads(text))["other_keys"][0]["value_size"] == 6


Corruption = Callable[[dict[str, Any]], object]

CORRUPTIONS: dict[str, tuple[Corruption, str]] = {
    "incompatible version": (lambda plan: plan.update(lockdoctor_plan=2), "incompatible version"),
    "no cluster": (lambda plan: plan.pop("cluster_id"), "missing required field `cluster_id`"),
    "a term in words": (lambda plan: plan.update(raft_term="two"), "$.raft_term"),
    "no time": (lambda plan: plan.update(made_at="2026-01-01"), "made_at"),
    "targets that are none": (lambda plan: plan.update(targets={}), "$.targets"),
    "a target that is none": (lambda plan: plan.update(targets=[7]), "$.targets[0]"),
    "an unknown action": (lambda plan: _target(plan).update(action="undo"), "$.targets[0].action"),
    "a lease that is none": (
        lambda plan: _target(plan).update(lease="0"),
        "lease ID - at `$.targets[0]`",
    ),
    "an unknown verdict": (lambda plan: _target(plan).update(verdict="bad"), "[0].verdict"),
    "a hold on another lease": (lambda plan: _hold(plan).update(lease="7"), "not on its lease"),
    "a hold without revision": (
        lambda plan: _hold(plan).update(create_revision=0),
        "$.targets[0].holds[0].create_revision",
    ),
    "a key that is no base64": (lambda plan: _hold(plan).update(key_base64="?"), "key_base64"),
    "nothing to revoke": (
        lambda plan: (_target(plan).update(lease=None), _hold(plan).update(lease=None)),
        "no lease to revoke",
    ),
    "no hold to release": (
        lambda plan: _target(plan).update(action="release", holds=[]),
        "has no hold",
    ),
    "neither lease nor hold": (
        lambda plan: _target(plan).update(lease=None, holds=[]),
        "neither a hold nor a lease",
    ),
    "an infinite age": (lambda plan: _target(plan).update(held_at_least_s=math.inf), "not JSON"),
    "a limit that is NaN": (lambda plan: _hold(plan).update(max_hold_s=math.nan), "not JSON"),
    "an absurd age": (lambda plan: _target(plan).update(held_at_least_s=1e308), "held_at_least_s"),
    "an absurd revision": (lambda plan: _hold(plan).update(mod_revision=2**63), "mod_revision"),
    "an absurd quarantine": (lambda plan: plan.update(quarantine_s=10**400), "quarantine_s"),
    "endless evidence": (lambda plan: _target(plan).update(evidence=[""] * 400_000), "too long"),
    "evidence in numbers": (lambda plan: _target(plan).update(evidence=[1]), "Expected `str`"),
    "no quarantine": (lambda plan: plan.update(quarantine_s=0), "quarantine_s"),
    "a truth that is none": (lambda plan: _hold(plan).update(is_holder="yes"), "is_holder"),
}


def _target(plan: dict[str, Any]) -> dict[str, Any]:
    target: dict[str, Any] = plan["targets"][0]
    return target


def _hold(plan: dict[str, Any]) -> dict[str, Any]:
    hold: dict[str, Any] = _target(plan)["holds"][0]
    return hold


@pytest.mark.parametrize("name", CORRUPTIONS)
def test_corrupted_plan_is_rejected_with_a_specific_error(name: str) -> None:
    corrupt, says = CORRUPTIONS[name]
    document = json.loads(saved(a_plan()))
    corrupt(document)

    with pytest.raises(ValueError, match=r".") as caught:
        parse_plan(json.dumps(document))
    assert says in str(caught.value)


@pytest.mark.parametrize("text", ["", "{", "[" * 100_000, "[]", "{}", '"plan"', "null"])
def test_text_that_is_not_a_plan_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="it is"):
        parse_plan(text)


@pytest.mark.parametrize("field", ["targets", "refused", "lockdoctor_plan"])
def test_plan_of_empty_objects_takes_no_more_memory_than_its_text(field: str) -> None:
    text = json.dumps({"lockdoctor_plan": 1, field: [{}] * 200_000})
    tracemalloc.start()
    try:
        with pytest.raises(ValueError, match=r"missing|incompatible"):
            parse_plan(text)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert peak_bytes < 2 * len(text)


def test_remediation_json_has_the_plan_and_a_result_per_target() -> None:
    report, out = full_remediation_report(), io.StringIO()
    write_remediation(report.plan, report, out)
    document = json.loads(out.getvalue())

    section = document["treatment"]
    assert (document["schema_version"], section["all_done"], section["untouched"]) == (1, False, 1)
    assert [target["result"] for target in section["targets"]][4:] == [
        "done",
        "already-gone",
        "refused",
        "partly",
        "failed",
        "unknown",
    ]
    assert section["targets"][0]["queues"][0]["holder"] == "/my-lock/orders/a1"
    assert section["targets"][6]["changed"][0]["kind"] == "key-taken-anew"
    assert section["targets"][2]["undo_until"] == "2026-01-01T12:01:00.000+00:00"
    assert [relapse["was_waiting"] for relapse in section["relapses"]] == [True, False]
    assert document["plan"]["refused"][0]["reasons"][0]["verdict"] == "suspected-leak"


def test_unexecuted_plan_has_null_treatment() -> None:
    out = io.StringIO()
    write_remediation(a_plan(), None, out)

    assert json.loads(out.getvalue())["treatment"] is None


def test_undo_json_has_the_entry_and_result() -> None:
    out = io.StringIO()
    write_undo_result(an_undo_result(Result.ALREADY_GONE), out)
    document = json.loads(out.getvalue())

    assert (document["undone"], document["result"]) == ("5f0c1a2b3c4d", "already-gone")


def test_refusal_reasons_have_structured_fields() -> None:
    first, second = map(reason_to_json, a_refusal().reasons)

    assert (first["kind"], first["verdict"]) == ("not-judged", "suspected-leak")
    assert (second["kind"], second["keys"], second["first"]) == ("outside-keys", 2, "/services/a")
    assert a_target().outside == ()
