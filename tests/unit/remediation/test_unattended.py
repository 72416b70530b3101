"""Unattended remediation on a fake cluster."""

from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy, TreatSettings
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.reasons import TreatSkip
from lockdoctor.errors import AccessDeniedError
from lockdoctor.remediation.plan.journal_entry import Entry
from lockdoctor.remediation.plan.refusals import Failure, FailureKind
from lockdoctor.remediation.plan.unattended import MAX_KEEPALIVE_WAIT_S, UnattendedResult
from lockdoctor.remediation.unattended import remediate_unattended
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.factories.remediation import (
    MAX_HOLD_S,
    PREFIX,
    REVOKE_ACTIONS,
    TTL_S,
    RemediationFixture,
    key_of,
    run_remediation_scenario,
)
from tests.support.factories.reports import an_intent
from tests.support.fakes.cluster import PROGRESS_S

MAIL = b"/l/mail"


def a_policy(**treatment: Any) -> Policy:
    rule_fields = {"how": Action.RELEASE, "min_held_s": MAX_HOLD_S, "min_runs": 1, **treatment}
    return Policy(
        tables=(
            ConfigTable(
                PREFIX,
                Limits(max_hold_s=MAX_HOLD_S, kind=Kind.LOCK),
                TreatSettings(**rule_fields),
            ),
        )
    )


async def a_report(fixture: RemediationFixture) -> Report:
    """Scan for long enough to prove a leak, and return the report."""
    request = ScanRequest(
        prefixes=(PREFIX,), policy=a_policy(), window_s=30.0, scans_sessions=False
    )
    return await scan(request, ScanEnvironment(fixture.cluster, fixture.clock))


async def treated(
    fixture: RemediationFixture, policy: Policy | None = None, report: Report | None = None
) -> UnattendedResult:
    scanned = report or await a_report(fixture)
    return await remediate_unattended(fixture.context, scanned, policy or a_policy(), fixture.stop)


def entry(fixture: RemediationFixture) -> Entry:
    (only_entry,) = fixture.journal.entries()
    return only_entry


@pytest.mark.parametrize("how", REVOKE_ACTIONS)
def test_proven_leak_is_remediated_and_journaled_with_its_rule(how: Action) -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()

        done = await treated(fixture, a_policy(how=how))

        assert [result.result for result in done.results] == [Result.DONE]
        assert (done.action_count, done.refused, done.skipped, done.failure) == (1, (), (), None)
        assert entry(fixture).intent.treated_under == PREFIX
        assert entry(fixture).intent.action is how
        assert (key_of(leaked) in fixture.keys) == (how is Action.QUARANTINE)
        assert (leaked in fixture.leases) == (how is not Action.REVOKE)

    run_remediation_scenario(scenario)


def test_nothing_is_written_without_a_policy() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()

        assert await treated(fixture, Policy()) == UnattendedResult()
        assert fixture.key_writer.steps == []
        assert fixture.journal.lines == []

    run_remediation_scenario(scenario)


def test_recently_acquired_lock_is_left_alone() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        report = await a_report(fixture)
        in_use = fixture.leak(MAIL)

        await treated(fixture, a_policy(max_per_run=9), report)

        assert fixture.keys == {key_of(in_use, MAIL)}
        assert leaked in fixture.leases

    run_remediation_scenario(scenario)


def test_lock_reacquired_since_the_report_is_refused() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        report = await a_report(fixture)
        fixture.cluster.delete(key_of(leaked))
        fixture.lock(leaked)

        done = await treated(fixture, report=report)

        assert not done.results
        assert len(done.refused) == 1
        assert fixture.keys == {key_of(leaked)}
        assert fixture.journal.lines == []

    run_remediation_scenario(scenario)


def test_lease_with_keys_outside_the_prefix_is_refused() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        fixture.cluster.put(b"/service/a", lease_id=leaked)

        done = await treated(fixture, a_policy(how=Action.REVOKE))

        assert not done.results
        assert len(done.refused) == 1
        assert fixture.keys == {key_of(leaked), b"/service/a"}

    run_remediation_scenario(scenario)


def test_per_run_and_per_day_limits_apply_across_runs() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        policy = a_policy(max_per_run=2, max_per_day=3)
        for number in range(5):
            fixture.leak(b"/l/%d" % number)

        runs = [await treated(fixture, policy) for _ in range(3)]

        assert [run.action_count for run in runs] == [2, 1, 0]
        assert len(fixture.keys) == 2
        assert {skipped.why for skipped in runs[2].skipped} == {TreatSkip.ENOUGH_TODAY}

    run_remediation_scenario(scenario)


def test_intent_without_outcome_counts_against_the_daily_limit() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        begun = an_intent(at=fixture.clock.now(), treated_under=PREFIX)
        fixture.journal.write(begun)

        done = await treated(fixture, a_policy(max_per_day=1))

        assert [skipped.why for skipped in done.skipped] == [TreatSkip.ENOUGH_TODAY]
        assert not done.results

    run_remediation_scenario(scenario)


def test_unwritable_journal_prevents_remediation() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        fixture.journal.room = 0

        done = await treated(fixture)

        assert done.failure == "the journal cannot be written (No space left on device)"
        assert not done.results
        assert fixture.keys == {key_of(leaked)}

    run_remediation_scenario(scenario)


