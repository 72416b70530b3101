"""What counts as a difference between two releases."""

import json

import pytest

from tests.e2e.verdict_table.launcher import Result
from tests.project.release.outcomes import format_differences, read_outcome, writes_more

LEAK = {"lock": "/orders/17", "verdict": "leaked-lock", "severity": "critical", "lease": "1a"}


def differences(old, new, codes=(0, 0)):
    texts = (out if isinstance(out, str) else json.dumps(out) for out in (old, new))
    results = (Result((), 0, code, text, "") for code, text in zip(codes, texts, strict=True))
    return format_differences(*map(read_outcome, results))


def test_lost_severity_and_exit_status_are_differences():
    milder = {**LEAK, "severity": "warning"}

    assert differences({"findings": [LEAK]}, {"findings": [milder]}, codes=(2, 1)) == [
        "+ exit status 1",
        "- exit status 2",
        "- findings: /orders/17 leaked-lock critical",
        "+ findings: /orders/17 leaked-lock warning",
    ]


def test_refusal_that_became_a_target_is_a_difference():
    refused = {"refused": [{"lock": "/a", "reasons": [{"kind": "healthy", "text": "It is."}]}]}
    planned = {"targets": [{"action": "revoke", "verdict": "leaked-lock"}]}

    assert differences({"plan": refused}, {"plan": planned}) == [
        "- refused: /a healthy",
        "+ targets: revoke leaked-lock",
        "+ writes: revoke a keyless lease",
    ]


def plan_of(*locks, lease="694da2b1945dbde8", is_holder=True, **fields):
    """Return a plan with one target for each lock. None stands for a keyless lease."""
    holds = ({"lock": lock, "key": f"{lock}/{lease}", "is_holder": is_holder} for lock in locks)
    targets = [
        {"action": "revoke", "holds": [hold] if hold["lock"] else [], **fields} for hold in holds
    ]
    return {"plan": {"targets": targets}}


def journal_of(*locks):
    targets = plan_of(*locks)["plan"]["targets"]
    entries = [{"action": "revoke", "locks": t["holds"], "keys": t["holds"]} for t in targets]
    return {"entries": entries}


def deletes_more(old, new):
    return writes_more(*(read_outcome(Result((), 0, 0, json.dumps(out), "")) for out in (old, new)))


@pytest.mark.parametrize("document_of", [plan_of, journal_of])
@pytest.mark.parametrize(
    ("old", "new", "is_more"),
    [
        (["/a"], [], False),
        (["/a"], ["/a"], False),
        (["/a"], ["/b"], True),
        (["/a"], ["/a", "/b"], True),
        (["/a"], ["/a", "/a"], True),
        (["/orders/1000017"], ["/orders/1000018"], True),
        (["/orders/17"], ["/orders/17", "/orders/18", "/orders/19"], True),
        (["/orders/deadbeefdeadbeef"], ["/orders/feedbeeffeedbeef"], True),
        (["/a"], ["/a", None], True),
        ([None, None], [None, None, None], True),
        ([None, None], [None], False),
    ],
)
def test_only_a_lock_or_session_that_was_spared_before_counts_as_writing_more(
    document_of, old, new, is_more
):
    assert deletes_more(document_of(*old), document_of(*new)) is is_more


REGISTRATION = [{"key": "/services/web"}]


@pytest.mark.parametrize(
    ("old", "new", "is_more"),
    [
        ({}, {"lease": "694da2b1945dbdff"}, False),
        ({}, {"is_holder": False}, True),
        ({}, {"other_keys": REGISTRATION}, True),
        ({"action": "release"}, {"action": "release", "other_keys": REGISTRATION}, False),
        ({"action": "release"}, {}, True),
    ],
)
def test_other_key_or_action_for_the_same_lock_counts_as_writing_more(old, new, is_more):
    assert deletes_more(plan_of("/a", **old), plan_of("/a", **new)) is is_more


def test_count_of_equal_findings_is_a_difference():
    assert differences({"findings": [LEAK] * 3}, {"findings": [LEAK]}) == [
        "- findings: /orders/17 leaked-lock critical (3 before, 1 now)"
    ]


def refusal_of(*kinds):
    reasons = [{"kind": kind} for kind in kinds]
    return {"plan": {"refused": [{"lock": "/a", "key": "/a/694da2b1945dbde8", "reasons": reasons}]}}


@pytest.mark.parametrize(
    ("old", "new", "is_more"),
    [
        (refusal_of("key-rewritten"), plan_of("/a"), False),
        (refusal_of("key-rewritten"), plan_of("/a", action="release"), False),
        (plan_of("/a", action="release", replaces_revoke=True), refusal_of("key-rewritten"), False),
        (refusal_of("key-rewritten", "healthy"), plan_of("/a"), True),
        (refusal_of("healthy", "key-rewritten"), plan_of("/a"), True),
        (refusal_of("healthy"), refusal_of("key-rewritten"), True),
    ],
)
def test_lock_that_only_a_timely_rewrite_saved_counts_as_freed(old, new, is_more):
    assert deletes_more(old, new) is is_more


def test_finding_on_another_line_is_a_difference():
    old, new = ({"findings": [{"file": "a.go", "line": line}]} for line in (7, 8))

    assert differences(old, new) == ["- findings: a.go 7", "+ findings: a.go 8"]


def test_mail_in_place_of_silence_is_a_difference():
    assert differences("", "WARNING") == ["- prints nothing", "+ prints text"]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("LOCKDOCTOR OK - 1 lock", "LOCKDOCTOR OK - one lock"),
        ({"findings": [LEAK]}, {"findings": [{**LEAK, "lease": "2b"}]}),
        ({"findings": [LEAK]}, {"findings": [{**LEAK, "new_field": 1}]}),
        ({"locks": [{"name": "/orders/1000017"}]}, {"locks": [{"name": "/orders/1000018"}]}),
    ],
    ids=["wording", "lease ID", "new field", "a passing lock"],
)
def test_what_may_vary_is_no_difference(old, new):
    assert differences(old, new) == []


def test_revoke_that_spares_the_session_deletes_less_than_one_that_ends_it():
    ended, spared = plan_of("/a"), plan_of("/a", action="release", replaces_revoke=True)

    assert not deletes_more(ended, spared)
    assert deletes_more(spared, ended)
    assert deletes_more(plan_of(), spared)
