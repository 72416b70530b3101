"""What each form of `revoke` plans, offers and leaves alone."""

import pytest
from msgspec.structs import replace

from lockdoctor.inference.holds import HoldAge
from lockdoctor.locks.leases import hex_id
from lockdoctor.model.prior_runs import HoldRecord
from lockdoctor.model.verdict import Confidence, VerdictKind
from lockdoctor.remediation.plan.approval import FreshSamples, approve
from lockdoctor.remediation.plan.model import Refusal, Selection
from lockdoctor.remediation.plan.refusals import GuardedByQueue, KindUnknown, NotJudged
from lockdoctor.remediation.plan.selection import select
from lockdoctor.remediation.plan.serialization import plan_document
from lockdoctor.remediation.render import plan_parts
from tests.support.factories.output import page
from tests.support.factories.remediation import Room, key_of, tell
from tests.support.factories.reports import (
    NOON,
    a_lock,
    a_lock_report,
    a_report,
    a_verdict,
    an_observation,
)

DAY_S = 86_400


def names(targets):
    return " ".join(sorted(t.approved_holds[0].lock.name.decode()[3:] for t in targets))


def mixed(room):
    """A quiet suspect, a blocking one, and a leader."""
    room.leak(b"/l/quiet")
    room.leak(b"/l/blocking")
    room.leak(b"/l/blocking")
    leader = room.session()
    room.cluster.put(key_of(leader, b"/l/leader"), b"node-a", leader)


@pytest.mark.parametrize(
    ("line", "targets", "offered", "left_alone", "refused"),
    [
        ("-p /l/", "", "blocking quiet", 0, 0),
        ("-p /l/ --dry-run", "", "blocking quiet", 0, 0),
        ("-p /l/ --yes", "", "", 2, 0),
        ("-p /l/ --yes --dry-run", "", "", 2, 0),
        ("-p /l/ --yes --force", "", "", 2, 0),
        ("-p /l/ -o json", "", "", 2, 0),
        ("-p /l/ --plan p.json", "", "", 2, 0),
        ("-p /l/ --yes --max-hold 10s", "blocking quiet", "", 0, 0),
        ("-p /l/ --yes --max-hold 10s --verdict leaked", "blocking quiet", "", 0, 0),
        ("-p /l/ --yes --verdict suspect", "quiet", "", 1, 0),
        ("-p /l/ --yes --verdict blocking", "blocking", "", 1, 0),
        ("-p /l/ --yes --verdict blocked-queue", "blocking", "", 1, 0),
        ("-p /l/ --yes --verdict suspected-leak", "blocking", "", 1, 0),
        ("-p /l/ --verdict no-lease", "", "", 2, 0),
        ("-p /l/ --min-held 1h", "", "", 0, 0),
        ("/l/quiet", "", "quiet", 0, 0),
        ("/l/quiet --dry-run", "", "quiet", 0, 0),
        ("/l/quiet --yes", "", "", 0, 1),
        ("/l/quiet --yes --verdict suspected-leak", "", "", 0, 1),
        ("/l/quiet --yes --verdict suspect", "quiet", "", 0, 0),
        ("/l/quiet --yes --force", "quiet", "", 0, 0),
        ("/l/quiet /l/leader", "", "quiet", 0, 1),
        ("/l/leader --force", "leader", "", 0, 0),
        ("/l/leader --even-if-healthy", "leader", "", 0, 0),
    ],
)
def test_what_a_command_line_selects(line, targets, offered, left_alone, refused):
    async def story(room):
        mixed(room)
        plan, _ = await room.command(*line.split())

        assert (names(plan.targets), names(plan.offered)) == (targets, offered)
        assert (len(plan.left_alone), len(plan.refused)) == (left_alone, refused)

    tell(story)


def test_an_offer_is_neither_executed_nor_saved():
    async def story(room):
        mixed(room)
        before = room.keys
        plan, _ = await room.command("-p", "/l/")

        assert (await room.treat(plan)).treated == ()
        assert (plan_document(plan)["targets"], room.keys) == ([], before)

    tell(story)


