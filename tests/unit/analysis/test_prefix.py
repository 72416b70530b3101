"""The locks of one prefix, and what of it was not judged."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.prefix import PrefixView
from lockdoctor.analysis.scan_data import ScanData
from lockdoctor.evidence.coverage import CoverageGap, CoverageGapReason, Part
from lockdoctor.inference.queue_activity import GapReason, KeyDeleted, KeyPut, WatchGap
from lockdoctor.locks.leases import NO_LEASE, LeaseId
from lockdoctor.locks.locks import Kind
from lockdoctor.locks.policy import Limits, Policy, Rule
from lockdoctor.locks.recipes.declaration import own_recipe
from lockdoctor.locks.recipes.registry import built_in
from lockdoctor.model.verdict import VerdictKind
from tests.support.factories.reports import a_key
from tests.support.factories.scans import HOLDER, scan_data_of
from tests.support.simulated_lease import LEASE

WAITER = a_key(lock=b"/l/q", lease_id=77, create_revision=30)


def view_of(data: ScanData) -> PrefixView:
    return PrefixView(data, data.prefixes[0])


def coverage_gaps(data: ScanData) -> list[CoverageGap]:
    return list(view_of(data).coverage_gaps())


def test_a_prefix_that_was_read_completely_has_nothing_unseen() -> None:
    """Two readings of its keys, and a watch without a gap."""
    assert coverage_gaps(scan_data_of([HOLDER, WAITER])) == []


def test_ignored_keys_are_unseen_by_the_policy() -> None:
    """They are counted as keys, and it is no failure."""
    policy = Policy(rules=(Rule(b"/l/", Limits(kind=Kind.IGNORE)),))

    assert coverage_gaps(scan_data_of([HOLDER], policy=policy)) == [
        CoverageGap(what=Part.KEYS, count=1, why=CoverageGapReason.IGNORED)
    ]


@pytest.mark.parametrize(
    ("gap", "why"),
    [
        (GapReason.COMPACTED, CoverageGapReason.COMPACTED),
        (GapReason.FELL_BEHIND, CoverageGapReason.WATCH_FELL_BEHIND),
        ("etcd said no.", "etcd said no."),
    ],
)
def test_a_gap_of_the_watch_is_unseen_by_its_reason(
    gap: GapReason | str, why: CoverageGapReason | str
) -> None:
    """How many changes it missed is unknown; an error keeps its text."""
    assert coverage_gaps(scan_data_of([HOLDER], None, WatchGap(seen_at=1.0, why=gap))) == [
        CoverageGap(what=Part.QUEUE_CHANGES, count=None, why=why)
    ]


def test_keys_that_were_not_read_again_are_a_failure() -> None:
    """A check must not call such a prefix healthy."""
    data = scan_data_of([HOLDER])
    data = replace(data, prefixes=(replace(data.prefixes[0], last=None),))

    assert coverage_gaps(data) == [
        CoverageGap(
            what=Part.KEYS_AT_END, count=None, why=CoverageGapReason.NOT_READ_AGAIN, is_failure=True
        )
    ]


def test_many_keys_without_leases_look_like_data() -> None:
    """They are counted, and it is no failure."""
    data = [a_key(b"/l/%d" % n, value=b"x", lease_id=NO_LEASE) for n in range(11)]

    assert coverage_gaps(scan_data_of(data)) == [
        CoverageGap(what=Part.KEYS_WITHOUT_LEASE, count=11, why=CoverageGapReason.LOOKS_LIKE_DATA)
    ]


def test_a_lock_that_came_and_stays_is_reported_once() -> None:
    """The watch saw it come, and the last reading of the keys has it."""
    came = KeyPut(seen_at=20.0, key=HOLDER)
    left = KeyDeleted(seen_at=25.0, key=HOLDER.key, revision=300)
    again = KeyPut(seen_at=30.0, key=replace(HOLDER, create_revision=400, mod_revision=400))
    for data in (
        scan_data_of([], [HOLDER], came),
        scan_data_of([], [again.key], came, left, again),
    ):
        assert [report.lock.name for report in view_of(data).reports()] == [b"/l/q"]


def test_a_lock_that_only_its_neighbors_proved_is_not_released_while_its_key_stands() -> None:
    """Patroni's leader is known by its members; without them it is a key with a lease."""
    leader = a_key(b"/l/pg/leader", value=b"node-a", lease_id=LEASE)
    member = b'{"conn_url": "postgres://b", "api_url": "http://b"}'
    beside = a_key(b"/l/pg/members/node-b", value=member, lease_id=77, create_revision=11)
    reports = list(view_of(scan_data_of([leader, beside], [leader])).reports())

    assert [(each.lock.name, each.is_released) for each in reports] == [
        (leader.key, False),
        (beside.key, True),
    ]


