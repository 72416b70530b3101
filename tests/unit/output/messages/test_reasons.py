"""Every rule gives a reason, and the messages read it. The golden files have the wording."""

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.finding_details import describe_in_full
from lockdoctor.commands.check.summary import finding_summary
from lockdoctor.core.evidence.keys import SessionsGrew, SessionsIdle
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.model.verdict import Confidence, UndeterminedReason, VerdictKind
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.rules import lease_rules, lock_rules, orphaned_leases
from lockdoctor.core.rules.diagnose import OTHER_RULES, STATE_RULES
from lockdoctor.output.messages.block import Block
from lockdoctor.output.messages.findings import finding_headline, finding_text
from lockdoctor.output.messages.reasons import explain_verdict
from lockdoctor.output.status import verdict_status
from tests.support.factories.evidence import EVIDENCE
from tests.support.factories.reports import a_finding, a_lock_report, a_report, a_verdict
from tests.support.factories.rule_examples import EXAMPLES, apply_rule

REPORT = a_report()


@pytest.mark.parametrize("rule", [*STATE_RULES, *OTHER_RULES], ids=lambda rule: rule.__name__)
def test_rule_gives_a_reason_that_other_evidence_cannot_override(rule):
    """For a new rule, add its examples to rule_examples.py."""
    for context in EXAMPLES[rule]:
        verdict, lock = apply_rule(rule, context)
        cluttered = replace(verdict, evidence=(*EVIDENCE, *verdict.evidence))

        assert verdict in lock.verdicts
        if verdict.kind is VerdictKind.UNDETERMINED:
            assert isinstance(verdict.reason, UndeterminedReason)
        else:
            assert verdict.reason in verdict.evidence
        assert verdict_status(cluttered) == verdict_status(verdict)
        if verdict.kind is not VerdictKind.LEAKED_LOCK:  # it quotes where its limit comes from
            assert explain_verdict(cluttered, lock, REPORT) == explain_verdict(
                verdict, lock, REPORT
            )


def test_every_verdict_can_be_described_with_any_reason():
    """Deadlocks, session leaks and repeated losses get their reason outside `diagnose`."""
    lock = a_lock_report()
    reasons = [*{type(fact): fact for fact in EVIDENCE}.values(), *UndeterminedReason]
    for kind in VerdictKind:
        for reason in reasons:
            verdict = replace(lock.verdict, kind=kind, reason=reason)

            assert explain_verdict(verdict, lock, REPORT)
            assert finding_text(Finding(verdict, None), REPORT)


def test_rarely_renewed_key_is_not_said_to_be_just_written():
    _, rare = EXAMPLES[lease_rules.classify_slow_lease]
    *_, new = EXAMPLES[lock_rules.clear_if_held_by_design]

    assert "written" not in explain_verdict(
        *apply_rule(lease_rules.classify_slow_lease, rare), REPORT
    )
    assert "written" in explain_verdict(
        *apply_rule(lock_rules.clear_if_held_by_design, new), REPORT
    )


def test_outlier_is_blocking_if_it_blocked_a_waiter_before_the_run():
    rule = orphaned_leases.detect_likely_leak
    words = [verdict_status(apply_rule(rule, context).verdict) for context in EXAMPLES[rule]]

    assert words == ["suspect", "blocking"]


@pytest.mark.parametrize(
    ("confidence", "word"), [(Confidence.PROVEN, "leaked"), (Confidence.LIKELY, "likely leaked")]
)
def test_check_summary_is_as_sure_of_a_leak_as_its_headline(confidence, word):
    finding = a_finding(a_lock_report(None, a_verdict(confidence=confidence)))

    assert f" is {word}: " in finding_headline(finding, REPORT)
    assert f"orders {word}: held" in finding_summary(finding, REPORT)


@pytest.mark.parametrize(
    ("cause", "is_listed"),
    [
        (SessionsIdle(13, 178.0, 45.0), True),
        (SessionsGrew(13, 55, 178.0, 3, new=40, ended=0, over_runs=False), False),
    ],
)
def test_session_leak_lists_the_limit_that_proves_it_but_no_second_count(cause, is_listed):
    leak = SessionLeak(55, 13, 178.0, 0.24)
    verdict = a_verdict(VerdictKind.LEAKED_SESSION, reason=leak, evidence=(cause, leak))

    _, *evidence = describe_in_full(Block(Finding(verdict, None), REPORT))

    assert (cause.sentence() in evidence) is is_listed


@pytest.mark.parametrize(
    ("leak", "is_listed"),
    [(SessionLeak(60, 60, 300.0, 0.0), False), (SessionLeak(55, 13, 178.0, 0.24), True)],
)
def test_session_leak_is_listed_only_if_that_adds_to_its_headline(leak, is_listed):
    verdict = a_verdict(VerdictKind.SESSION_PILE_UP, reason=leak, evidence=(leak,))

    _, *evidence = describe_in_full(Block(Finding(verdict, None), REPORT))

    assert (leak.sentence() in evidence) is is_listed
