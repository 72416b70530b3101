"""What each form of `revoke` plans, offers and leaves alone."""

import pytest
from msgspec.structs import replace

from lockdoctor.commands.revoke.render import render_revoke_plan
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.model.verdict import Confidence, VerdictKind
from lockdoctor.core.write_policy.reasons import GuardedByQueue, KindUnknown, NotFlagged
from lockdoctor.core.write_policy.request import Caller
from lockdoctor.remediation.plan.approval import FreshSamples, approve_candidate
from lockdoctor.remediation.plan.model import Refusal, Selection
from lockdoctor.remediation.plan.selection import select_candidates
from lockdoctor.remediation.plan.serialization import plan_to_json
from tests.support.factories.output import page
from tests.support.factories.past_holds import a_record
from tests.support.factories.remediation import RemediationFixture, key_of, run_remediation_scenario
from tests.support.factories.reports import (
    NOON,
    a_lease_sample,
    a_lock,
    a_lock_report,
    a_report,
    a_verdict,
)

DAY_S = 86_400


def names(targets):
    return " ".join(sorted(t.approved_holds[0].lock.name.decode()[3:] for t in targets))


def mixed(fixture):
    """Create a suspect lock without waiters, a blocking lock and an election leader."""
    fixture.leak(b"/l/quiet")
    fixture.leak(b"/l/blocking")
    fixture.leak(b"/l/blocking")
    leader = fixture.session()
    fixture.cluster.put(key_of(leader, b"/l/leader"), b"node-a", leader)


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
    ],
)
def test_command_line_selects_expected_targets_and_offers(
    line, targets, offered, left_alone, refused
):
    async def scenario(fixture):
        mixed(fixture)
        plan, _ = await fixture.command(*line.split())

        assert (names(plan.targets), names(plan.offered)) == (targets, offered)
        assert (len(plan.left_alone), len(plan.refused)) == (left_alone, refused)

    run_remediation_scenario(scenario)


def test_offer_is_neither_executed_nor_saved():
    async def scenario(fixture):
        mixed(fixture)
        before = fixture.keys
        plan, _ = await fixture.command("-p", "/l/")

        assert (await fixture.treat(plan)).results == ()
        assert (plan_to_json(plan)["targets"], fixture.keys) == ([], before)

    run_remediation_scenario(scenario)


def suspect(*, held_s, waiters=0, confidence=Confidence.POSSIBLE, record=None, name=b"/my-lock/a"):
    lock = a_lock(name, waiters=waiters)
    verdict = a_verdict(VerdictKind.SUSPECTED_LEAK, lock=lock, confidence=confidence)
    return replace(a_lock_report(lock, verdict, age=HoldAge(at_least_s=held_s)), record=record)


def history(days, released, longest_s=5.0):
    return a_record(released, since_at=NOON - days * DAY_S, longest_s=longest_s)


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

    assert bool(select_candidates(report, by_verdict).candidates) is is_selected
    assert len(select_candidates(report, by_verdict).left_alone) == (not is_selected)
    assert select_candidates(report, by_status).candidates


def test_offers_do_not_crowd_out_a_confirmed_leak():
    async def scenario(fixture):
        for number in range(3):
            fixture.leak(b"/l/%d" % number)
        older = [f"/l/{number}" for number in range(3)]
        lease = fixture.leak(b"/l/a/part")  # a self-deadlock, which needs no limit
        fixture.cluster.put(b"/l/a/%x" % lease, lease_id=lease)
        plan, _ = await fixture.command(*older, "/l/a", "--max", "2", "--how", "revoke")

        assert (names(plan.targets), names(plan.offered), plan.beyond_most) == ("a", "0", 2)

    run_remediation_scenario(scenario)


def deadlock(fixture):
    first, second = fixture.session(), fixture.session()
    for name, lease_id in ((b"a", first), (b"b", second), (b"b", first), (b"a", second)):
        fixture.lock(lease_id, b"/l/" + name)
    return first, second


@pytest.mark.parametrize("name", ["/l/a", "/l/b"])
def test_either_side_of_a_proven_deadlock_is_planned_with_how_and_force(name):
    async def scenario(fixture):
        leases = dict(zip(("/l/a", "/l/b"), deadlock(fixture), strict=True))
        plan, _ = await fixture.command(name, "--how", "revoke", "--force", "--yes")

        (target,) = plan.targets
        assert target.lease_id == leases[name]
        assert (await fixture.treat(plan)).is_successful
        assert len(fixture.keys) == 2

    run_remediation_scenario(scenario)


def test_deadlocked_lease_with_other_keys_is_refused():
    async def scenario(fixture):
        first, _ = deadlock(fixture)
        fixture.cluster.put(b"/services/a", b"10.0.0.1", first)
        plan, _ = await fixture.command("/l/a", "--yes")

        assert (plan.targets, len(plan.refused)) == ((), 1)

    run_remediation_scenario(scenario)