def test_a_report_has_the_waits_and_the_stated_limit() -> None:
    """For whoever reads the report as data: no limit is given where none was stated."""
    policy = Policy(overrides=Limits(max_hold_s=7.0))
    (limited,) = view_of(scan_data_of([HOLDER, WAITER], policy=policy)).reports()
    (free,) = view_of(scan_data_of([HOLDER])).reports()

    assert (limited.waited_s, limited.max_hold_s) == ((45.0,), 7.0)
    assert (free.waited_s, free.max_hold_s) == ((), None)


def test_the_queue_of_ones_own_recipe_is_replayed() -> None:
    """A hand-over in it is seen as one."""
    recipe = own_recipe(
        {"name": "jobs", "kind": "lock", "match": "/l/{lock}/{attempt}"}, built_in().names
    )
    first = a_key(b"/l/job/a", lease_id=LEASE, create_revision=10)
    second = a_key(b"/l/job/b", lease_id=LeaseId(5), create_revision=20)
    gone = KeyDeleted(seen_at=20.0, key=first.key, revision=400)
    policy = Policy(recipes=built_in().with_own((recipe,)))
    (report,) = view_of(scan_data_of([first, second], [second], gone, policy=policy)).reports()

    assert report.lock.name == b"/l/job"
    assert (report.activity.hand_overs, report.activity.releases) == (1, 1)

    came = KeyPut(seen_at=5.0, key=first)
    (passing,) = view_of(scan_data_of([], [], came, gone, policy=policy)).reports()
    assert (passing.lock.name, passing.lock.recipe.value) == (b"/l/job", "jobs")
    assert passing.activity.releases == 1


def test_a_queue_behind_a_key_below_its_name_was_never_held() -> None:
    """An attempt behind an older key came and left: it gave up, and no lock was released."""
    came = KeyPut(seen_at=5.0, key=HOLDER)
    left = KeyDeleted(seen_at=8.0, key=HOLDER.key, revision=300)
    found = []
    for older in (b"/l/q/config", b"/l/qq/config", b"/l/p"):
        key = a_key(older, lease_id=LeaseId(5), create_revision=1)
        found.append(
            [each.lock.name for each in view_of(scan_data_of([key], None, came, left)).reports()]
        )

    assert found == [[b"/l/q/config"], [b"/l/qq/config", b"/l/q"], [b"/l/p", b"/l/q"]]


def test_plain_keys_that_were_not_examined_are_counted_as_data() -> None:
    """Only beside others that look like data, and not among the data of a known product."""
    data = scan_data_of([a_key(b"/l/%d" % n, value=b"x", lease_id=NO_LEASE) for n in range(11)])
    prefix = data.prefixes[0]
    assert prefix.last is not None
    data = replace(data, prefixes=(replace(prefix, last=replace(prefix.last, plain={b"/": 100})),))

    assert [each.count for each in coverage_gaps(data)] == [111]


def test_a_lock_that_passed_is_reported() -> None:
    """It has no holder, so no lease of one matters."""
    passed = KeyPut(seen_at=5.0, key=HOLDER), KeyDeleted(seen_at=8.0, key=HOLDER.key, revision=300)
    (report,) = view_of(scan_data_of([], [], *passed)).reports()

    assert (report.verdict.kind, report.is_released) == (VerdictKind.HEALTHY, True)
