"""Remediation that fails or is interrupted: etcd errors, a full disk and signals."""

import asyncio
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.actions import Action, Result, WriteOutcome
from lockdoctor.core.locks.leases import LeaseId, NoSampleReason
from lockdoctor.errors import (
    AccessDeniedError,
    ClusterUnreachableError,
    JournalError,
    WrongClusterError,
)
from lockdoctor.remediation.executor import ExecutionOptions
from lockdoctor.remediation.plan.journal_entry import Intent, OutcomeLine
from lockdoctor.remediation.plan.model import ActionResult, Selection, Target
from lockdoctor.remediation.plan.refusals import Failure, FailureKind
from tests.support.factories.remediation import (
    RemediationFixture,
    key_of,
    only_result,
    run_remediation_scenario,
)
from tests.support.fakes.cluster import FakeJournal

RELEASE = Selection(action=Action.RELEASE)


WRITES = [
    (Action.REVOKE, "delete"),
    (Action.REVOKE, "revoke"),
    (Action.RELEASE, "delete"),
    (Action.QUARANTINE, "move"),
]
GRANT = Action.QUARANTINE, "grant"


@pytest.mark.parametrize(("action", "step"), WRITES)
@pytest.mark.parametrize("fault", ["lost", "swallowed", "late"])
def test_write_without_response_is_checked_by_reading(
    fault: str, step: str, action: Action
) -> None:
    """The result is done if a read shows the write, and unknown otherwise."""

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        fixture.leak(b"/l/next")
        plan = await fixture.plan(action=action)
        if fault == "late":
            fixture.key_writer.late[step] = 3.0
        else:
            getattr(fixture.key_writer, fault).add(step)
        treatment = await fixture.treat(plan)

        treated = treatment.results[0]
        assert treated.was_looked_up
        assert fixture.key_writer.steps.count(step) <= 2
        (entry, *_) = fixture.journal.entries()
        assert entry.result is treated.result
        if fault == "swallowed":
            assert treated.result is Result.UNKNOWN
            assert treated.failure == "timed out"
            assert len(treatment.results) == 1
            assert treatment.stopped == "timed out"
            assert key_of(leaked) in {key.key for key in entry.possibly_deleted_keys}
        else:
            assert treated.result is Result.DONE
            assert len(treatment.results) == 2
        if fault == "late":
            assert treated.took_s >= 3

    run_remediation_scenario(scenario)


ANSWERS = [WriteOutcome.ERROR, WriteOutcome.FULL]


@pytest.mark.parametrize(("action", "step"), WRITES)
@pytest.mark.parametrize("answer", ANSWERS)
def test_error_response_to_an_applied_write_counts_as_done(
    answer: WriteOutcome, step: str, action: Action
) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan = await fixture.plan(action=action)
        fixture.key_writer.answer = answer
        fixture.key_writer.lost.add(step)
        treated = only_result(await fixture.treat(plan))

        assert (treated.result, treated.failure) == (Result.DONE, None)
        assert treated.took_s < 1
        (entry,) = fixture.journal.entries()
        assert entry.result is Result.DONE
        if action is not Action.QUARANTINE:
            assert [key.key for key in entry.possibly_deleted_keys] == [key_of(leaked)]

    run_remediation_scenario(scenario)


@pytest.mark.parametrize(("action", "step"), WRITES)
def test_error_response_to_an_unapplied_write_fails_without_waiting(
    step: str, action: Action
) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan = await fixture.plan(action=action)
        fixture.key_writer.answer = WriteOutcome.ERROR
        fixture.key_writer.swallowed.add(step)
        treated = only_result(await fixture.treat(plan))

        expected = Result.PARTLY if step == "revoke" else Result.FAILED
        assert (treated.result, treated.failure) == (expected, "timed out")
        assert treated.took_s < 1
        assert leaked in fixture.leases
        assert fixture.journal.entries()[0].result is expected

    run_remediation_scenario(scenario)


def test_full_etcd_that_rejects_the_delete_falls_back_to_revoke() -> None:
    """When out of space, etcd before 3.4.20 and 3.5.7 rejects the guarded delete."""

    async def scenario(fixture: RemediationFixture) -> None:
        leaked, waiter = fixture.leak(), fixture.leak()
        plan = await fixture.plan()
        fixture.key_writer.answer = WriteOutcome.FULL
        fixture.key_writer.swallowed.add("delete")
        treated = only_result(await fixture.treat(plan))

        assert (treated.result, treated.failure) == (Result.DONE, None)
        assert fixture.leases == {waiter}
        assert fixture.keys == {key_of(waiter)}
        (entry,) = fixture.journal.entries()
        assert [key.key for key in entry.possibly_deleted_keys] == [key_of(leaked)]

    run_remediation_scenario(scenario)