def suspect(*, held_s, waiters=0, confidence=Confidence.POSSIBLE, record=None, name=b"/my-lock/a"):
    lock = a_lock(name, waiters=waiters)
    verdict = a_verdict(VerdictKind.SUSPECTED_LEAK, lock=lock, confidence=confidence)
    return replace(a_lock_report(lock, verdict, age=HoldAge(at_least_s=held_s)), record=record)


def history(days, released, longest_s=5.0):
    return HoldRecord(since_at=NOON - days * DAY_S, released=released, hours=1, longest_s=longest_s)


@pytest.mark.parametrize(
    ("fields", "is_selected"),
    [
        ({"held_s": 299}, False),
        ({"held_s": 300}, True),
        ({"held_s": 45, "waiters": 1}, True),
        ({"held_s": 45, "confidence": Confidence.LIKELY}, True),
        ({"held_s": 7 * DAY_S - 1, "waiters": 2}, True),
        ({"held_s": 7 * DAY_S, "waiters": 2}, False),
        ({"held_s": 600, "record": history(2, released=0)}, True),
        ({"held_s": 600, "record": history(4, released=0)}, False),
        ({"held_s": 600, "record": history(4, released=9)}, True),
        ({"held_s": 600, "record": history(4, released=2, longest_s=2 * DAY_S)}, False),
    ],
)
def test_suspected_leak_does_not_select_what_earlier_releases_called_healthy(fields, is_selected):
    report = a_report(suspect(**fields))
    by_verdict = Selection(verdicts=frozenset({VerdictKind.SUSPECTED_LEAK}))
    by_status = Selection(statuses=frozenset({"suspect", "blocking"}))

    assert bool(select(report, by_verdict).candidates) is is_selected
    assert len(select(report, by_verdict).left_alone) == (not is_selected)
    assert select(report, by_status).candidates


def test_offers_do_not_crowd_out_a_confirmed_leak():
    async def story(room):
        for number in range(3):
            room.leak(b"/l/%d" % number)
        older = [f"/l/{number}" for number in range(3)]
        deadlock(room)
        plan, _ = await room.command(*older, "/l/a", "--max", "2")

        assert (names(plan.targets), names(plan.offered), plan.beyond_most) == ("a", "0", 2)

    tell(story)


def deadlock(room):
    first, second = room.session(), room.session()
    for name, lease_id in ((b"a", first), (b"b", second), (b"b", first), (b"a", second)):
        room.lock(lease_id, b"/l/" + name)
    return first, second


@pytest.mark.parametrize("name", ["/l/a", "/l/b"])
def test_either_side_of_a_proven_deadlock_is_planned_by_name(name):
    async def story(room):
        leases = dict(zip(("/l/a", "/l/b"), deadlock(room), strict=True))
        plan, _ = await room.command(name, "--yes")

        (target,) = plan.targets
        assert (target.lease_id, target.verdict) == (leases[name], VerdictKind.DEADLOCK)
        assert (await room.treat(plan)).is_fine
        assert len(room.keys) == 2

    tell(story)


def test_a_deadlock_does_not_excuse_other_keys_on_the_lease():
    async def story(room):
        first, _ = deadlock(room)
        room.cluster.put(b"/services/a", b"10.0.0.1", first)
        plan, _ = await room.command("/l/a", "--yes")

        assert (plan.targets, len(plan.refused)) == ((), 1)

    tell(story)


def test_a_prefix_plans_no_deadlock_but_names_one_side():
    async def story(room):
        deadlock(room)
        plan, _ = await room.command("-p", "/l/")

        assert (plan.targets, plan.offered) == ((), ())
        assert [lock.status for lock in plan.left_alone] == ["deadlock"]

    tell(story)


