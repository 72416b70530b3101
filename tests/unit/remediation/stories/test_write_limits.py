"""--max and the quotas of `check --treat` bound what is deleted, whatever else is refused."""

from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, Policy, TreatSettings
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.write_policy.reasons import ForeignLimit
from lockdoctor.core.write_policy.request import Caller
from lockdoctor.remediation import planner, unattended
from lockdoctor.remediation.plan.cluster_doubt import ClusterDoubt
from lockdoctor.remediation.plan.journal_entry import Intent
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.unattended import choose_locks_to_release
from tests.support.effort import examples
from tests.support.eventually import run
from tests.support.factories.remediation import RemediationFixture
from tests.support.factories.reports import a_session, a_trace, an_intent
from tests.support.remediation.lock_reports import hold_mutex, report_for

LEAK, SUSPECT, REFUSED = "leak", "suspect", "refused"


def hold_locks(
    fixture: RemediationFixture, states: Sequence[str], prefix: bytes = b"/l/"
) -> list[LockReport]:
    """Acquire one lock per state, oldest first. A refused one shares its lease with a service."""
    locks = []
    for number, state in enumerate(states):
        kind = VerdictKind.SUSPECTED_LEAK if state == SUSPECT else VerdictKind.LEAKED_LOCK
        locks.append(hold_mutex(fixture, b"%s%02d" % (prefix, number), kind))
        if state == REFUSED:
            lease_id = locks[-1].lock.holder.lease_id
            fixture.cluster.put(b"/services/%x" % lease_id, b"up", lease_id)
    return locks


def list_freed(fixture: RemediationFixture, locks: Sequence[LockReport]) -> list[int]:
    return [at for at, lock in enumerate(locks) if lock.lock.holder.key not in fixture.keys]


def find(states: Sequence[str], wanted: str) -> list[int]:
    return [at for at, state in enumerate(states) if state == wanted]


def revoke(fixture: RemediationFixture, locks: Sequence[LockReport], idle=(), **flags: Any):
    """Plan and execute a `revoke`, confirming everything that it offers."""

    async def execute():
        report = report_for(fixture, *locks, sessions=idle)
        plan = await planner.plan_revocation(fixture.context, report, Selection(**flags))
        await fixture.treat(replace(plan, targets=plan.targets + plan.offered))

    run(execute())


def a_table(prefix: bytes = b"/l/", **quotas: int) -> ConfigTable:
    settings = TreatSettings(how=Action.REVOKE, min_held_s=1.0, min_runs=1, **quotas)
    return ConfigTable(prefix, {"kind": Kind.LOCK}, settings)


def treat(fixture: RemediationFixture, locks: Sequence[LockReport], *tables: ConfigTable, **args):
    """Run `check --treat` on those of the locks that are still held."""
    held = (lock for lock in locks if lock.lock.holder.key in fixture.keys)
    report, policy = report_for(fixture, *held), Policy(tables=tables)
    run(unattended.remediate_unattended(fixture.context, report, policy, fixture.stop, **args))


@examples(48)
@given(
    states=st.lists(st.sampled_from([LEAK, SUSPECT, REFUSED]), max_size=7),
    limit=st.integers(1, 4),
    caller=st.sampled_from([Caller.PROMPT, Caller.SCRIPT]),
)
@example([LEAK] * 6, 2, Caller.SCRIPT)
@example([REFUSED, LEAK, REFUSED, LEAK, LEAK], 2, Caller.SCRIPT)
@example([SUSPECT, SUSPECT, LEAK, SUSPECT], 2, Caller.PROMPT)
def test_max_frees_the_oldest_leaks_then_offers_and_never_more(states, limit, caller):
    fixture = RemediationFixture()
    locks = hold_locks(fixture, states)

    revoke(fixture, locks, caller=caller, action=Action.REVOKE, max_targets=limit)

    offers = find(states, SUSPECT) if caller is Caller.PROMPT else []
    assert list_freed(fixture, locks) == sorted((find(states, LEAK) + offers)[:limit])


@pytest.mark.parametrize("limit", [1, 4, 7])
@pytest.mark.parametrize("action", [Action.REVOKE, Action.RELEASE])
def test_max_also_bounds_named_locks_and_forced_writes(action, limit):
    fixture = RemediationFixture()
    locks = hold_locks(fixture, [LEAK, SUSPECT] * 3)
    names = tuple(lock.lock.name for lock in locks)

    revoke(fixture, locks, names=names, force=True, action=action, max_targets=limit)

    assert len(list_freed(fixture, locks)) == min(limit, 6)


@pytest.mark.parametrize("limit", [1, 4, 7])
def test_whole_prefix_and_sessions_share_one_max(limit):
    fixture = RemediationFixture()
    locks = hold_locks(fixture, [SUSPECT] * 3)
    idle = tuple(a_session(fixture.session(60)) for _ in range(3))

    revoke(fixture, locks, idle, whole_prefix=True, sessions=True, force=True, max_targets=limit)

    assert len(fixture.leases) == max(0, 6 - limit)