CHANGES: list[Callable[[RemediationFixture, LeaseId], object]] = [
    lambda fixture, lease: fixture.cluster.put(b"/elsewhere", b"", lease),
    lambda fixture, lease: fixture.cluster.put(key_of(lease), b"alive", lease),
]


@pytest.mark.parametrize("change", CHANGES)
def test_full_etcd_fallback_is_refused_if_the_lease_keys_changed(
    change: Callable[[RemediationFixture, LeaseId], object],
) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan = await fixture.plan()
        fixture.key_writer.answer = WriteOutcome.FULL
        fixture.key_writer.swallowed.add("delete")
        fixture.key_writer.before = lambda step: step == "delete" and change(fixture, leaked)
        treated = only_result(await fixture.treat(plan))

        assert treated.result is Result.REFUSED
        assert treated.changed
        assert leaked in fixture.leases

    run_remediation_scenario(scenario)


def test_release_on_full_etcd_fails_instead_of_revoking() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan = await fixture.plan(action=Action.RELEASE)
        fixture.key_writer.answer = WriteOutcome.FULL
        fixture.key_writer.swallowed.add("delete")
        treated = only_result(await fixture.treat(plan))

        assert (treated.result, treated.is_database_full) == (Result.FAILED, True)
        assert fixture.keys == {key_of(leaked)}

    run_remediation_scenario(scenario)


def test_denied_write_stops_the_run_unless_continue_on_error() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        first, second = fixture.leak(b"/l/a"), fixture.leak(b"/l/b")
        plan = await fixture.plan()
        fixture.key_writer.refused["delete"] = AccessDeniedError("etcd does not permit it")
        treatment = await fixture.treat(plan)

        assert only_result(treatment).result is Result.FAILED
        assert treatment.stopped == "etcd does not permit it"
        assert not treatment.is_successful
        assert {first, second} <= fixture.leases
        assert [entry.result for entry in fixture.journal.entries()] == [Result.FAILED]

        on = await fixture.treat(plan, ExecutionOptions(continue_on_error=True))
        assert [result.result for result in on.results] == [Result.FAILED] * 2
        assert on.stopped is None

    run_remediation_scenario(scenario)


def test_denied_revoke_after_delete_is_a_partial_result() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan = await fixture.plan()
        fixture.key_writer.refused["revoke"] = AccessDeniedError("no")
        treated = only_result(await fixture.treat(plan))

        assert (treated.result, treated.failure) == (Result.PARTLY, "no")
        assert (fixture.keys, leaked in fixture.leases) == (set(), True)
        (entry,) = fixture.journal.entries()
        assert [key.key for key in entry.possibly_deleted_keys] == [key_of(leaked)]

    run_remediation_scenario(scenario)


def test_unreachable_cluster_stops_the_run_before_the_next_write() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        for n in range(3):
            fixture.leak(b"/l/%d" % n)
        plan = await fixture.plan()

        def lose(_: ActionResult[Target]) -> None:
            fixture.cluster.unreachable = ClusterUnreachableError("gone")

        treatment = await fixture.treat(plan, on_result=lose)

        assert [result.result for result in treatment.results] == [Result.DONE, Result.FAILED]
        assert treatment.stopped == "gone"
        assert len(fixture.journal.lines) == 2
        with pytest.raises(ClusterUnreachableError):
            await fixture.treat(plan)

    run_remediation_scenario(scenario)


def test_unreadable_lease_fails_and_stops_the_run() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leases = [fixture.leak(b"/l/%d" % n) for n in range(2)]
        plan = await fixture.plan()
        fixture.cluster.denied_leases.add(leases[0])
        treatment = await fixture.treat(plan)

        assert only_result(treatment).result is Result.FAILED
        assert treatment.stopped == Failure(FailureKind.LEASE_NOT_READ, NoSampleReason.DENIED)
        assert fixture.key_writer.steps == []

    run_remediation_scenario(scenario)


def test_plan_for_another_cluster_is_rejected() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        plan = replace(await fixture.plan(), cluster_id=0xC2)
        with pytest.raises(WrongClusterError, match=r"fake:2379 .* cluster c1, but the plan .* c2"):
            await fixture.treat(plan)

        assert fixture.key_writer.steps == []

    run_remediation_scenario(scenario)


