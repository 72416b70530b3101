"""What a scan's report allows `revoke` to do with each key in a lock's queue."""

from datetime import date

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.holds import Held
from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.evidence.renewals import NotRenewed, SlowByDesign, Unobservable
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.queue_activity import QueueActivity
from lockdoctor.core.locks.durations import DAY_S
from lockdoctor.core.locks.locks import Basis, Kind, Seniority
from lockdoctor.core.locks.policy import Scope
from lockdoctor.core.model.verdict import Accepted, Confidence, Severity, VerdictKind
from lockdoctor.core.report.notes import UnmatchedTable
from lockdoctor.core.write_policy import reasons
from lockdoctor.core.write_policy.queued_key import QueuedKey, is_refused_by_name
from lockdoctor.core.write_policy.request import Caller, Request
from lockdoctor.core.write_policy.rules import decide
from tests.support.factories.past_holds import a_record
from tests.support.factories.reports import NOON, a_key, a_lock, a_lock_report, a_trace, a_verdict

READER = a_key(lease_id=0xB1, create_revision=11)
LOCK = a_lock(sharers=(READER,))
HOLDER = LOCK.holder
WAIT = HolderWaits(b"/my-lock/stock")
OVERDUE, NOT_DUE = NotRenewed(29.0, 31.0, 60, NOON + 75.0), Unobservable(1200.0, 3600, 45.0, 1155.0)

LEAKED = a_verdict()
SUSPECT = a_verdict(VerdictKind.SUSPECTED_LEAK, confidence=Confidence.POSSIBLE)
DEADLOCK = a_verdict(VerdictKind.DEADLOCK)
STOPPED = a_verdict(VerdictKind.EXPIRING, evidence=(OVERDUE,))

ALLOWED, REFUSED = "allow allow allow allow", "refuse refuse refuse refuse"
OFFERED, ASKED_BY_NAME = "ask refuse ask skip", "ask refuse skip skip"
ONLY_BY_FORCE, ONLY_BY_NAME = "refuse refuse skip skip", "allow allow skip skip"


def queued(*verdicts, key=HOLDER, lock=LOCK, trace=None, **report):
    """Return a key of a lock with these verdicts, by default the holder of a leaked lock."""
    found = replace(a_lock_report(lock, *verdicts, trace=trace), **report)
    return QueuedKey(report=found, key=key, scanned_at=NOON)


def outcomes(target, **flags):
    """Return the outcomes by key and by prefix, each at a prompt and in a script."""
    facts = target.gather_facts(target.verdict)
    requests = (
        Request(caller=caller, **scope, **flags)
        for scope in ({"keys": (target.key.key,)}, {})
        for caller in (Caller.PROMPT, Caller.SCRIPT)
    )
    return " ".join(decide(facts, request).outcome.name.lower() for request in requests)


def with_long_ttl(*evidence, kind=Kind.LOCK, left_s=3555, **fields):
    """Return a key of a lock that is undetermined, and whose holder has a TTL of 1h."""
    verdict = a_verdict(VerdictKind.UNDETERMINED, evidence=evidence)
    trace = a_trace((0.0, left_s + 45), (45.0, left_s), granted_ttl_s=3600)
    return queued(verdict, lock=replace(LOCK, kind=kind), trace=trace, **fields)


def test_facts_name_the_key_with_its_lock_and_lease():
    facts = queued(key=READER).gather_facts(None)

    assert (facts.key, facts.lock, facts.lease_id) == (READER.key, LOCK.name, READER.lease_id)


