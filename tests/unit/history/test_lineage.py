"""A restored or recreated cluster never inherits earlier evidence."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.cluster_changes import DisruptionKind
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.locks.locks import Hold, LockKey
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.reader import open_reader
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import (
    HOLD,
    a_clock,
    a_hold_key,
    a_hold_seen,
    a_revision_time,
    a_run,
    by_lease,
    load_prior_runs_at,
    stored,
)
from tests.support.factories.reports import HOLDER, NOON, a_lease_sample


@pytest.fixture
def path(history_place: HistoryLocation) -> HistoryLocation:
    """A history in which one run saw a hold and its lease, at revision 100 and term 5."""
    path = history_place
    samples = by_lease(a_lease_sample(raft_term=5))
    stored(path, a_run(raft_term=5, holds=[a_hold_seen()], samples=samples))
    return path


@pytest.mark.parametrize(("revision", "raft_term"), [(100, 5), (101, 5), (100, 6)])
def test_same_or_higher_revision_and_term_keep_prior_runs(
    path: HistoryLocation, revision: int, raft_term: int
) -> None:
    prior = load_prior_runs_at(path, NOON + 300, revision=revision, raft_term=raft_term)

    assert (prior.runs, list(prior.holds)) == (1, [HOLD])


@pytest.mark.parametrize(("revision", "raft_term"), [(99, 5), (99, 6), (10**9, 2)])
def test_lower_revision_or_term_is_a_restore(
    path: HistoryLocation, revision: int, raft_term: int
) -> None:
    """A restore lowers the revision or, if the operator bumped that, the raft term."""
    prior = load_prior_runs_at(path, NOON + 300, revision=revision, raft_term=raft_term)
    assert [(disruption.kind, disruption.to_revision) for disruption in prior.disruptions] == [
        (DisruptionKind.RESTORE, revision)
    ]
    assert replace(prior, disruptions=()) == NO_PRIOR_RUNS


def test_runs_before_restore_stay_hidden_after_revision_catches_up(path: HistoryLocation) -> None:
    stored(path, a_run(NOON + 300, revision_times=(a_revision_time(NOON + 300, 50),), holds=()))
    stored(
        path,
        a_run(
            NOON + 600, revision_times=(a_revision_time(NOON + 600, 200),), raft_term=9, holds=()
        ),
    )

    prior = load_prior_runs_at(path, NOON + 900, revision=300, raft_term=9, holds=[Hold(b"k", 201)])

    assert (prior.runs, prior.samples) == (2, {})
    assert [mark.revision for mark in prior.revision_times] == [200]


def test_each_restore_starts_a_new_lineage(path: HistoryLocation) -> None:
    for number, revision in enumerate((50, 40, 30), start=1):
        at = NOON + 300 * number
        stored(path, a_run(at, revision_times=(a_revision_time(at, revision),)))

    with open_reader(path, a_clock(NOON + 1200)) as history:
        lineages = [run.lineage for run in history.runs()]

    assert lineages == [4, 3, 2, 1]
    assert load_prior_runs_at(path, NOON + 1200, revision=30).runs == 1


def test_overlapping_run_with_older_revision_is_not_a_restore(path: HistoryLocation) -> None:
    """A check that starts and ends during a scan stores a later revision than the scan's."""
    with open_history(path, a_clock(NOON + 10)) as scan:
        stored(
            path, a_run(NOON + 20, raft_term=6, revision_times=(a_revision_time(NOON + 20, 150),))
        )
        samples = by_lease(a_lease_sample(at=NOON + 30, raft_term=5))
        scan.record(
            a_run(
                NOON + 10,
                ended_at=NOON + 31,
                raft_term=5,
                revision_times=(a_revision_time(NOON + 10, 120),),
                samples=samples,
            )
        )

    prior = load_prior_runs_at(path, NOON + 300, revision=150, raft_term=6)

    assert prior.runs == 3
    assert len(prior.samples[HOLDER]) == 2


def test_lower_revision_from_another_boot_is_a_restore(path: HistoryLocation) -> None:
    """Clocks of different boots cannot prove that the runs overlapped."""
    prior = load_prior_runs_at(path, a_clock(NOON, boot_id="b"), revision=99, raft_term=5)
    assert replace(prior, disruptions=()) == NO_PRIOR_RUNS