@pytest.mark.parametrize("kind", [VerdictKind.STALLED_HOLDER, VerdictKind.DEADLOCK])
@pytest.mark.parametrize("confidence", [Confidence.PROVEN, Confidence.LIKELY])
@pytest.mark.parametrize("offers", [False, True])
def test_a_stuck_holder_is_planned_if_proven_and_else_only_offered(kind, confidence, offers):
    lock = a_lock()
    report = a_report(a_lock_report(lock, a_verdict(kind, lock=lock, confidence=confidence)))
    selection = Selection(names=(lock.name,), offers=offers)
    (candidate,) = select(report, selection).candidates
    fresh = FreshSamples(
        lease=an_observation(attached_keys=(lock.holder.key,)), keys={lock.holder.key: lock.holder}
    )
    planned = approve(candidate, fresh, selection, (b"/my-lock/",), Room().context.recipes)

    is_proven = confidence is Confidence.PROVEN
    assert candidate.is_offer is (offers and not is_proven)
    assert isinstance(planned, Refusal) is not (is_proven or offers)
    assert select(report, replace(selection, names=())).candidates == []


def terraform(room, *, value=b"x", is_leased=False):
    """A key with data, and a lock of the same name with a holder and a waiter."""
    room.cluster.put(b"state", value, room.session() if is_leased else 0)
    holder = room.leak(b"state")
    room.leak(b"state")
    return key_of(holder, b"state")


@pytest.mark.parametrize("data", [{}, {"value": b""}, {"is_leased": True}], ids=str)
@pytest.mark.parametrize(
    "line",
    [
        "state",
        "state --force --yes",
        "state --kind lock --force --yes",
        "state -p state --kind lock --force --yes",
        "-p state --kind lock",
        "-p state --kind lock --max-hold 10s --yes",
        "-p state --kind lock --verdict no-lease --verdict suspect --verdict blocking --yes",
        "-p state --kind lock --whole-prefix --yes",
    ],
)
def test_a_name_means_its_queue_and_the_key_of_that_name_is_safe(line, data):
    async def story(room):
        holder = terraform(room, **data)
        plan, commands = await room.command(*line.split())

        planned = (*plan.targets, *plan.offered)
        assert [key.key for target in planned for key in target.affected_keys] == [holder]
        assert "lockdoctor revoke" not in page(plan_parts(plan, commands))

    tell(story)


@pytest.mark.parametrize("flags", ["", "--yes", "--force", "--kind lock", "--kind lock --yes"])
def test_no_advice_leads_to_deleting_a_key_that_a_lock_protects(flags):
    async def story(room):
        terraform(room)
        plan, commands = await room.command("--lock-key", "state", *flags.split())

        assert [refusal.reasons for refusal in plan.refused] == [(GuardedByQueue(b"state"),)]
        assert "--" not in page(plan_parts(plan, commands))

    tell(story)


def test_only_the_complete_command_deletes_a_key_that_has_a_queue():
    async def story(room):
        terraform(room)
        plan, _ = await room.command("--lock-key", "state", "--kind", "lock", "--force", "--yes")

        assert [key.key for key in plan.targets[0].affected_keys] == [b"state"]

    tell(story)


@pytest.mark.parametrize("flags", [(), ("--force",)])
def test_a_key_that_may_be_data_gets_no_command(flags):
    async def story(room):
        room.cluster.put(b"state", b"x")
        plan, commands = await room.command("state", *flags)

        (refusal,) = plan.refused
        assert (refusal.reasons, commands.allowing(refusal)) == ((KindUnknown(b"state"),), None)

    tell(story)


def test_a_pile_of_sessions_is_offered_without_a_prefix_but_not_revoked_unasked():
    async def story(room):
        leases = sorted(room.session() for _ in range(500))

        asking, _ = await room.command("--sessions", "--max", "500")
        unasked, _ = await room.command("--sessions", "--yes")
        named, _ = await room.command("-p", "/l/", "--yes", hex_id(leases[0]))

        assert (asking.targets, [target.lease_id for target in asking.offered]) == ((), leases)
        assert (unasked.targets, unasked.idle_sessions) == ((), 500)
        assert named.refused[0].reasons == (NotJudged(VerdictKind.SESSION_PILE_UP),)

    tell(story)


def test_a_small_session_pool_is_not_offered():
    async def story(room):
        for _ in range(4):
            room.session()
        plan, _ = await room.command("--sessions")

        assert (plan.targets, plan.offered, plan.idle_sessions) == ((), (), 4)

    tell(story)
