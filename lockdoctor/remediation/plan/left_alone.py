"""Describe a finding that a command leaves alone, and how another command could select it."""

from lockdoctor.core.write_policy.reasons import RefusalReason
from lockdoctor.core.write_policy.request import Caller, Request
from lockdoctor.core.write_policy.rules import Outcome, decide
from lockdoctor.remediation.plan.candidates import Contender
from lockdoctor.remediation.plan.model import LeftAlone


def describe_left_alone(contender: Contender, reasons: tuple[RefusalReason, ...]) -> LeftAlone:
    """Describe a key that the write policy skipped, given the reasons."""
    queued, facts = contender.queued, contender.facts
    by_status = decide(facts, request_by_status(contender)).outcome
    return LeftAlone(
        lock=facts.lock,
        key=queued.key.key,
        verdict=facts.verdict,
        status=facts.status or "",
        reason=reasons[0],
        has_selector=by_status is not Outcome.SKIP,
        is_asked=decide(facts, Request(caller=Caller.PROMPT)).outcome <= Outcome.ASK,
    )


def request_by_status(contender: Contender) -> Request:
    """Return the request that `revoke --yes --verdict STATUS` makes, with this key's status."""
    facts = contender.facts
    verdicts = frozenset([facts.verdict] if facts.verdict else ())
    return Request(verdicts=verdicts, statuses=frozenset([facts.status or ""]))