@examples(48)
@given(
    states=st.lists(st.sampled_from([LEAK, REFUSED]), max_size=5),
    per_run=st.integers(1, 3),
    per_day=st.integers(1, 4),
    earlier=st.integers(0, 2),
)
@example([LEAK] * 5, 3, 2, 0)
@example([REFUSED, *[LEAK] * 4], 2, 4, 1)
def test_treat_frees_exactly_what_both_quotas_leave(states, per_run, per_day, earlier):
    fixture = RemediationFixture()
    locks = hold_locks(fixture, states)
    for number in range(earlier):
        fixture.journal.write(an_intent(f"old{number}", treated_under=b"/l/"))

    for runs in (1, 2):
        treat(fixture, locks, a_table(max_per_run=per_run, max_per_day=per_day))

        allowed = min(runs * per_run, max(0, per_day - earlier))
        assert list_freed(fixture, locks) == find(states, LEAK)[:allowed]


@pytest.mark.parametrize(("per_run", "per_day"), [(2, 4), (4, 2)])
def test_locks_beyond_the_smaller_quota_are_reported_as_skipped(per_run, per_day):
    fixture = RemediationFixture()
    report = report_for(fixture, *hold_locks(fixture, [LEAK] * 5))
    policy = Policy(tables=(a_table(max_per_run=per_run, max_per_day=per_day),))

    choice = choose_locks_to_release(report, policy, ())

    assert (len(choice.chosen), len(choice.skipped)) == (2, 3)


def test_each_prefix_has_its_own_quota_and_one_without_treat_has_none():
    fixture = RemediationFixture()
    groups = [hold_locks(fixture, [LEAK] * 3, b"/l/%s/" % name) for name in (b"a", b"b", b"c")]
    tables = a_table(b"/l/b/", max_per_run=1), a_table(b"/l/c/", max_per_run=2)

    treat(fixture, [lock for group in groups for lock in group], *tables)

    assert [list_freed(fixture, group) for group in groups] == [[], [0], [0, 1]]


@pytest.mark.parametrize("command", ["revoke", "treat"])
@pytest.mark.parametrize(("refusals", "freed"), [(2, 1), (3, 0)])
def test_only_a_limited_number_of_refusals_is_free(monkeypatch, command, refusals, freed):
    for module in (planner, unattended):
        monkeypatch.setattr(module, "MAX_UNCOUNTED_REFUSALS", 2)
    fixture = RemediationFixture()
    locks = hold_locks(fixture, [REFUSED] * refusals + [LEAK] * 2)

    if command == "revoke":
        revoke(fixture, locks, max_targets=1)
    else:
        treat(fixture, locks, a_table(max_per_run=1))

    assert len(list_freed(fixture, locks)) == freed


@pytest.mark.parametrize(("refusals", "freed"), [(1, 1), (2, 0)])
def test_treat_waits_for_the_keepalives_of_a_limited_number_of_leases(monkeypatch, refusals, freed):
    for module in ("unattended", "plan.unattended"):
        monkeypatch.setattr(f"lockdoctor.remediation.{module}.MAX_SAMPLED_LEASES", 2)
    fixture = RemediationFixture()
    locks = []
    for lock in hold_locks(fixture, [REFUSED] * refusals + [LEAK]):
        lease_id = lock.lock.holder.lease_id
        locks.append(replace(lock, traces={lease_id: a_trace((0.0, 44), lease_id=lease_id)}))

    treat(fixture, locks, a_table())

    assert len(list_freed(fixture, locks)) == freed


def test_treat_counts_a_deleted_key_even_if_its_lease_ended_before_the_revoke():
    fixture = RemediationFixture()
    locks = hold_locks(fixture, [LEAK] * 2)
    cluster, lease_id = fixture.cluster, locks[0].lock.holder.lease_id
    fixture.key_writer.before = lambda step: (
        step == "delete" and cluster.at(cluster.now + 1e-4, lambda: cluster.revoke(lease_id))
    )

    for _ in range(2):
        treat(fixture, locks, a_table(max_per_day=1))

    assert (list_freed(fixture, locks), fixture.key_writer.steps) == ([0], ["delete"])


@pytest.mark.parametrize("command", ["revoke", "treat"])
def test_run_ends_at_an_outcome_that_the_journal_lost(monkeypatch, command):
    """The disk has room again for the next intent, but the record of the run is incomplete."""
    fixture = RemediationFixture()
    locks = hold_locks(fixture, [LEAK] * 2)
    write = fixture.journal.write

    def lose_outcomes(line):
        fixture.journal.room = 9 if isinstance(line, Intent) else 0
        write(line)

    monkeypatch.setattr(fixture.journal, "write", lose_outcomes)
    if command == "revoke":
        revoke(fixture, locks)
    else:
        treat(fixture, locks, a_table(max_per_run=2))

    assert list_freed(fixture, locks) == [0]


def test_treat_frees_nothing_if_the_config_may_be_for_another_cluster():
    fixture = RemediationFixture()
    locks = hold_locks(fixture, [LEAK])

    treat(fixture, locks, a_table(), doubt=ClusterDoubt(refusal=ForeignLimit("lockdoctor.toml")))

    assert list_freed(fixture, locks) == []
