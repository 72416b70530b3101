"""Clusters that are set back: a restored snapshot never inherits the evidence of before."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from lockdoctor.evidence.cluster_changes import DisruptionKind
from lockdoctor.history.reader import open_reader
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.locks.leases import NO_LEASE
from lockdoctor.locks.locks import Hold, LockKey
from lockdoctor.model.prior_runs import NO_PRIOR_RUNS
from lockdoctor.safe_files import HistoryPlace
from tests.support.factories.history import (
    HOLD,
    a_clock,
    a_key,
    a_mark,
    a_run,
    a_sight,
    by_lease,
    recalled,
    stored,
)
from tests.support.factories.reports import HOLDER, NOON, an_observation


@pytest.fixture
def path(history_place: HistoryPlace) -> HistoryPlace:
    """A history in which one run saw a hold and its lease, at revision 100 and term 5."""
    path = history_place
    samples = by_lease(an_observation(raft_term=5))
    stored(path, a_run(raft_term=5, holds=[a_sight()], samples=samples))
    return path


@pytest.mark.parametrize(("revision", "raft_term"), [(100, 5), (101, 5), (100, 6)])
def test_a_cluster_that_goes_on_keeps_its_past(
    path: HistoryPlace, revision: int, raft_term: int
) -> None:
    """An idle one, one that was written to, one with a new leader."""
    past = recalled(path, NOON + 300, revision=revision, raft_term=raft_term)

    assert (past.runs, list(past.holds)) == (1, [HOLD])


@pytest.mark.parametrize(("revision", "raft_term"), [(99, 5), (99, 6), (10**9, 2)])
def test_a_restored_cluster_has_no_past(path: HistoryPlace, revision: int, raft_term: int) -> None:
    """Its revision is lower, or, if somebody raised that, its raft term is."""
    past = recalled(path, NOON + 300, revision=revision, raft_term=raft_term)
    assert [(each.kind, each.to_revision) for each in past.disruptions] == [
        (DisruptionKind.RESTORE, revision)
    ]
    assert replace(past, disruptions=()) == NO_PRIOR_RUNS


def test_the_past_of_before_never_comes_back(path: HistoryPlace) -> None:
    """Not even once the restored cluster has overtaken the revision of before."""
    stored(path, a_run(NOON + 300, marks=(a_mark(NOON + 300, 50),), holds=()))
    stored(path, a_run(NOON + 600, marks=(a_mark(NOON + 600, 200),), raft_term=9, holds=()))

    past = recalled(path, NOON + 900, revision=300, raft_term=9, holds=[Hold(b"k", 201)])

    assert (past.runs, past.samples) == (2, {})
    assert [mark.revision for mark in past.marks] == [200]


def test_a_cluster_may_be_restored_again_and_again(path: HistoryPlace) -> None:
    """Each time its past begins anew."""
    for number, revision in enumerate((50, 40, 30), start=1):
        at = NOON + 300 * number
        stored(path, a_run(at, marks=(a_mark(at, revision),)))

    with open_reader(path, a_clock(NOON + 1200)) as history:
        lineages = [run.lineage for run in history.runs()]

    assert lineages == [4, 3, 2, 1]
    assert recalled(path, NOON + 1200, revision=30).runs == 1


def test_a_run_that_another_one_overtook_is_no_restore(path: HistoryPlace) -> None:
    """A check that began and ended within a scan knows a later revision than the scan's first."""
    with open_history(path, a_clock(NOON + 10)) as scan:
        stored(path, a_run(NOON + 20, raft_term=6, marks=(a_mark(NOON + 20, 150),)))
        samples = by_lease(an_observation(at=NOON + 30, raft_term=5))
        scan.record(
            a_run(
                NOON + 10,
                ended_at=NOON + 31,
                raft_term=5,
                marks=(a_mark(NOON + 10, 120),),
                samples=samples,
            )
        )

    past = recalled(path, NOON + 300, revision=150, raft_term=6)

    assert past.runs == 3
    assert len(past.samples[HOLDER]) == 2


def test_a_run_of_another_machine_cannot_have_been_overtaken(path: HistoryPlace) -> None:
    """Its clock does not prove that the two were on their way together: rather no past."""
    past = recalled(path, a_clock(NOON, boot_id="b"), revision=99, raft_term=5)
    assert replace(past, disruptions=()) == NO_PRIOR_RUNS