def test_script_under_a_prefix_suggests_each_side_of_a_deadlock_but_plans_nothing():
    async def scenario(fixture):
        deadlock(fixture)
        plan, _ = await fixture.command("-p", "/l/", "--yes")

        assert (plan.targets, plan.offered) == ((), ())
        assert [lock.status for lock in plan.left_alone] == ["deadlock"] * 2
        assert [lock.is_asked for lock in plan.left_alone] == [True, True]

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("kind", [VerdictKind.STALLED_HOLDER, VerdictKind.DEADLOCK])
@pytest.mark.parametrize("confidence", [Confidence.PROVEN, Confidence.LIKELY])
@pytest.mark.parametrize("offers", [False, True])
def test_named_stuck_holder_is_planned_if_proven_and_otherwise_offered(kind, confidence, offers):
    lock = a_lock()
    report = a_report(a_lock_report(lock, a_verdict(kind, lock=lock, confidence=confidence)))
    selection = Selection(names=(lock.name,), caller=Caller.PROMPT if offers else Caller.SCRIPT)
    (candidate,) = select_candidates(report, selection).candidates
    fresh = FreshSamples(
        lease=a_lease_sample(attached_keys=(lock.holder.key,)), keys={lock.holder.key: lock.holder}
    )
    planned = approve_candidate(
        candidate, fresh, selection, (b"/my-lock/",), RemediationFixture().context.recipes
    )

    is_proven = confidence is Confidence.PROVEN
    assert candidate.needs_answer is (offers and not is_proven)
    assert isinstance(planned, Refusal) is not (is_proven or offers)
    by_prefix = select_candidates(report, replace(selection, names=())).candidates
    assert [candidate.needs_answer for candidate in by_prefix] == [True] * offers


def terraform(fixture, *, value=b"x", is_leased=False):
    """Create a data key, and a lock of the same name with a holder and a waiter."""
    fixture.cluster.put(b"state", value, fixture.session() if is_leased else 0)
    holder = fixture.leak(b"state")
    fixture.leak(b"state")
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
def test_name_selects_the_lock_holder_not_the_data_key_of_that_name(line, data):
    async def scenario(fixture):
        holder = terraform(fixture, **data)
        plan, commands = await fixture.command(*line.split())

        planned = (*plan.targets, *plan.offered)
        assert [key.key for target in planned for key in target.affected_keys] == [holder]
        assert "lockdoctor revoke" not in page(render_revoke_plan(plan, commands))

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("flags", ["", "--yes", "--force", "--kind lock", "--kind lock --yes"])
def test_refusal_of_a_lock_protected_key_suggests_no_override(flags):
    async def scenario(fixture):
        terraform(fixture)
        plan, commands = await fixture.command("--lock-key", "state", *flags.split())

        assert [refusal.reasons for refusal in plan.refused] == [(GuardedByQueue(b"state"),)]
        assert "--" not in page(render_revoke_plan(plan, commands))

    run_remediation_scenario(scenario)


def test_lock_protected_key_is_planned_with_lock_key_kind_and_force():
    async def scenario(fixture):
        terraform(fixture)
        plan, _ = await fixture.command("--lock-key", "state", "--kind", "lock", "--force", "--yes")

        assert [key.key for key in plan.targets[0].affected_keys] == [b"state"]

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("flags", [(), ("--force",)])
def test_no_command_is_suggested_for_a_key_that_may_be_data(flags):
    async def scenario(fixture):
        fixture.cluster.put(b"state", b"x")
        plan, commands = await fixture.command("state", *flags)

        (refusal,) = plan.refused
        assert (refusal.reasons, commands.override_refusal(refusal)) == (
            (KindUnknown(b"state"),),
            None,
        )

    run_remediation_scenario(scenario)


def test_session_pile_up_is_offered_but_not_planned_with_yes():
    async def scenario(fixture):
        leases = sorted(fixture.session() for _ in range(500))

        asking, _ = await fixture.command("--sessions", "--max", "500")
        unasked, _ = await fixture.command("--sessions", "--yes")
        named, _ = await fixture.command("-p", "/l/", "--yes", hex_id(leases[0]))

        assert (asking.targets, [target.lease_id for target in asking.offered]) == ((), leases)
        assert (unasked.targets, unasked.idle_sessions) == ((), 500)
        assert named.refused[0].reasons == (NotFlagged(VerdictKind.SESSION_PILE_UP),)

    run_remediation_scenario(scenario)


def test_small_session_pool_is_not_offered():
    async def scenario(fixture):
        for _ in range(4):
            fixture.session()
        plan, _ = await fixture.command("--sessions")

        assert (plan.targets, plan.offered, plan.idle_sessions) == ((), (), 4)

    run_remediation_scenario(scenario)


def test_worst_suspects_are_offered_first_and_survive_max():
    async def scenario(fixture):
        for name, keys in ((b"/l/old", 1), (b"/l/some", 2), (b"/l/many", 4)):
            for _ in range(keys):
                fixture.leak(name)
        plan, _ = await fixture.command("-p", "/l/", "--max", "2")

        assert [names([target]) for target in plan.offered] == ["many", "some"]

    run_remediation_scenario(scenario)