def test_journal_lines_from_a_newer_version_prevent_remediation() -> None:
    """The unreadable lines may count against today's limit."""

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        fixture.journal.newer = 1

        done = await treated(fixture)

        assert done.failure is not None
        assert done.failure == Failure(FailureKind.JOURNAL_NEWER)
        assert fixture.keys == {key_of(leaked)}

    run_remediation_scenario(scenario)


def with_inferred_renewals(report: Report) -> Report:
    """Return the report with its renewals only inferred from lease survival, as in `check`."""
    traces = {
        lease_id: replace(trace, closely_renewed_at=None)
        for lock in report.all_locks
        for lease_id, trace in lock.traces.items()
    }
    return replace(
        report, lock_groups=tuple(replace(lock, traces=traces) for lock in report.all_locks)
    )


def test_lease_is_sampled_until_a_renewal_and_then_remediated() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        report = with_inferred_renewals(await a_report(fixture))
        began_at, lookups = fixture.clock.now(), fixture.cluster.lookups

        done = await treated(fixture, report=report)

        assert done.action_count == 1
        # Reading the lock's recent attempts ends with the watch's first progress.
        assert fixture.clock.now() - began_at < TTL_S / 3 + 4.0 + PROGRESS_S
        assert 2 < fixture.cluster.lookups - lookups < 10

    run_remediation_scenario(scenario)


def test_lease_that_is_no_longer_renewed_is_skipped() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        report = with_inferred_renewals(await a_report(fixture))
        fixture.cluster.stop_renewing(leaked)

        done = await treated(fixture, report=report)

        assert [skipped.why for skipped in done.skipped] == [TreatSkip.RENEWAL_UNSEEN]
        assert (done.results, done.refused, done.failure) == ((), (), None)
        assert fixture.key_writer.steps == []
        assert fixture.journal.lines == []

    run_remediation_scenario(scenario)


def test_keepalive_of_one_leak_does_not_count_for_another() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        stopped = fixture.leak()
        fixture.leak(MAIL)
        report = with_inferred_renewals(await a_report(fixture))
        fixture.cluster.stop_renewing(stopped)

        done = await treated(fixture, a_policy(max_per_run=9), report)

        assert [skipped.why for skipped in done.skipped] == [TreatSkip.RENEWAL_UNSEEN]
        assert entry(fixture).intent.locks == (MAIL,)

    run_remediation_scenario(scenario)


def test_ttl_resets_by_leader_changes_do_not_count_as_renewals() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        leaked = fixture.leak()
        report = with_inferred_renewals(await a_report(fixture))
        fixture.cluster.stop_renewing(leaked)
        began_at = fixture.clock.now()
        for seconds in range(4, 200, 4):
            fixture.cluster.at(began_at + seconds, fixture.cluster.change_leader)

        done = await treated(fixture, report=report)

        assert [skipped.why for skipped in done.skipped] == [TreatSkip.RENEWAL_UNSEEN]
        assert MAX_KEEPALIVE_WAIT_S <= fixture.clock.now() - began_at < MAX_KEEPALIVE_WAIT_S + 3.0
        assert key_of(leaked) in fixture.keys

    run_remediation_scenario(scenario)


def test_stop_request_during_sampling_writes_nothing() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        report = with_inferred_renewals(await a_report(fixture))
        fixture.stop.request("Ctrl-C")

        assert (await treated(fixture, report=report)).action_count == 0
        assert fixture.key_writer.steps == []

    run_remediation_scenario(scenario)


def test_first_failure_stops_the_run() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        first, second = fixture.leak(), fixture.leak(MAIL)
        fixture.key_writer.refused = {"delete": AccessDeniedError("etcd does not permit it")}

        done = await treated(fixture, a_policy(max_per_run=2))

        assert [result.result for result in done.results] == [Result.FAILED]
        assert done.failure == "etcd does not permit it"
        assert done.action_count == 0
        assert fixture.keys == {key_of(first), key_of(second, MAIL)}

    run_remediation_scenario(scenario)


def test_stop_request_finishes_the_current_target_and_skips_the_rest() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        fixture.leak()
        fixture.leak(MAIL)
        report = await a_report(fixture)
        fixture.key_writer.before = lambda step: (
            fixture.stop.request("Ctrl-C") if step == "delete" else None
        )

        done = await treated(fixture, a_policy(max_per_run=2), report)

        assert done.action_count == 1
        assert len(fixture.keys) == 1
        cut = replace(report, interrupted="Ctrl-C")
        assert (await treated(fixture, report=cut)).action_count == 0

    run_remediation_scenario(scenario)


def test_keepalive_still_counts_after_refusals_have_made_room_to_sample_another_lease() -> None:

    async def scenario(fixture: RemediationFixture) -> None:
        refused = [fixture.leak(b"/l/a"), fixture.leak(b"/l/b")]
        early, _, late = (fixture.leak(name) for name in (b"/l/c", b"/l/d", b"/l/e"))
        for lease in refused:
            fixture.cluster.put(b"/config/%x" % lease, b"", lease)
        report = await a_report(fixture)
        inferred = with_inferred_renewals(report).all_locks
        locks = (
            unseen if seen.lock.holder.lease_id in {early, late} else seen
            for seen, unseen in zip(report.all_locks, inferred, strict=True)
        )
        policy = a_policy(how=Action.REVOKE, max_per_run=3)

        await treated(fixture, policy, replace(report, lock_groups=tuple(locks)))

        assert fixture.leases == set(refused)

    run_remediation_scenario(scenario)