def test_each_risk_in_a_report_protects_a_leaked_holder():
    accepted = Accepted(date(2999, 1, 1), "known")
    guessed = replace(LOCK, basis=Basis.NAME)
    cases = {
        "no risk": (queued(), ALLOWED),
        "guessed lock": (queued(lock=guessed), OFFERED),
        "guessed election": (queued(lock=replace(guessed, kind=Kind.ELECTION)), ONLY_BY_NAME),
        "product": (queued(lock=replace(LOCK, has_fixed_kind=True)), "allow allow refuse refuse"),
        "new holder": (replace(queued(), is_successor=True), "refuse refuse allow allow"),
        "waiting": (queued(waits_for=WAIT), "ask refuse ask refuse"),
        "grace period": (queued(is_in_grace_period=True), "allow allow ask skip"),
        "few keepalives": (queued(replace(LEAKED, has_few_keepalives=True)), OFFERED),
        "no limit": (queued(SUSPECT), OFFERED),
        "not known to be over its limit": (queued(SUSPECT, max_hold_s=3600.0), OFFERED),
        "the same, with only a note": (
            queued(replace(SUSPECT, severity=Severity.OK), max_hold_s=3600.0),
            "ask refuse skip skip",
        ),
        "accepted": (queued(replace(LEAKED, accepted=accepted)), ONLY_BY_FORCE),
        "nearly declared": (replace(queued(), missed_by=b"/my-lock/Orders"), REFUSED),
    }

    for name, (target, expected) in cases.items():
        assert outcomes(target) == expected, name


def test_waiter_with_a_finding_is_deleted_only_by_name():
    lock = a_lock(waiters=1)
    (waiter,) = lock.waiters

    assert outcomes(queued(replace(LEAKED, key=waiter.key), lock=lock, key=waiter)) == ONLY_BY_NAME


@pytest.mark.parametrize(
    ("has_exited", "expected"), [(True, ASKED_BY_NAME), (False, ONLY_BY_FORCE)]
)
def test_queued_key_protects_a_stopped_holder_unless_its_process_exited(has_exited, expected):
    trace = replace(a_trace(), has_client_exited=has_exited)
    wait = HolderWaits(b"/go-etcd-lock-rw/readers/am9i/1000")

    assert outcomes(queued(STOPPED, trace=trace, waits_for=wait)) == expected


def test_min_held_counts_only_the_observed_age_of_the_first_holder():
    age = HoldAge(at_least_s=100.0, from_ttl_s=40.0)
    reader = queued(replace(LEAKED, key=READER.key), key=READER, age=age)

    assert outcomes(queued(age=age), min_held_s=60.0) == ALLOWED
    assert outcomes(queued(age=age), min_held_s=61.0) == ONLY_BY_FORCE
    assert outcomes(reader, min_held_s=1.0) == ONLY_BY_FORCE


def test_missing_keepalives_of_the_first_holder_do_not_offer_another_reader():
    unseen = with_long_ttl(NOT_DUE, key=READER)
    verdicts = (replace(unseen.report.verdict, key=READER.key),)
    unseen = replace(unseen, report=replace(unseen.report, verdicts=verdicts))

    assert outcomes(queued(STOPPED)) == ASKED_BY_NAME
    assert outcomes(queued(STOPPED, key=READER)) == ONLY_BY_FORCE
    assert outcomes(unseen) == ONLY_BY_FORCE


def test_wait_of_the_first_holder_does_not_protect_another_reader():
    leaked = replace(LEAKED, key=READER.key)

    assert outcomes(queued(leaked, key=READER, waits_for=WAIT, is_in_grace_period=True)) == ALLOWED


def test_lock_without_a_keepalive_is_offered_only_if_it_expires_slowly_and_has_no_limit():
    assert outcomes(with_long_ttl(NOT_DUE)) == ASKED_BY_NAME
    assert outcomes(with_long_ttl(SlowByDesign(3600, None))) == ASKED_BY_NAME
    assert outcomes(with_long_ttl(NOT_DUE, left_s=60)) == ONLY_BY_FORCE
    assert outcomes(with_long_ttl(NOT_DUE, max_hold_s=600.0)) == ONLY_BY_FORCE
    assert outcomes(with_long_ttl(NOT_DUE, kind=Kind.ELECTION)) == ONLY_BY_FORCE
    assert outcomes(with_long_ttl(Held(45.0, None))) == ONLY_BY_FORCE


def test_only_a_deadlock_extends_to_other_keys_and_only_to_the_holders_in_its_cycle():
    both = (HOLDER.lease_id, READER.lease_id)

    assert outcomes(queued(replace(DEADLOCK, leases=both), key=READER)) == "allow allow ask skip"
    assert outcomes(queued(DEADLOCK, key=READER)) == ONLY_BY_FORCE
    assert outcomes(queued(replace(LEAKED, leases=both), key=READER)) == ONLY_BY_FORCE


