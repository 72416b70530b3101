"""What counts as a difference between two releases."""

from __future__ import annotations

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
        "- findings: /orders/# leaked-lock critical",
        "+ findings: /orders/# leaked-lock warning",
    ]


def test_refusal_that_became_a_target_is_a_difference():
    refused = {"refused": [{"lock": "/a", "reasons": [{"kind": "healthy", "text": "It is."}]}]}
    planned = {"targets": [{"action": "revoke", "verdict": "leaked-lock"}]}

    assert differences({"plan": refused}, {"plan": planned}) == [
        "- refused: /a healthy",
        "+ targets: revoke leaked-lock",
    ]


def plan_of(*locks):
    targets = [{"action": "revoke", "holds": [{"lock": lock}]} for lock in locks]
    return {"plan": {"targets": targets}}


def journal_of(*locks):
    return {"entries": [{"action": "revoke", "locks": [{"lock": lock}]} for lock in locks]}


@pytest.mark.parametrize("document_of", [plan_of, journal_of])
@pytest.mark.parametrize(
    ("locks", "is_more"), [((), False), (("/a",), False), (("/b",), True), (("/a", "/b"), True)]
)
def test_only_a_lock_that_was_spared_before_counts_as_writing_more(document_of, locks, is_more):
    documents = document_of("/a"), document_of(*locks)
    old, new = (read_outcome(Result((), 0, 0, json.dumps(out), "")) for out in documents)

    assert writes_more(old, new) is is_more


def refusal_of(*kinds):
    return {"plan": {"refused": [{"lock": "/a", "reasons": [{"kind": kind} for kind in kinds]}]}}


@pytest.mark.parametrize(
    ("old", "new", "is_more"),
    [
        (refusal_of("key-rewritten"), plan_of("/a"), False),
        (refusal_of("key-rewritten", "healthy"), plan_of("/a"), True),
        (refusal_of("healthy"), refusal_of("key-rewritten"), True),
    ],
)
def test_lock_that_only_a_timely_rewrite_saved_counts_as_freed(old, new, is_more):
    outcomes = (read_outcome(Result((), 0, 0, json.dumps(out), "")) for out in (old, new))

    assert writes_more(*outcomes) is is_more


def test_finding_on_another_line_is_a_difference():
    old, new = ({"findings": [{"file": "a.go", "line": line}]} for line in (7, 8))

    assert differences(old, new) == ["- findings: a.go 7", "+ findings: a.go 8"]


def test_mail_in_place_of_silence_is_a_difference():
    assert differences("", "WARNING") == ["- prints nothing", "+ prints text"]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("LOCKDOCTOR OK - 1 lock", "LOCKDOCTOR OK - one lock"),
        ({"findings": [LEAK]}, {"findings": [{**LEAK, "lock": "/orders/18", "lease": "2b"}]}),
        ({"findings": [LEAK]}, {"findings": [{**LEAK, "new_field": 1}]}),
    ],
    ids=["wording", "IDs", "new field"],
)
def test_what_may_vary_is_no_difference(old, new):
    assert differences(old, new) == []