def test_two_clusters_in_one_file_are_independent(path: HistoryLocation) -> None:
    other = a_run(
        NOON + 60,
        cluster_id=1,
        revision_times=(a_revision_time(NOON + 60, 3),),
        holds=[a_hold_seen()],
    )
    stored(path, other)

    assert list(load_prior_runs_at(path, NOON + 300, raft_term=5).holds) == [HOLD]
    assert load_prior_runs_at(path, NOON + 300, cluster_id=1, revision=3).runs == 1


def test_recreated_cluster_has_no_prior_runs(path: HistoryLocation) -> None:
    """A cluster recreated at the same addresses has the same ID; only its keys differ."""
    other = Hold(b"/my-lock/orders/1a2b3c", 12)

    prior = load_prior_runs_at(path, NOON + 300, revision=150, raft_term=5, holds=[other])

    assert prior == NO_PRIOR_RUNS


def test_same_key_and_revision_on_other_lease_means_new_cluster(path: HistoryLocation) -> None:
    """Deterministic clients write the same key at the same revision in a recreated cluster."""
    again = a_hold_key(HOLD, lease_id=HOLDER + 1)

    assert load_prior_runs_at(path, NOON + 300, raft_term=5, keys=[again]) == NO_PRIOR_RUNS


@pytest.mark.parametrize("key", [a_hold_key(HOLD), a_hold_key(HOLD, HOLDER + 1, mod_revision=101)])
def test_key_on_same_lease_or_rewritten_means_same_cluster(
    path: HistoryLocation, key: LockKey
) -> None:
    """Only a later write can move a key to another lease."""
    assert load_prior_runs_at(path, NOON + 300, raft_term=5, keys=[key]).runs == 1


def test_recreated_cluster_is_detected_across_prefixes(path: HistoryLocation) -> None:
    again = a_hold_key(HOLD, lease_id=HOLDER + 1)

    assert (
        load_prior_runs_at(path, NOON + 300, raft_term=5, keys=[again], prefixes=(b"",))
        == NO_PRIOR_RUNS
    )


def test_recreated_cluster_dates_holds_by_its_own_runs(path: HistoryLocation) -> None:
    other = Hold(b"/my-lock/orders/1a2b3c", 12)
    at = NOON + 300
    anew = a_run(
        at, raft_term=5, revision_times=(a_revision_time(at, 150),), holds=[a_hold_seen(at, other)]
    )
    stored(path, anew)

    prior = load_prior_runs_at(path, NOON + 600, revision=160, raft_term=5, holds=[other])

    assert prior.runs == 1
    assert prior.holds[other].first_answered_at == at + 0.01
    assert [mark.answered_at for mark in prior.revision_times] == [at + 0.01]


def test_key_newer_than_last_run_does_not_mean_new_cluster(path: HistoryLocation) -> None:
    """Every lock may have been released and acquired again since."""
    younger = Hold(b"/my-lock/orders/1a2b3c", 101)

    assert (
        load_prior_runs_at(path, NOON + 300, revision=150, raft_term=5, holds=[younger]).runs == 1
    )


def test_one_known_key_proves_same_cluster(path: HistoryLocation) -> None:
    unknown = Hold(b"/my-lock/left-out", 12)

    assert load_prior_runs_at(path, NOON + 300, raft_term=5, holds=[HOLD, unknown]).runs == 1


@pytest.mark.parametrize("lease_id", [NO_LEASE, HOLDER + 1])
def test_setup_key_proves_same_cluster_only_without_unknown_keys(
    path: HistoryLocation, lease_id: int
) -> None:
    """A config key or heartbeat may get the same revision in every recreated cluster."""
    config, lock = Hold(b"/my-lock/config", 2), Hold(b"/my-lock/orders/1a2b3c", 12)
    at, keys = NOON + 60, [a_hold_key(config, lease_id, mod_revision=90)]
    seen = a_hold_seen(at, config, lease_id=lease_id and HOLDER)
    stored(path, a_run(at, raft_term=5, holds=[a_hold_seen(), seen]))

    assert load_prior_runs_at(path, NOON + 300, raft_term=5, keys=keys).runs == 2
    assert (
        load_prior_runs_at(path, NOON + 300, raft_term=5, keys=[*keys, a_hold_key(lock)])
        == NO_PRIOR_RUNS
    )


def test_keys_under_unscanned_prefix_do_not_mean_new_cluster(path: HistoryLocation) -> None:
    """Revision times from other prefixes still date these keys."""
    other = Hold(b"/other/1a2b3c", 12)

    prior = load_prior_runs_at(path, NOON + 300, raft_term=5, holds=[other], prefixes=(b"/other/",))

    assert prior.runs == 0
    assert [mark.revision for mark in prior.revision_times] == [100]