def test_deadlock_takes_precedence_only_over_a_suspicion_that_awaits_its_limit():
    assert queued(DEADLOCK, SUSPECT, max_hold_s=3600.0).verdict == DEADLOCK
    assert queued(DEADLOCK, SUSPECT).verdict == SUSPECT
    assert queued(DEADLOCK, LEAKED, max_hold_s=30.0).verdict == LEAKED


def test_deadlock_of_retries_is_not_proven():
    likely = replace(DEADLOCK, confidence=Confidence.LIKELY)

    assert queued(DEADLOCK, SUSPECT).proven_stuck_verdict == DEADLOCK
    assert queued(likely, SUSPECT).proven_stuck_verdict is None


def is_freed_as_suspected_leak(held_s, verdict=SUSPECT, **fields):
    """Return whether `--verdict suspected-leak --yes` frees a hold of this age."""
    target = queued(verdict, age=HoldAge(at_least_s=held_s), **fields)
    return outcomes(target, verdicts=frozenset({VerdictKind.SUSPECTED_LEAK})) == ALLOWED


@pytest.mark.parametrize(
    ("held_s", "is_freed"), [(299, False), (300, True), (7 * DAY_S - 1, True), (7 * DAY_S, False)]
)
def test_script_frees_a_suspect_without_waiters_from_5m_until_a_week(held_s, is_freed):
    assert is_freed_as_suspected_leak(held_s) == is_freed


def test_script_frees_a_young_suspect_that_is_likely_or_has_blocked_a_waiter():
    assert is_freed_as_suspected_leak(60.0, replace(SUSPECT, confidence=Confidence.LIKELY))
    assert is_freed_as_suspected_leak(60.0, lock=a_lock(waiters=1))
    assert is_freed_as_suspected_leak(60.0, activity=QueueActivity(watched_s=45.0, gave_up=1))


@pytest.mark.parametrize(
    ("history_s", "released", "longest_s", "is_freed"),
    [
        (3 * DAY_S, 0, 60.0, False),
        (3 * DAY_S - 1, 0, 60.0, True),
        (3 * DAY_S, 1, DAY_S, False),
        (3 * DAY_S, 1, DAY_S - 1, True),
    ],
)
def test_script_leaves_a_suspect_with_the_history_of_a_leader(
    history_s, released, longest_s, is_freed
):
    held_s = 3600.0
    record = a_record(released, longest_s=longest_s, since_at=NOON - held_s - history_s)

    assert is_freed_as_suspected_leak(held_s, record=record) == is_freed


@pytest.mark.parametrize(
    ("seniority", "expected"),
    [(Seniority.OLDEST, reasons.KindUnconfirmed), (Seniority.LATER, reasons.KindUnknown)],
)
def test_kind_lock_is_not_suggested_for_a_possible_waiter(seniority, expected):
    target = queued(lock=replace(LOCK, basis=Basis.NAME, seniority=seniority))

    decision = decide(target.gather_facts(LEAKED), Request(keys=(HOLDER.key,)))

    assert decision.reasons == (expected(HOLDER.key),)


def test_only_a_single_key_with_an_unrecognized_layout_may_be_guarded_data():
    guarded = {
        (has_queue, basis)
        for has_queue in (True, False)
        for basis in Basis
        if queued(lock=replace(LOCK, has_queue=has_queue, basis=basis)).may_be_guarded_data
    }

    assert guarded == {(False, basis) for basis in set(Basis) - {Basis.LAYOUT, Basis.OWN_RECIPE}}


@pytest.mark.parametrize(("missed", "is_refused"), [(LOCK.name, True), (b"/my-lock/mail", False)])
def test_reports_know_that_revoke_refuses_a_nearly_declared_lock(missed, is_refused):
    note = UnmatchedTable(Scope.NAME, missed.title(), (missed,))

    assert is_refused_by_name(a_lock_report(), HOLDER, [note]) == is_refused
