"""Which locks a report offers for `revoke`, and with which caution."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.code import CreatorState, LeakingCode, StillRunning
from lockdoctor.core.evidence.holds import MovesByExpiry
from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.evidence.renewals import Unobservable
from lockdoctor.core.evidence.short_holds import ShortHolds, SlowExpiry
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Kind, Seniority
from lockdoctor.core.locks.recipes.go_etcd_lock import READERS_PREFIX
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.core.report.findings import Finding
from lockdoctor.output.messages.finding_steps import finding_steps
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.messages.situations import Situation, classify_finding
from tests.support.factories.offers import (
    NOT_RENEWED,
    a_hold,
    a_leak,
    offered,
    offers,
    with_lease_keys,
    with_lock,
    with_trace,
    with_verdict,
)
from tests.support.factories.processes import code_lead
from tests.support.factories.report_examples import a_deadlock, a_healthy_lock, leaked_sessions
from tests.support.factories.reports import NOON, a_finding, a_report

SUSPECT, BLOCKED = VerdictKind.SUSPECTED_LEAK, VerdictKind.BLOCKED_QUEUE
SLOW_EXPIRY = SlowExpiry(3000.0, NOON + 3000)
OWN_HOLDS = ShortHolds(9, 0.3, is_own=True)
FAR_LONGER = {"short_holds": OWN_HOLDS, "is_much_longer": True}
CAN_LEAK = LeakingCode("a.go", 9, "run", "lock-not-released", 1, None, None)
RETURNED = replace(CAN_LEAK, creator=CreatorState.RETURNED)
EACH = "--prefix /l/"
PILE_UP = replace(leaked_sessions(), kind=VerdictKind.LOCK_PILE_UP, key=b"/l/")
"""A finding on keys that belongs to no single lock."""


def a_waiting_hold(name, wait, **fields):
    return a_hold(name, SUSPECT, wait, waits_for=wait, **fields)


def a_stopped_hold(name, kind=VerdictKind.EXPIRING, **fields):
    return a_hold(name, kind, NOT_RENEWED, **fields)


def a_long_ttl_hold(kind):
    """Build a hold that `revoke` would ask about, because its next keepalive is an hour away."""
    hold = a_hold("a", kind, SLOW_EXPIRY, Unobservable(3600, 9000, 45.0, 3000.0), waiters=1)
    sample = replace(hold.holder_trace.last, granted_ttl_s=9000, remaining_ttl_s=8000)
    return with_trace(hold, samples=(sample,))


def exited(hold):
    return with_trace(hold, has_client_exited=True, renewals=0)


def never_renewed(hold):
    return with_trace(hold, renewals=0)


@pytest.mark.parametrize(
    ("hold", "situation"),
    [
        (a_hold("a", short_holds=OWN_HOLDS), Situation.LONG_HOLD),
        (a_hold("a", SUSPECT, code_lead()), Situation.LONG_HOLD),
        (a_hold("a", SUSPECT, RETURNED), Situation.RETURNED),
        (a_hold("a", max_hold_s=600.0), Situation.BEFORE_LIMIT),
        (a_hold("a", VerdictKind.STALLED_HOLDER), Situation.SLOW_HOLDER),
        (a_deadlock().lock_groups[0], Situation.CYCLE),
        (a_hold("a", VerdictKind.SELF_DEADLOCK), Situation.OTHER),
    ],
)
def test_evidence_determines_the_kind_of_advice(hold, situation):
    assert classify_finding(a_finding(hold)) is situation


def test_session_leak_gets_advice_of_its_own():
    assert classify_finding(Finding(leaked_sessions(), None)) is Situation.SESSION_LEAK


@pytest.mark.parametrize(
    ("evidence", "fields", "is_proven"),
    [
        ((), FAR_LONGER, False),
        ((), {"waiters": 3}, False),
        ((code_lead(),), {"waiters": 3, **FAR_LONGER}, False),
        ((replace(CAN_LEAK, creator=CreatorState.INSIDE),), {}, False),
        ((StillRunning("a.go", 9, "run"),), {"leaks_sessions": True}, False),
        ((), {"leaks_sessions": True, **FAR_LONGER}, False),
        ((RETURNED,), {}, True),
    ],
)
def test_step_for_a_suspect_is_unconditional_only_with_a_proof(evidence, fields, is_proven):
    hold = a_hold("a", SUSPECT, *evidence, **fields)

    assert offered(hold, a_hold("b"), a_hold("c")) == [EACH]
    assert offers(hold)[0].label == ("Free the lock" if is_proven else "If it has leaked")


@pytest.mark.parametrize(("suspects", "flag"), [(8, ""), (9, " --max 11")])
def test_step_for_all_suspects_has_room_for_each_lock_that_it_asks_about(suspects, flag):
    holds = [a_hold(f"job/{number}") for number in range(suspects)]

    commands = offered(a_leak("a"), *holds, a_hold("leader"), a_healthy_lock())

    assert commands == [EACH + flag]


@pytest.mark.parametrize(
    "delayed",
    [
        a_waiting_hold("a", HolderWaits(b"/l/b"), waiters=1),
        a_waiting_hold("a", HolderWaits(b"/elsewhere", is_attempt=True), waiters=1),
        a_leak("a", waits_for=HolderWaits(b"/job", is_attempt=True, limit_s=600.0)),
        a_leak("a", is_in_grace_period=True),
    ],
)
def test_hold_that_has_waited_gets_a_conditional_step(delayed):
    assert offered(delayed, a_hold("b"), a_hold("c")) == [EACH]
    assert [step.label for step in offers(delayed)] == ["If it has leaked"]


def test_writer_that_waits_for_a_reader_gets_no_step():
    assert offered(a_waiting_hold("a", HolderWaits(READERS_PREFIX + b"a"))) == []


def test_leaders_and_waiters_are_not_offered():
    waiter = with_lock(a_hold("a", waiters=1), seniority=Seniority.LATER)

    assert offered(waiter, a_hold("leader", waiters=1)) == []


def test_finding_without_a_lock_hides_no_leak():
    assert offered(a_leak("a"), a_leak("b"), group_verdicts=(PILE_UP,)) == [EACH]
    assert offered(a_leak("a"), group_verdicts=(PILE_UP,)) == [EACH]


@pytest.mark.parametrize(
    ("hold", "note"),
    [
        (a_leak("a", leaks_sessions=True), "the next holder may leak too"),
        (a_leak("a", StillRunning("a.go", 9, "run")), "only if it is hung"),
        (a_leak("a", StillRunning("a.go", 9, "run", parked_in="select {}")), "asks first"),
    ],
)
def test_offer_shows_the_most_important_caution(hold, note):
    assert [step.note for step in offers(hold)] == [note]


@pytest.mark.parametrize("other", [a_leak("b"), a_hold("b", waiters=1), a_hold("leader")])
@pytest.mark.parametrize(
    ("hold", "label"), [(a_leak("a"), "Free the lock"), (a_hold("a"), "If it has leaked")]
)
def test_alert_names_only_its_own_lock_of_a_shared_session(hold, other, label):
    assert own_offer(on_one_session(hold), on_one_session(other)) == (
        label,
        "lockdoctor revoke /l/a",
    )


def on_one_session(hold):
    """Move a hold to lease 7."""
    lease_id = LeaseId(7)
    trace = replace(hold.holder_trace, lease_id=lease_id)
    hold = with_lock(hold, holder=replace(hold.lock.holder, lease_id=lease_id))
    verdict = replace(hold.verdict, leases=(lease_id,))
    return replace(hold, verdicts=(verdict,), traces={lease_id: trace})


def own_offer(first, *others):
    """Return the label and command that an alert for the first hold offers."""
    steps = finding_steps(a_finding(first), a_report(first, *others))
    (step,) = (step for step in steps if step.is_revoke)
    return step.label, step.command


STOPPED = "Free it now", "only if its holder has stopped"
GONE = "If its process is gone", "asks first"
UNRENEWED = never_renewed(a_stopped_hold("a", BLOCKED, waiters=1))


@pytest.mark.parametrize(
    ("hold", "caution"),
    [
        (a_stopped_hold("a"), STOPPED),
        (exited(a_stopped_hold("a")), ("Free it now", "")),
        (never_renewed(a_stopped_hold("a")), None),
        (a_long_ttl_hold(VerdictKind.EXPIRING), None),
        (a_stopped_hold("a", VerdictKind.UNDETERMINED), None),
        (with_lock(a_stopped_hold("a"), kind=Kind.REGISTRATION), None),
        (a_stopped_hold("a", is_in_grace_period=True), STOPPED),
        (a_stopped_hold("a", BLOCKED, waiters=1), STOPPED),
        (with_verdict(a_stopped_hold("a", BLOCKED), reason=MovesByExpiry(3, 45.0)), STOPPED),
        (a_hold("a", BLOCKED, waiters=1), None),
        (a_long_ttl_hold(VerdictKind.LONG_TTL), None),
        (never_renewed(a_long_ttl_hold(BLOCKED)), GONE),
        (UNRENEWED, GONE),
        (replace(UNRENEWED, waits_for=HolderWaits(b"/x", is_attempt=True)), GONE),
        (replace(UNRENEWED, is_in_grace_period=True), GONE),
        (with_lock(UNRENEWED, seniority=Seniority.LATER), None),
    ],
)
def test_hold_that_has_not_leaked_is_offered_only_if_its_holder_seems_gone(hold, caution):
    assert [(step.label, step.note) for step in offers(hold)] == [caution] * bool(caution)


@pytest.mark.parametrize(
    ("hold", "is_offered"),
    [
        (a_stopped_hold("a"), False),
        (a_stopped_hold("a", waiters=1), True),
        (exited(a_stopped_hold("a")), True),
    ],
)
def test_expiring_lock_among_others_is_offered_only_if_it_blocks_or_is_dead(hold, is_offered):
    assert offered(hold, a_healthy_lock()) == ["/l/a"] * is_offered


@pytest.mark.parametrize("moves_by_expiry", [True, False])
def test_queue_of_dead_holders_is_not_offered_beside_a_session_leak(moves_by_expiry):
    hold = a_stopped_hold("a", BLOCKED, waiters=1)
    hold = with_verdict(hold, reason=MovesByExpiry(3, 45.0)) if moves_by_expiry else hold

    steps = next_steps(a_report(hold, session_verdicts=(leaked_sessions(),)))

    assert ("Free what is stuck" in [step.label for step in steps]) != moves_by_expiry


def test_expiring_lock_is_not_offered_beside_a_finding_on_other_keys():
    expiring = a_stopped_hold("a", waiters=1)
    keyless = with_verdict(a_hold("b", VerdictKind.LONG_TTL), key=None, severity=Severity.WARNING)

    assert offered(expiring, keyless) == []
    assert offered(expiring, group_verdicts=(PILE_UP,)) == []


def test_alert_names_only_its_own_lock_of_a_stopped_session():
    holds = a_stopped_hold("a", BLOCKED, waiters=1, lease_id=7), a_stopped_hold("b", lease_id=7)

    offer = own_offer(*(with_lease_keys(hold, b"/l/a/7", b"/l/b/7") for hold in holds))

    assert offer == ("Free it now", "lockdoctor revoke /l/a")


@pytest.mark.parametrize(("prefix_count", "is_repeated"), [(3, True), (45, False)])
def test_report_on_many_prefixes_says_what_to_run(incident, prefix_count, is_repeated):
    prefixes = [f"/team-{number}/production/locks/" for number in range(prefix_count)]
    for prefix in prefixes:
        incident.lock(f"{prefix}job")

    steps = incident.run(f"scan {' '.join(prefixes)}").partition("\nNext")[2]

    assert [steps.count(f"lockdoctor {name}") for name in ("scan", "revoke", "init")] == [1, 1, 1]
    assert steps.count(prefixes[-1] if is_repeated else "add the 45 prefixes") == 3
