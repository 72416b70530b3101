"""Which of the locks that a script leaves alone may appear in a suggested `revoke`."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.locks.locks import Seniority
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.write_policy.queued_key import QueuedKey
from lockdoctor.core.write_policy.reasons import NotFlagged
from lockdoctor.remediation.plan.candidates import describe_contender
from lockdoctor.remediation.plan.left_alone import describe_left_alone
from lockdoctor.remediation.plan.model import Selection
from tests.support.factories.reports import a_lock
from tests.support.remediation.lock_reports import report_on

SUSPECT = report_on(a_lock(), VerdictKind.SUSPECTED_LEAK)


CASES = {
    "suspect": (SUSPECT, {}, True),
    "healthy": (report_on(a_lock(), VerdictKind.HEALTHY), {}, False),
    "only without keepalives": (
        report_on(a_lock(), VerdictKind.EXPIRING),
        {"has_stopped": True},
        False,
    ),
    "may be a waiter": (
        replace(SUSPECT, lock=a_lock(seniority=Seniority.LATER)),
        {},
        False,
    ),
    "new holder": (SUSPECT, {"is_new_holder": True}, False),
    "leader": (report_on(a_lock(b"/my-lock/leader"), VerdictKind.SUSPECTED_LEAK), {}, False),
    "queued for a stuck lock": (SUSPECT, {"waits_for": HolderWaits(b"/b", is_attempt=True)}, False),
    "queued for a normal job": (
        SUSPECT,
        {"waits_for": HolderWaits(b"/b", is_attempt=True, limit_s=60.0)},
        True,
    ),
    "in its grace period": (SUSPECT, {"is_in_grace_period": True}, False),
    "would be refused": (SUSPECT, {"may_be_data": True}, False),
    "in a deadlock": (report_on(a_lock(), VerdictKind.DEADLOCK), {}, True),
}


@pytest.mark.parametrize(("lock", "facts", "is_suggested"), CASES.values(), ids=CASES)
def test_only_a_finding_without_an_innocent_explanation_is_suggested(lock, facts, is_suggested):
    contender = describe_contender(QueuedKey(report=lock, key=lock.lock.holder), Selection())
    contender = replace(contender, facts=replace(contender.facts, **facts))

    entry = describe_left_alone(contender, (NotFlagged(lock.verdict.kind),))

    assert entry.may_be_suggested is is_suggested