def test_cluster_id_change_stops_the_run_despite_continue_on_error() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        fixture.leak(b"/l/next")
        plan = await fixture.plan()

        def swap(_: ActionResult[Target]) -> None:
            fixture.cluster.unreachable = WrongClusterError("another cluster")

        treatment = await fixture.treat(plan, ExecutionOptions(continue_on_error=True), swap)

        assert only_result(treatment).result is Result.DONE
        assert treatment.stopped == "another cluster"

    run_remediation_scenario(scenario)


def test_cluster_id_change_before_any_write_raises() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        plan = await fixture.plan()
        fixture.cluster.unreachable = WrongClusterError("another cluster")
        with pytest.raises(WrongClusterError):
            await fixture.treat(plan)

        assert fixture.journal.lines == []

    run_remediation_scenario(scenario)


@pytest.mark.parametrize(("action", "step"), [*WRITES, GRANT])
def test_write_to_the_wrong_cluster_is_journaled_and_stops_the_run(
    action: Action, step: str
) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        fixture.leak(b"/l/next")
        plan = await fixture.plan(action=action)
        fixture.key_writer.refused[step] = wrong = WrongClusterError("another cluster")

        def swap(current_step: str) -> None:
            if current_step == step:
                fixture.cluster.unreachable = wrong

        fixture.key_writer.before = swap
        treatment = await fixture.treat(plan)

        was_deleted = step == "revoke"  # by the write before it
        assert only_result(treatment).result is (Result.PARTLY if was_deleted else Result.FAILED)
        assert (only_result(treatment).failure, treatment.stopped) == (str(wrong), str(wrong))
        (entry,) = fixture.journal.entries()
        assert entry.result is only_result(treatment).result
        assert (key_of(leaked) not in fixture.keys) is was_deleted

    run_remediation_scenario(scenario)


@pytest.mark.parametrize(("action", "step"), [*WRITES, GRANT])
def test_canceled_write_is_journaled_as_unknown(action: Action, step: str) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        fixture.leak(b"/l/next")
        plan = await fixture.plan(action=action)

        def cut_off(current_step: str) -> None:
            if current_step == step:
                fixture.stop.request("SIGHUP")
                raise asyncio.CancelledError

        fixture.key_writer.before = cut_off
        treatment = await fixture.treat(plan)

        assert only_result(treatment).result is Result.UNKNOWN
        assert treatment.stopped is not None
        (entry,) = fixture.journal.entries()
        assert entry.outcome is not None
        assert entry.outcome.result is Result.UNKNOWN

    run_remediation_scenario(scenario)


def test_canceled_read_stops_the_run_and_keeps_earlier_results() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        fixture.leak(b"/l/next")
        plan = await fixture.plan()

        def cut_off(step: str) -> None:
            if step == "key" and fixture.journal.entries():
                fixture.stop.request("Ctrl-C")
                raise asyncio.CancelledError

        treated: list[ActionResult[Target]] = []
        fixture.key_writer.before = lambda step: cut_off(step) if treated else None
        treatment = await fixture.treat(plan, ExecutionOptions(pause_s=0.0), treated.append)

        assert only_result(treatment).result is Result.DONE
        assert treatment.stopped == "Ctrl-C"

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("action", [Action.REVOKE, Action.RELEASE, Action.QUARANTINE])
def test_unwritable_journal_prevents_all_writes(action: Action) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan = await fixture.plan(action=action)
        fixture.journal = FakeJournal(room=0)
        with pytest.raises(JournalError, match="No space left"):
            await fixture.treat(plan)

        assert fixture.key_writer.steps == []
        assert fixture.leases == {leaked}

    run_remediation_scenario(scenario)


@pytest.mark.parametrize(
    ("lines", "done", "is_recorded"), [(1, 1, False), (2, 1, True), (3, 2, False)]
)
def test_journal_that_fills_up_stops_the_run(
    lines: int,
    done: int,
    is_recorded: bool,  # noqa: FBT001  # a column of the table
) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leases = [fixture.leak(b"/l/%d" % n) for n in range(3)]
        plan = await fixture.plan()
        fixture.journal = FakeJournal(room=lines)
        treatment = await fixture.treat(plan)

        assert isinstance(treatment.stopped, str)
        assert "No space left" in treatment.stopped
        assert len(treatment.results) == done
        assert (treatment.results[-1].unrecorded is None) is is_recorded
        assert not treatment.is_successful
        assert set(leases) - fixture.leases == set(leases[:done])

    run_remediation_scenario(scenario)


