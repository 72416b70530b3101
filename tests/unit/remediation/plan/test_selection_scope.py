"""A name, a lease ID or a flag selects the keys that the user meant, and no others."""

from datetime import date
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.keys import SessionsIdle
from lockdoctor.core.evidence.queue import Waiters
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.durations import DAY_S
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Basis
from lockdoctor.core.locks.policy import Scope
from lockdoctor.core.model.verdict import Accepted, Severity, VerdictKind
from lockdoctor.core.report.notes import UnmatchedTable
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.reasons import NearlyDeclared, NoLimit, NotFlagged
from lockdoctor.core.write_policy.request import Caller
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.refusals import HoldOver
from lockdoctor.remediation.plan.selection import select_candidates
from tests.support.factories.past_holds import a_record
from tests.support.factories.reports import (
    HOLDER,
    NOON,
    a_key,
    a_lock_report,
    a_report,
    a_session,
    a_verdict,
)
from tests.support.remediation.lock_reports import a_mutex, a_single_key_lock, report_on
from tests.support.remediation.planning import planned, reasons

NAME = b"/my-lock/a"
MUTEX = a_mutex(NAME)
DATA = a_single_key_lock(a_key(NAME, lease_id=7, create_revision=5))
SUSPECT = VerdictKind.SUSPECTED_LEAK


def select(report: Report, **flags: Any):
    return select_candidates(report, Selection(**flags), [report.flagged_locks])


def list_keys(report: Report, **flags: Any) -> list[bytes]:
    candidates = select(report, **flags).candidates
    return [key.facts.key for candidate in candidates for key in candidate.contenders]


def list_leases(report: Report, **flags: Any) -> list[int]:
    return [candidate.lease_id for candidate in select(report, **flags).candidates]


def test_name_of_both_a_queue_and_a_key_selects_the_queue():
    report = a_report(report_on(DATA), report_on(MUTEX))

    assert list_keys(report, names=(NAME,)) == [MUTEX.holder.key]


@pytest.mark.parametrize("has_successor", [True, False])
@pytest.mark.parametrize("was_held", [True, False])
def test_name_selects_nothing_else_once_its_hold_is_over(was_held, has_successor):
    """It could fall through to the next holder, or to the data that the lock protects."""
    first_holds = {DATA.holder.hold, *([a_key(lock=NAME, lease_id=9).hold] * was_held)}
    locks = report_on(DATA), *([report_on(MUTEX)] * has_successor)

    result = select(a_report(*locks, first_holds=frozenset(first_holds)), names=(NAME,), force=True)

    is_over = was_held or has_successor
    assert [refusal.reasons for refusal in result.refused] == [(HoldOver(),)] * is_over
    assert [candidate.lease_id for candidate in result.candidates] == ([] if is_over else [7])


@pytest.mark.parametrize("is_new", [True, False])
def test_whole_prefix_skips_a_holder_that_acquired_the_lock_during_the_scan(is_new):
    first_holds = frozenset(() if is_new else [MUTEX.holder.hold])
    report = a_report(report_on(MUTEX, VerdictKind.HEALTHY), first_holds=first_holds)

    assert list_leases(report, whole_prefix=True) == ([] if is_new else [HOLDER])


@pytest.mark.parametrize(
    ("lease_is", "selected"), [("unknown", [HOLDER]), ("keyless", [0xAB]), ("holding", [0xAB])]
)
def test_argument_is_a_lock_name_only_if_no_lease_has_that_id(lease_is, selected):
    locks = [report_on(a_mutex(b"ab"))] + [report_on(a_mutex(NAME, 0xAB))] * (lease_is == "holding")
    report = a_report(*locks, sessions=(a_session(0xAB),) * (lease_is == "keyless"))
    lease_id = LeaseId(0xAB)

    assert list_leases(report, leases=(lease_id,), lease_arguments=((lease_id, b"ab"),)) == selected


GUESSED = a_single_key_lock(a_key(b"/my-lock/job1"), Basis.NAME)
AWAITED = replace(a_mutex(b"/my-lock/b", 7, revision=5), waiters=(a_key(lock=b"/my-lock/b"),))


@pytest.mark.parametrize(
    ("locks", "selected"),
    [
        ((MUTEX, GUESSED, AWAITED), MUTEX.holder),
        ((GUESSED, AWAITED), GUESSED.holder),
        ((AWAITED,), AWAITED.waiters[0]),
    ],
)
def test_lease_selects_its_certain_locks_or_else_guessed_ones_or_else_waiters(locks, selected):
    assert list_keys(a_report(*map(report_on, locks)), leases=(HOLDER,)) == [selected.key]


@pytest.mark.parametrize("second", [SUSPECT, VerdictKind.LEAKED_LOCK])
def test_lease_needs_its_own_answer_if_any_of_its_locks_does(second):
    report = a_report(report_on(MUTEX), report_on(a_mutex(b"/my-lock/b"), second))

    (candidate,) = select(report, caller=Caller.PROMPT, action=Action.REVOKE).candidates

    assert candidate.needs_answer is (second is SUSPECT)


