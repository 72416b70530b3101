"""The lock reports and coverage gaps of one prefix."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis.scan_data import ScanData
from lockdoctor.core.evidence.coverage import CoverageGap, CoverageGapReason, Part
from lockdoctor.core.inference.watch_events import KeyDeleted, KeyPut, WatchGap
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy
from lockdoctor.core.locks.recipes.declaration import parse_user_recipe
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from lockdoctor.core.model.verdict import VerdictKind
from tests.support.factories.reports import a_key
from tests.support.factories.scans import HOLDER, scan_data_of, view_of
from tests.support.simulated_lease import LEASE

WAITER = a_key(lock=b"/l/q", lease_id=77, create_revision=30)


def coverage_gaps(data: ScanData) -> list[CoverageGap]:
    return list(view_of(data).list_coverage_gaps())


def test_fully_read_prefix_has_no_coverage_gaps() -> None:
    assert coverage_gaps(scan_data_of([HOLDER, WAITER])) == []


def test_ignored_keys_are_a_coverage_gap_but_not_a_failure() -> None:
    policy = Policy(tables=(ConfigTable(b"/l/", Limits(kind=Kind.IGNORE)),))

    assert coverage_gaps(scan_data_of([HOLDER], policy=policy)) == [
        CoverageGap(what=Part.KEYS, count=1, why=CoverageGapReason.IGNORED)
    ]


@pytest.mark.parametrize(
    "why", [CoverageGapReason.COMPACTED, CoverageGapReason.WATCH_FELL_BEHIND, "etcd said no."]
)
def test_watch_gap_is_a_coverage_gap_with_its_reason(why: CoverageGapReason | str) -> None:
    assert coverage_gaps(scan_data_of([HOLDER], None, WatchGap(seen_at=1.0, why=why))) == [
        CoverageGap(what=Part.QUEUE_CHANGES, count=None, why=why)
    ]


def test_missing_final_key_read_is_a_failure() -> None:
    """A check must not report such a prefix as healthy."""
    data = scan_data_of([HOLDER])
    data = replace(data, prefixes=(replace(data.prefixes[0], last=None),))

    assert coverage_gaps(data) == [
        CoverageGap(
            what=Part.KEYS_AT_END, count=None, why=CoverageGapReason.NOT_READ_AGAIN, is_failure=True
        )
    ]


def test_many_keys_without_leases_are_counted_as_data() -> None:
    keys = [a_key(b"/l/%d" % n, value=b"x", lease_id=NO_LEASE) for n in range(11)]

    assert coverage_gaps(scan_data_of(keys)) == [
        CoverageGap(what=Part.KEYS_WITHOUT_LEASE, count=11, why=CoverageGapReason.LOOKS_LIKE_DATA)
    ]


def test_lock_acquired_during_the_scan_is_reported_once() -> None:
    joined = KeyPut(seen_at=20.0, key=HOLDER)
    left = KeyDeleted(seen_at=25.0, key=HOLDER.key, revision=300)
    again = KeyPut(seen_at=30.0, key=replace(HOLDER, create_revision=400, mod_revision=400))
    for data in (
        scan_data_of([], [HOLDER], joined),
        scan_data_of([], [again.key], joined, left, again),
    ):
        assert [report.lock.name for report in view_of(data).analyze_locks()] == [b"/l/q"]


def test_patroni_leader_is_not_released_when_only_its_members_vanish() -> None:
    """The member keys identify the leader key. Without them it is just a leased key."""
    leader = a_key(b"/l/pg/leader", value=b"node-a", lease_id=LEASE)
    member = b'{"conn_url": "postgres://b", "api_url": "http://b"}'
    member_key = a_key(b"/l/pg/members/node-b", value=member, lease_id=77, create_revision=11)
    reports = list(view_of(scan_data_of([leader, member_key], [leader])).analyze_locks())

    assert [(report.lock.name, report.is_released) for report in reports] == [
        (leader.key, False),
        (member_key.key, True),
    ]


def test_report_has_wait_times_and_only_a_configured_max_hold() -> None:
    policy = Policy(overrides=Limits(max_hold_s=7.0))
    (limited,) = view_of(scan_data_of([HOLDER, WAITER], policy=policy)).analyze_locks()
    (unlimited,) = view_of(scan_data_of([HOLDER])).analyze_locks()

    assert (limited.waited_s, limited.max_hold_s) == ((45.0,), 7.0)
    assert (unlimited.waited_s, unlimited.max_hold_s) == ((), None)


def test_handovers_are_counted_for_a_custom_recipe() -> None:
    recipe = parse_user_recipe(
        {"name": "jobs", "kind": "lock", "match": "/l/{lock}/{attempt}"},
        load_built_in_recipes().names,
    )
    first = a_key(b"/l/job/a", lease_id=LEASE, create_revision=10)
    second = a_key(b"/l/job/b", lease_id=LeaseId(5), create_revision=20)
    deleted = KeyDeleted(seen_at=20.0, key=first.key, revision=400)
    policy = Policy(recipes=load_built_in_recipes().with_user_recipes((recipe,)))
    (report,) = view_of(
        scan_data_of([first, second], [second], deleted, policy=policy)
    ).analyze_locks()

    assert report.lock.name == b"/l/job"
    assert (report.activity.hand_overs, report.activity.releases) == (1, 1)

    joined = KeyPut(seen_at=5.0, key=first)
    (passing,) = view_of(scan_data_of([], [], joined, deleted, policy=policy)).analyze_locks()
    assert (passing.lock.name, passing.lock.recipe.value) == (b"/l/job", "jobs")
    assert passing.activity.releases == 1


def test_attempt_behind_an_older_nested_key_is_not_a_released_lock() -> None:
    joined = KeyPut(seen_at=5.0, key=HOLDER)
    left = KeyDeleted(seen_at=8.0, key=HOLDER.key, revision=300)
    names = []
    for older in (b"/l/q/config", b"/l/qq/config", b"/l/p"):
        key = a_key(older, lease_id=LeaseId(5), create_revision=1)
        names.append(
            [
                report.lock.name
                for report in view_of(scan_data_of([key], None, joined, left)).analyze_locks()
            ]
        )

    assert names == [[b"/l/q/config"], [b"/l/qq/config", b"/l/q"], [b"/l/p", b"/l/q"]]


def test_skipped_plain_keys_are_added_to_the_data_count() -> None:
    data = scan_data_of([a_key(b"/l/%d" % n, value=b"x", lease_id=NO_LEASE) for n in range(11)])
    prefix = data.prefixes[0]
    assert prefix.last is not None
    data = replace(
        data, prefixes=(replace(prefix, last=replace(prefix.last, plain_counts={b"/": 100})),)
    )

    assert [gap.count for gap in coverage_gaps(data)] == [111]


def test_lock_acquired_and_released_during_the_scan_is_healthy() -> None:
    events = KeyPut(seen_at=5.0, key=HOLDER), KeyDeleted(seen_at=8.0, key=HOLDER.key, revision=300)
    (report,) = view_of(scan_data_of([], [], *events)).analyze_locks()

    assert (report.verdict.kind, report.is_released) == (VerdictKind.HEALTHY, True)
