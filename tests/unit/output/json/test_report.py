"""The JSON report and its schema."""

import base64
import io
import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from jsonschema import Draft202012Validator, FormatChecker

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.renewals import Renewed
from lockdoctor.core.locks.leases import LeaseId, LeaseNotFound
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.output.json.report import MAX_WAITERS_PER_LINE, write_document
from lockdoctor.output.json.values import Streamed, write_streamed
from tests.support.factories.evidence import EVIDENCE
from tests.support.factories.kinds import EVIDENCE_KINDS
from tests.support.factories.report_examples import (
    HOSTILE,
    a_deadlock,
    a_healthy_lock,
    a_later_run,
    a_leak,
    a_passing_lock,
    a_proven_leak,
    an_eternal_lock,
    an_undetermined_lock,
    everything,
)
from tests.support.factories.reports import (
    NOON,
    a_key,
    a_lease_sample,
    a_lock,
    a_lock_report,
    a_report,
    a_session,
    a_trace,
    a_verdict,
)
from tests.support.output.schemas import SCHEMA


def render(report: Report) -> Any:
    """Render a report as JSON, validate it against the schema, and return it parsed."""
    out = io.StringIO()
    write_document(report, out)
    document = json.loads(out.getvalue())
    Draft202012Validator(SCHEMA, format_checker=FormatChecker()).validate(document)
    return document


def test_schema_is_valid_and_forbids_additional_properties() -> None:
    Draft202012Validator.check_schema(SCHEMA)
    open_objects = [
        node for node in _objects(SCHEMA) if node.get("additionalProperties") is not False
    ]
    assert open_objects == []


def _objects(node: Any) -> list[dict[str, Any]]:
    objects = [node] if isinstance(node, dict) and node.get("type") == "object" else []
    children = node.values() if isinstance(node, dict) else node if isinstance(node, list) else ()
    for child in children:
        objects += _objects(child)
    return objects


@pytest.mark.parametrize(
    "report",
    [
        a_report(),
        everything(),
        a_later_run(),
        a_deadlock(),
        a_report(a_proven_leak(), an_undetermined_lock(), interrupted="ended by SIGINT"),
        a_report(prefixes=(b"",)),
    ],
)
def test_reports_match_the_schema(report: Report) -> None:
    render(report)


@pytest.mark.parametrize("evidence", EVIDENCE)
def test_every_kind_of_evidence_matches_the_schema(evidence: Evidence) -> None:
    report = a_report(a_lock_report(None, a_verdict(evidence=(evidence,))))

    entry = render(report)["findings"][0]["evidence"][0]

    assert entry["text"] == evidence.sentence()


def test_schema_has_the_evidence_kinds_of_the_code() -> None:
    kinds = [kind["properties"]["kind"]["const"] for kind in SCHEMA["$defs"]["evidence"]["oneOf"]]

    assert sorted(kinds) == sorted(kind.json_name() for kind in EVIDENCE_KINDS)


def test_every_field_of_evidence_is_required() -> None:
    for kind in _objects(SCHEMA["$defs"]["evidence"]):
        assert kind["required"] == list(kind["properties"])


def test_evidence_has_structured_fields() -> None:
    renewed = Renewed(3, 45.2, 20.4)

    entry = render(a_report(a_lock_report(None, a_verdict(evidence=(renewed,)))))

    assert entry["findings"][0]["evidence"] == [
        {
            "kind": "renewed",
            "text": renewed.sentence(),
            "renewals": 3,
            "watched_s": 45.2,
            "at_most_every_s": 20.4,
            "has_stopped": False,
        }
    ]


def test_accepted_and_resolved_findings_have_their_own_lists() -> None:
    document = render(a_later_run())

    (accepted,) = document["accepted"]
    assert document["run"]["past_runs"] == 12
    assert document["findings"] == []
    assert (accepted["verdict"], accepted["accepted"]["until"]) == ("leaked-lock", "2026-03-31")
    assert document["locks"][0]["verdicts"] == [accepted]
    assert [finding["lock"] for finding in document["gone"]] == ["/my-lock/[red]mail[/red]", None]
    assert document["gone"][0]["since_at"] == "2026-01-01T11:00:00.000+00:00"