def test_offers_follow_the_leaks_and_each_lease_ranks_by_its_worst_lock():
    """--max cuts this order short."""

    def suspect(name: bytes, lease: int, waiters: int):
        lock = a_mutex(name, lease, revision=lease, waiters=waiters)
        return report_on(lock, SUSPECT, Waiters(waiters, 45.0), severity=Severity.CRITICAL)

    locks = suspect(b"/c", 2, 3), suspect(b"/a", 1, 2), suspect(b"/b", 2, 1)  # worst first

    report = a_report(*locks, report_on(MUTEX))

    assert list_leases(report, caller=Caller.PROMPT, action=Action.REVOKE) == [HOLDER, 2, 1]


@pytest.mark.parametrize(("history_days", "selected"), [(1, [HOLDER]), (4, [])])
def test_verdict_flag_skips_a_suspect_that_was_never_released_for_days(history_days, selected):
    record = a_record(released=0, since_at=NOON - history_days * DAY_S)
    report = a_report(replace(report_on(MUTEX, SUSPECT), record=record))

    assert list_leases(report, verdicts=frozenset([SUSPECT])) == selected


def test_leak_is_refused_if_a_lock_table_nearly_matches_it():
    report = a_report(report_on(MUTEX), notes=(UnmatchedTable(Scope.NAME, b"/my-lock/A", (NAME,)),))

    (candidate,) = select(report).candidates

    assert reasons(planned(candidate)) == (NearlyDeclared(b"/my-lock/A"),)


def test_young_suspect_is_not_listed_for_a_later_command():
    report = a_report(report_on(MUTEX, SUSPECT))

    assert [len(select(report, min_held_s=age_s).left_alone) for age_s in (40.0, 50.0)] == [1, 0]


@pytest.mark.parametrize(
    ("kind", "is_unsampled", "reason"),
    [
        (VerdictKind.UNDETERMINED, True, NoLimit),
        (VerdictKind.UNDETERMINED, False, NotFlagged),
        (VerdictKind.HEALTHY, True, NotFlagged),
    ],
)
def test_refusal_suggests_force_only_for_a_lock_that_was_classified(kind, is_unsampled, reason):
    selection = Selection(names=(NAME,), is_unsampled=is_unsampled)

    (candidate,) = select_candidates(a_report(report_on(MUTEX, kind)), selection).candidates

    assert [type(found) for found in reasons(planned(candidate, selection))] == [reason]


@pytest.mark.parametrize(
    ("own", "is_named", "is_deadlock_used"),
    [
        (a_verdict(lock=MUTEX, accepted=Accepted(date(2030, 1, 1), "known")), True, False),
        (a_verdict(lock=MUTEX, has_few_keepalives=True), True, True),
        (a_verdict(SUSPECT, lock=MUTEX), True, True),
        (a_verdict(SUSPECT, lock=MUTEX), False, False),
    ],
    ids=["accepted leak", "unconfirmed leak", "named suspect", "suspect under a prefix"],
)
def test_deadlock_justifies_a_write_only_by_name_and_never_hides_a_leak(
    own, is_named, is_deadlock_used
):
    deadlock = a_verdict(VerdictKind.DEADLOCK, lock=MUTEX)
    report = a_report(a_lock_report(MUTEX, own, deadlock))

    (candidate,) = select(report, caller=Caller.PROMPT, names=(NAME,) * is_named).candidates

    assert candidate.contenders[0].verdict == (deadlock if is_deadlock_used else own)


def with_sessions(kind: VerdictKind = VerdictKind.LEAKED_SESSION) -> Report:
    """Report on lease 1, over its limit with this verdict; 2, idle; and 3, not seen kept alive."""
    verdict = a_verdict(kind, leases=(LeaseId(1),), key=None).with_evidence(
        SessionsIdle(3, 700.9, 600.0)
    )
    sessions = a_session(1), a_session(2), a_session(3, VerdictKind.UNDETERMINED)
    return a_report(sessions=sessions, session_verdicts=(replace(verdict, lock=None),))


@pytest.mark.parametrize(
    ("kind", "force", "selected"),
    [
        (VerdictKind.LEAKED_SESSION, False, [1]),
        (VerdictKind.LEAKED_SESSION, True, [1, 2]),
        (VerdictKind.EXPIRING, False, []),
    ],
)
def test_sessions_selects_only_leaked_leases_or_with_force_idle_ones(kind, force, selected):
    assert list_leases(with_sessions(kind), sessions=True, force=force) == selected


def test_named_idle_lease_is_only_asked_about_although_others_leak():
    script = Selection(leases=(LeaseId(2),))

    (refused,) = select_candidates(with_sessions(), script).candidates
    (asked,) = select_candidates(with_sessions(), replace(script, caller=Caller.PROMPT)).candidates

    assert reasons(planned(refused, script)) == (NotFlagged(VerdictKind.IDLE_SESSION),)
    assert asked.needs_answer


def test_leaked_and_idle_sessions_keep_their_verdicts_so_that_they_are_confirmed_apart():
    selection = Selection(caller=Caller.PROMPT, sessions=True)

    candidates = select_candidates(with_sessions(), selection).candidates

    assert [planned(candidate, selection).verdict for candidate in candidates] == [
        VerdictKind.LEAKED_SESSION,
        VerdictKind.IDLE_SESSION,
    ]
