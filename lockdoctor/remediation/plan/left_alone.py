"""Describe a finding that a command leaves alone, and how another command could select it."""

from lockdoctor.core.write_policy.reasons import RefusalReason
from lockdoctor.core.write_policy.request import Caller, Request
from lockdoctor.core.write_policy.rules import Outcome, decide, has_finding
from lockdoctor.remediation.plan.candidates import Contender
from lockdoctor.remediation.plan.model import LeftAlone


def describe_left_alone(contender: Contender, reasons: tuple[RefusalReason, ...]) -> LeftAlone:
    """Describe a key that the write policy skipped, given the reasons."""
    queued, verdict, facts = contender.queued, contender.verdict, contender.facts
    by_status = decide(facts, request_by_status(contender)).outcome
    return LeftAlone(
        lock=facts.lock,
        key=queued.key.key,
        verdict=facts.verdict,
        status=facts.status or "",
        reason=reasons[0],
        has_selector=by_status is not Outcome.SKIP,
        may_be_suggested=verdict is not None and _may_be_suggested(contender),
        is_sole_holder=contender.is_sole_holder,
        is_presumed_leader=queued.report.is_presumed_leader,
    )


def request_by_status(contender: Contender) -> Request:
    """Return the request that `revoke --yes --verdict STATUS` makes, with this key's status."""
    facts = contender.facts
    verdicts = frozenset([facts.verdict] if facts.verdict else ())
    return Request(verdicts=verdicts, statuses=frozenset([facts.status or ""]))


def _may_be_suggested(contender: Contender) -> bool:
    """Return whether `revoke NAME` is safe to suggest for this key, and would not be refused."""
    facts = contender.facts
    if not has_finding(facts) or facts.may_be_waiter:
        return False
    if facts.is_named_like_leader or (facts.waits_for and facts.waits_for.is_likely_cause):
        return False
    if facts.is_in_grace_period:
        return False
    by_name = Request(caller=Caller.PROMPT, names=(facts.lock,))
    return decide(facts, by_name).outcome <= Outcome.ASK