def test_run_and_cluster_sections_have_expected_fields() -> None:
    document = render(a_report(a_proven_leak(), interrupted="ended by SIGINT"))

    assert document["schema_version"] == 1
    assert document["run"] == {
        "started_at": "2026-01-01T12:00:00.000+00:00",
        "window_s": 60.0,
        "watched_s": 45.2,
        "lookups": 36,
        "renewals": 2,
        "past_runs": None,
        "partial": True,
        "interrupted": "ended by SIGINT",
        "based_on": None,
        "keepalive_ago_s": None,
        "seen_holders": [],
    }
    assert document["cluster"] == {
        "cluster_id": "cdf818194e3a8c32",
        "version": "3.4.23",
        "raft_term": 2,
        "leader_changes": 0,
        "revision": 4321,
        "endpoint": "http://127.0.0.1:2379",
        "alarms": None,
    }


def test_lock_lists_its_holder_and_waiters() -> None:
    lock = render(a_report(a_leak()))["locks"][0]

    assert lock["name"] == "/my-lock/orders"
    assert base64.b64decode(lock["name_base64"]) == b"/my-lock/orders"
    assert (lock["held_at_least_s"], lock["held_at_most_s"]) == (45.2, None)
    assert lock["held_about_s"] == 12_000
    assert lock["gave_up"] == 2
    assert lock["holder"] == {
        "key": "/my-lock/orders/32698f1c0a1b2c3d",
        "key_base64": base64.b64encode(b"/my-lock/orders/32698f1c0a1b2c3d").decode(),
        "create_revision": 10,
        "lease": "32698f1c0a1b2c3d",
        "granted_ttl_s": 60,
        "remaining_ttl_s": 56,
        "is_gone": False,
        "renewals": 2,
        "renewal_period_s": None,  # the samples are too far apart to measure it
        "looks": [
            {"after_s": 0.0, "remaining_ttl_s": 44},
            {"after_s": 21.8, "remaining_ttl_s": 57},
            {"after_s": 42.0, "remaining_ttl_s": 56},
        ],
    }
    assert [waiter["lease"] for waiter in lock["waiters"]] == [f"{n:016x}" for n in range(161, 165)]
    assert lock["waiters"][0]["granted_ttl_s"] is None


def test_unobserved_counts_are_null_not_zero() -> None:
    lock = render(a_report(an_undetermined_lock()))["locks"][0]

    assert [lock[name] for name in ("releases", "hand_overs", "gave_up")] == [None, None, None]


def test_lock_seen_only_between_key_reads_has_no_holder() -> None:
    lock = render(a_report(a_passing_lock()))["locks"][0]

    assert (lock["holder"], lock["waiters"], lock["held_at_least_s"]) == (None, [], None)
    assert (lock["releases"], lock["gave_up"], lock["verdicts"][0]["key"]) == (1, 2, None)


def test_leaseless_key_has_null_lease() -> None:
    document = render(a_report(an_eternal_lock()))

    assert document["locks"][0]["holder"]["lease"] is None
    assert document["findings"][0]["lease"] is None
    assert document["findings"][0]["leases"] == []


def test_expired_lease_keeps_granted_ttl_but_has_no_remaining_ttl() -> None:
    gone = LeaseNotFound(
        lease_id=LeaseId(0x51), asked_at=NOON + 9, answered_at=NOON + 9, raft_term=2
    )
    trace = a_trace(samples=[a_lease_sample(lease_id=0x51), gone], lease_id=0x51)
    session = render(a_report(sessions=(a_session(trace=trace),)))["sessions"][0]

    assert (session["is_gone"], session["remaining_ttl_s"], session["granted_ttl_s"]) == (
        True,
        None,
        60,
    )


def test_meaningless_remaining_ttl_is_null() -> None:
    """An etcd member that has just lost leadership reports an effectively infinite TTL."""
    trace = a_trace((0.0, 59), (1.0, 9_223_372_036))
    holder = render(a_report(a_lock_report(trace=trace)))["locks"][0]["holder"]

    assert holder["remaining_ttl_s"] is None
    assert holder["looks"][1]["remaining_ttl_s"] is None