def test_two_clusters_in_one_file_keep_apart(path: HistoryPlace) -> None:
    """The lower revision of the one sets the other one back by nothing."""
    other = a_run(NOON + 60, cluster_id=1, marks=(a_mark(NOON + 60, 3),), holds=[a_sight()])
    stored(path, other)

    assert list(recalled(path, NOON + 300, raft_term=5).holds) == [HOLD]
    assert recalled(path, NOON + 300, cluster_id=1, revision=3).runs == 1


def test_a_cluster_set_up_anew_has_no_past(path: HistoryPlace) -> None:
    """Under the same addresses it has the same ID; its keys tell that it is another one."""
    other = Hold(b"/my-lock/orders/1a2b3c", 12)

    past = recalled(path, NOON + 300, revision=150, raft_term=5, holds=[other])

    assert past == NO_PRIOR_RUNS


def test_the_same_write_on_another_lease_is_in_another_cluster(path: HistoryPlace) -> None:
    """Clients that do the same again write the same key at the same revision. Fault B12."""
    again = a_key(HOLD, lease_id=HOLDER + 1)

    assert recalled(path, NOON + 300, raft_term=5, keys=[again]) == NO_PRIOR_RUNS


@pytest.mark.parametrize("key", [a_key(HOLD), a_key(HOLD, HOLDER + 1, mod_revision=101)])
def test_a_key_on_its_lease_or_written_again_is_in_the_same(
    path: HistoryPlace, key: LockKey
) -> None:
    """Only another write gives a key another lease."""
    assert recalled(path, NOON + 300, raft_term=5, keys=[key]).runs == 1


def test_runs_over_other_prefixes_notice_the_same_write_too(path: HistoryPlace) -> None:
    """A scan of the whole cluster comes after a check of one prefix."""
    again = a_key(HOLD, lease_id=HOLDER + 1)

    assert recalled(path, NOON + 300, raft_term=5, keys=[again], prefixes=(b"",)) == NO_PRIOR_RUNS


def test_its_first_run_begins_a_past_of_its_own(path: HistoryPlace) -> None:
    """What stands in it is dated by its own runs only."""
    other = Hold(b"/my-lock/orders/1a2b3c", 12)
    at = NOON + 300
    anew = a_run(at, raft_term=5, marks=(a_mark(at, 150),), holds=[a_sight(at, other)])
    stored(path, anew)

    past = recalled(path, NOON + 600, revision=160, raft_term=5, holds=[other])

    assert past.runs == 1
    assert past.holds[other].first_answered_at == at + 0.01
    assert [mark.answered_at for mark in past.marks] == [at + 0.01]


def test_a_key_that_is_younger_than_the_last_run_tells_nothing(path: HistoryPlace) -> None:
    """All locks may have been released and taken again since."""
    younger = Hold(b"/my-lock/orders/1a2b3c", 101)

    assert recalled(path, NOON + 300, revision=150, raft_term=5, holds=[younger]).runs == 1


def test_one_key_that_is_known_suffices(path: HistoryPlace) -> None:
    """A key that the last run left out for a reason of its own makes no new cluster."""
    unknown = Hold(b"/my-lock/left-out", 12)

    assert recalled(path, NOON + 300, raft_term=5, holds=[HOLD, unknown]).runs == 1


@pytest.mark.parametrize("lease_id", [NO_LEASE, HOLDER + 1])
def test_a_key_that_each_new_cluster_has_is_a_witness_only_alone(
    path: HistoryPlace, lease_id: int
) -> None:
    """A set-up without a lease, a heartbeat with ever new ones: at the same revision again."""
    config, lock = Hold(b"/my-lock/config", 2), Hold(b"/my-lock/orders/1a2b3c", 12)
    at, keys = NOON + 60, [a_key(config, lease_id, mod_revision=90)]
    seen = a_sight(at, config, lease_id=lease_id and HOLDER)
    stored(path, a_run(at, raft_term=5, holds=[a_sight(), seen]))

    assert recalled(path, NOON + 300, raft_term=5, keys=keys).runs == 2
    assert recalled(path, NOON + 300, raft_term=5, keys=[*keys, a_key(lock)]) == NO_PRIOR_RUNS


def test_keys_below_other_prefixes_tell_nothing(path: HistoryPlace) -> None:
    """No run has looked there before; but the revision clock dates what stands there."""
    other = Hold(b"/other/1a2b3c", 12)

    past = recalled(path, NOON + 300, raft_term=5, holds=[other], prefixes=(b"/other/",))

    assert past.runs == 0
    assert [mark.revision for mark in past.marks] == [100]
