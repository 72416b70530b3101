"""What an approved target writes, what it warns about, and whether `--yes` is suggested for it."""

from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.renewals import NotRenewed
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.locks import Kind, LockKey, Seniority
from lockdoctor.core.locks.recipes.companions import name_companion_key
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.write_policy.reasons import KindUnknown
from lockdoctor.core.write_policy.request import Caller
from lockdoctor.remediation.plan.candidates import Candidate
from lockdoctor.remediation.plan.model import Selection
from tests.support.factories.reports import HOLDER, NOON, a_key, a_trace
from tests.support.remediation.lock_reports import a_mutex, a_single_key_lock, report_on
from tests.support.remediation.planning import planned, reasons, the_candidate

A, B = a_mutex(b"/my-lock/a"), a_mutex(b"/my-lock/b", revision=11)
LEAKED, SUSPECT = VerdictKind.LEAKED_LOCK, VerdictKind.SUSPECTED_LEAK
STOPPED = NotRenewed(30.0, 30.0, 60, NOON + 30)


def approve(*locks: LockReport, others: tuple[LockKey, ...] = (), **flags: Any):
    """Name the locks of one lease at a prompt. The lease has the other keys too."""
    names = tuple(lock.lock.name for lock in locks)
    selection = Selection(**{"caller": Caller.PROMPT, "names": names, **flags})
    keys = (*(lock.lock.holder for lock in locks), *others)
    return planned(the_candidate(*locks, selection=selection), selection, keys=keys)


@pytest.mark.parametrize("action", [Action.REVOKE, Action.RELEASE])
def test_other_key_is_listed_as_either_deleted_or_kept(action):
    target = approve(report_on(A), others=(B.holder,), action=action, force=True)

    is_revoked = action is Action.REVOKE
    assert (B.holder in target.affected_keys) is is_revoked
    assert target.kept == (() if is_revoked else (B.holder.key,))


def test_refusal_of_possible_data_hides_one_that_force_would_lift():
    data = a_single_key_lock(a_key(b"/my-lock/state", create_revision=11), kind=Kind.UNKNOWN)

    refusal = approve(*(report_on(lock, VerdictKind.HEALTHY) for lock in (A, data)))

    assert reasons(refusal) == (KindUnknown(data.name),)


def stop(kind: VerdictKind = VerdictKind.EXPIRING, *, has_exited: bool = False) -> LockReport:
    """Report a lock whose holder sends no keepalives."""
    trace = replace(a_trace(), has_client_exited=has_exited)
    return replace(report_on(A, kind, STOPPED), traces={HOLDER: trace})


@pytest.mark.parametrize("has_exited", [True, False])
def test_holder_counts_as_exited_only_with_proof(has_exited):
    assert approve(stop(has_exited=has_exited), report_on(B)).has_exited is has_exited


def test_waiter_does_not_count_as_exited_because_its_holder_has():
    waiter = a_key(lock=A.name, lease_id=7, create_revision=11)
    lock = replace(stop(has_exited=True), lock=replace(A, waiters=(waiter,)))
    selection = Selection(keys=(waiter.key,), force=True)

    assert not planned(the_candidate(lock, selection=selection), selection).has_exited


@pytest.mark.parametrize(
    ("kind", "force", "expires_by"),
    [
        (VerdictKind.EXPIRING, False, STOPPED.ends_at),
        (VerdictKind.EXPIRING, True, None),
        (SUSPECT, False, None),
    ],
)
def test_keepalive_can_stop_a_write_that_rests_on_missing_keepalives(kind, force, expires_by):
    assert approve(stop(kind), force=force).expires_by == expires_by


SUSPECTS = report_on(A, SUSPECT), report_on(B, SUSPECT)
COMPANION = a_key(name_companion_key(A.holder))
SELECTORS = {
    "suspects": (SUSPECTS, (), True),
    "a companion key": (SUSPECTS, (COMPANION,), False),
    "a deadlock": ((SUSPECTS[0], report_on(B, VerdictKind.DEADLOCK)), (), False),
    "a possible queue": ((report_on(replace(A, seniority=Seniority.OLDEST), SUSPECT),), (), False),
    "few keepalives": ((report_on(A, SUSPECT, has_few_keepalives=True),), (), False),
}


@pytest.mark.parametrize(("locks", "others", "is_suggested"), SELECTORS.values(), ids=SELECTORS)
def test_yes_is_suggested_only_if_every_key_is_a_plain_suspect(locks, others, is_suggested):
    assert approve(*locks, others=others).has_selector is is_suggested


def test_yes_is_not_suggested_for_a_keyless_lease():
    candidate = Candidate(lease_id=HOLDER)

    assert not planned(candidate, Selection(sessions=True, force=True)).has_selector


def test_plan_contains_no_values():
    secret = a_key(b"/my-lock/token", value=b"secret")

    target = approve(report_on(A), others=(secret,), action=Action.REVOKE, force=True)

    assert [key.value for key in target.affected_keys] == [b"", b""]