def test_every_non_constant_schema_field_has_a_description() -> None:
    fields = [
        (name, field)
        for node in _objects(SCHEMA)
        for name, field in node["properties"].items()
        if "const" not in field
    ]

    assert [name for name, field in fields if not _is_described(field)] == []


def _is_described(field: dict[str, Any]) -> bool:
    """Return whether a field, or the definition of its type, has a description."""
    parts = [*field.get("anyOf", ())]
    if "items" in field:
        parts.append(field["items"])
    if "$ref" in field:
        parts.append(SCHEMA["$defs"][field["$ref"].rpartition("/")[2]])
    return "description" in field or any(map(_is_described, parts))


def test_finding_with_several_leases_lists_them_only_in_leases() -> None:
    finding = next(
        candidate
        for candidate in render(everything())["findings"]
        if candidate["verdict"] == VerdictKind.LEAKED_SESSION.value
    )

    assert finding["lease"] is None
    assert len(finding["leases"]) == 5
    assert finding["lock"] is None


def test_negative_lease_ids_are_formatted_like_etcdctl() -> None:
    """A client may choose any 64-bit ID."""
    lock = a_lock(holder=a_key(lease_id=-5))

    assert render(a_report(a_lock_report(lock)))["findings"][0]["lease"] == "-000000000000005"
    assert render(a_report(sessions=(a_session(-(2**63)),)))


@pytest.mark.parametrize("name", HOSTILE)
def test_hostile_names_are_exact_in_base64_and_safe_as_text(name: bytes) -> None:
    out = io.StringIO()
    report = a_report(a_leak(name), an_eternal_lock(name))
    write_document(report, out)

    assert out.getvalue().isascii()
    lock = render(report)["locks"][0]
    assert base64.b64decode(lock["name_base64"]) == name
    assert lock["name"].isprintable()
    assert len(lock["name"]) >= len(name.decode("utf-8", "replace"))


def test_each_lock_is_written_on_its_own_line() -> None:
    """This lets a large report be streamed and searched with grep."""
    out = io.StringIO()
    write_document(a_report(*(a_healthy_lock(b"/%d" % n) for n in range(100))), out)

    assert sum('"name": "/' in line for line in out.getvalue().splitlines()) == 100


@pytest.mark.parametrize("waiters", [MAX_WAITERS_PER_LINE, MAX_WAITERS_PER_LINE + 1])
def test_queue_is_whole_whether_or_not_it_is_streamed(waiters: int) -> None:
    (lock,) = render(a_report(a_lock_report(a_lock(waiters=waiters))))["locks"]

    assert len(lock["waiters"]) == waiters


@given(st.dictionaries(st.text(), st.lists(st.text(st.characters()) | st.integers()), min_size=1))
def test_streamed_document_is_ascii_and_parses_to_its_values(lists: dict[str, list[Any]]) -> None:
    out = io.StringIO()
    inner = Streamed({name: iter(items) for name, items in lists.items()})

    write_streamed(Streamed(nested=iter([inner]), plain=lists), out)

    assert out.getvalue().isascii()
    assert json.loads(out.getvalue()) == json.loads(json.dumps({"nested": [lists], "plain": lists}))


def test_deadlock_is_reported_once_with_its_cycle_and_blocking_tree() -> None:
    document = render(a_deadlock())

    deadlock, *others = document["findings"]
    assert [finding["verdict"] for finding in others] == ["suspected-leak"] * 3
    assert [lock["verdict"] for lock in document["locks"]] == [
        "deadlock",
        "deadlock",
        "suspected-leak",
    ]
    cycle, blocks = deadlock["evidence"]
    assert cycle["ring"][0] == {
        "waiter": "00000000000000b2",
        "waits_for": "/my-lock/a",
        "waits_for_base64": base64.b64encode(b"/my-lock/a").decode(),
        "behind": "00000000000000b1",
        "is_holder": True,
    }
    assert blocks["waiters"] == 3
    assert [(node["level"], node["lock"]) for node in document["blocking"]] == [
        (0, "/my-lock/a"),
        (1, "/my-lock/b"),
        (2, "/my-lock/c"),
    ]