def test_journal_records_intent_before_the_write_and_outcome_after() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.session()
        fixture.cluster.put(key_of(leaked, b"/l/x"), b"", leaked)
        fixture.cluster.put(b"/elsewhere", b"value", leaked)
        plan = await fixture.plan(outside_keys=True)
        assert all(key.value == b"" for key in plan.targets[0].others)
        lines_at: list[int] = []

        def count_lines(step: str) -> None:
            if step == "delete":
                lines_at.append(len(fixture.journal.lines))

        fixture.key_writer.before = count_lines
        treated = only_result(await fixture.treat(plan))

        intent, outcome = fixture.journal.lines
        assert isinstance(intent, Intent)
        assert isinstance(outcome, OutcomeLine)
        assert lines_at == [1]
        assert intent.entry_id == outcome.entry_id == treated.entry_id
        assert (intent.action, intent.lease_id, intent.granted_ttl_s) == (Action.REVOKE, leaked, 9)
        assert intent.why.verdict == "leaked-lock"
        assert {key.key: key.value for key in intent.keys} == {
            key_of(leaked, b"/l/x"): b"",
            b"/elsewhere": b"value",
        }
        assert (intent.locks, intent.cluster_id, intent.who.user) == ((b"/l/x",), 0xC1, "ops")
        assert (outcome.result, outcome.deleted) == (Result.DONE, None)

    run_remediation_scenario(scenario)


def test_targets_are_paced_and_reported_one_by_one() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        for n in range(10):
            fixture.leak(b"/l/%d" % n)
        plan = await fixture.plan()
        began_at = fixture.clock.now()
        reported: list[ActionResult[Target]] = []

        def note_result(treated: ActionResult[Target]) -> None:
            reported.append(treated)

        treatment = await fixture.treat(plan, ExecutionOptions(pause_s=2.0), note_result)

        assert fixture.clock.now() - began_at >= 18.0
        assert tuple(reported) == treatment.results
        assert len(reported) == 10

    run_remediation_scenario(scenario)


def test_stop_request_finishes_the_current_target() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        for n in range(3):
            fixture.leak(b"/l/%d" % n)
        plan = await fixture.plan()

        def press(step: str) -> None:
            if step == "revoke":
                fixture.stop.request("Ctrl-C")

        fixture.key_writer.before = press
        treatment = await fixture.treat(plan)

        assert [result.result for result in treatment.results] == [Result.DONE]
        assert (treatment.stopped, treatment.is_successful) == ("Ctrl-C", False)
        assert len(fixture.keys) == 2

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("cause", ["denied", "error", "rewritten", "unlocked"])
def test_quarantine_that_moves_no_key_leaves_no_lease(cause: str) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan = await fixture.plan(action=Action.QUARANTINE)
        cluster, writer = fixture.cluster, fixture.key_writer
        races = {
            "rewritten": lambda: cluster.put(key_of(leaked), lease_id=leaked),
            "unlocked": lambda: cluster.delete(key_of(leaked)),
        }
        if cause == "denied":
            writer.refused["move"] = AccessDeniedError("permission denied")
        elif cause == "error":
            writer.answer, writer.swallowed = WriteOutcome.ERROR, {"move"}
        else:
            writer.before = lambda step: step == "move" and races[cause]()
        treated = only_result(await fixture.treat(plan))

        assert treated.result is not Result.DONE
        assert fixture.leases == {leaked}

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("cause", ["sent twice", "late"])
def test_quarantine_lease_is_kept_if_it_has_or_may_get_the_key(cause: str) -> None:
    """Revoking it would delete the key at once, and nobody could undo the quarantine."""

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        plan = await fixture.plan(action=Action.QUARANTINE)

        def apply_first_copy(step: str) -> None:
            if step == "move":
                (granted,) = fixture.leases - {leaked}
                fixture.cluster.put(key_of(leaked), lease_id=granted)

        if cause == "late":
            fixture.key_writer.swallowed.add("move")
        else:
            fixture.key_writer.before = apply_first_copy
        treated = only_result(await fixture.treat(plan))

        assert treated.result is (Result.UNKNOWN if cause == "late" else Result.REFUSED)
        assert "revoke" not in fixture.key_writer.steps

    run_remediation_scenario(scenario)
