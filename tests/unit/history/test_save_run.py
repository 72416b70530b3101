"""What a run stores for later runs: holds, samples, revision times and findings."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.inference.sample_spans import MAX_SPANS
from lockdoctor.core.locks.leases import (
    FOREVER_TTL_S,
    LeadershipProbe,
    LeaseId,
    LeaseNotFound,
    Sample,
)
from lockdoctor.core.locks.locks import Hold, LockId, Recipe
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, KeySightings, PriorFinding, RevisionTime
from lockdoctor.core.model.run_record import FindingSeen
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.reader import open_reader
from lockdoctor.history.save_run import SWEEP_AFTER_RUNS
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import (
    HOLD,
    ORDERS,
    PREFIX,
    a_clock,
    a_hold_seen,
    a_revision_time,
    a_run,
    by_lease,
    load_prior_runs_at,
    query_prior_runs,
    stored,
)
from tests.support.factories.past_holds import a_past_hold
from tests.support.factories.reports import HOLDER, NOON, a_lease_sample

LEAK = FindingSeen(VerdictKind.LEAKED_LOCK, ORDERS)
SESSION_LEAK = FindingSeen(VerdictKind.LEAKED_SESSION, None, leases=(LeaseId(0x51),))
MINUTES = 60.0


@pytest.fixture
def path(history_place: HistoryLocation) -> HistoryLocation:
    return history_place


def gone(at: float, lease_id: int = HOLDER) -> LeaseNotFound:
    return LeaseNotFound(lease_id=LeaseId(lease_id), asked_at=at, answered_at=at, raft_term=2)


def test_empty_history_has_no_prior_runs(path: HistoryLocation) -> None:
    assert load_prior_runs_at(path, NOON) == replace(NO_PRIOR_RUNS, is_history_empty=True)


def test_other_cluster_has_no_prior_runs(path: HistoryLocation) -> None:
    stored(path, a_run(holds=[a_hold_seen()], samples=by_lease(a_lease_sample())))

    assert load_prior_runs_at(path, NOON + 300, cluster_id=1) == NO_PRIOR_RUNS


def test_hold_has_first_and_last_seen_times(path: HistoryLocation) -> None:
    """First seen is the first response's time; last seen is the last request's time."""
    for at in (NOON, NOON + 300, NOON + 600):
        stored(path, a_run(at, holds=[a_hold_seen(at)]))

    prior = load_prior_runs_at(path, NOON + 900)

    assert prior.holds == {
        HOLD: KeySightings(
            first_answered_at=NOON + 0.01,
            last_asked_at=NOON + 600,
            held_first_answered_at=NOON + 0.01,
        )
    }


def test_waiter_is_held_only_from_first_run_as_holder(path: HistoryLocation) -> None:
    stored(path, a_run(holds=[a_hold_seen(is_holder=False)]))
    assert load_prior_runs_at(path, NOON + 100).holds[HOLD].held_first_answered_at is None

    stored(path, a_run(NOON + 300, holds=[a_hold_seen(NOON + 300)]))

    seen = load_prior_runs_at(path, NOON + 600).holds[HOLD]
    assert (seen.first_answered_at, seen.held_first_answered_at) == (NOON + 0.01, NOON + 300.01)


def test_recreated_key_is_a_new_hold(path: HistoryLocation) -> None:
    """A session that unlocks and locks again reuses its key."""
    stored(path, a_run(holds=[a_hold_seen()]))

    assert load_prior_runs_at(path, NOON + 300, holds=[Hold(HOLD.key, 90)]).holds == {}


def test_binary_keys_and_lock_names_round_trip(path: HistoryLocation) -> None:
    key = bytes(range(256))
    lock = LockId(b"\xff\x00'; DROP TABLE run; --", Recipe.GO_MUTEX)
    hold = Hold(key, 10)
    run = a_run(
        holds=[a_hold_seen(hold=hold, lock=lock)],
        findings=[FindingSeen(VerdictKind.LEAKED_LOCK, lock)],
        prefixes=(b"\xff", b""),
    )
    stored(path, run)

    prior = load_prior_runs_at(path, NOON + 300, holds=[hold], prefixes=(b"", b"\xff"))

    assert list(prior.holds) == [hold]
    assert [finding.lock for finding in prior.findings] == [lock]


def test_full_64_bit_ids_round_trip(path: HistoryLocation) -> None:
    """Cluster and member IDs are unsigned; lease IDs are signed."""
    top = 2**64 - 1
    run = a_run(
        cluster_id=top,
        probes=(LeadershipProbe(NOON, 2, top),),
        samples=by_lease(a_lease_sample(lease_id=-(2**63)), a_lease_sample(lease_id=2**63 - 1)),
    )
    stored(path, run)

    prior = load_prior_runs_at(path, NOON + 300, cluster_id=top, lease_ids=(-(2**63), 2**63 - 1))

    assert prior.probes == (LeadershipProbe(NOON, 2, top),)
    assert set(prior.samples) == {-(2**63), 2**63 - 1}


def test_only_requested_holds_and_leases_are_loaded(path: HistoryLocation) -> None:
    other = Hold(b"/my-lock/other/1", 50)
    run = a_run(
        holds=[a_hold_seen(), a_hold_seen(hold=other)],
        samples=by_lease(a_lease_sample(), a_lease_sample(lease_id=1)),
    )
    stored(path, run)

    prior = load_prior_runs_at(path, NOON + 300)

    assert (list(prior.holds), list(prior.samples)) == ([HOLD], [HOLDER])


def test_steady_samples_compact_to_first_two_and_last_two(path: HistoryLocation) -> None:
    samples = [a_lease_sample(at=NOON + 300 * n, remaining_ttl_s=45) for n in range(50)]
    for sample in samples:
        stored(path, a_run(sample.asked_at, samples=by_lease(sample)))

    kept = load_prior_runs_at(path, samples[-1].asked_at + 300).samples[HOLDER]

    assert kept == (*samples[:2], *samples[-2:])


def test_sample_before_late_renewal_survives_compaction(path: HistoryLocation) -> None:
    """Otherwise a client that renews a 60s lease every 40s would often seem to be expiring."""
    late = a_lease_sample(at=NOON + 1530, remaining_ttl_s=25)
    in_time = [a_lease_sample(at=NOON + 300 * n, remaining_ttl_s=45) for n in range(50)]
    for observation in sorted((late, *in_time), key=lambda sample: sample.asked_at):
        stored(path, a_run(observation.asked_at, samples=by_lease(observation)))

    kept = load_prior_runs_at(path, NOON + 50 * 300).samples[HOLDER]

    assert late in kept
    assert len(kept) == 6


def test_samples_around_raft_term_change_are_kept(path: HistoryLocation) -> None:
    samples = [
        a_lease_sample(at=NOON + 20 * number, raft_term=2 if number < 3 else 3)
        for number in range(6)
    ]
    stored(path, a_run(ended_at=NOON + 101, samples=by_lease(*samples), raft_term=3))

    kept = load_prior_runs_at(path, NOON + 300, raft_term=3).samples[HOLDER]

    assert kept == tuple(samples)


def test_sample_suggesting_leader_change_survives_compaction(path: HistoryLocation) -> None:
    marked = a_lease_sample(at=NOON + 300, remaining_ttl_s=60)
    around = [a_lease_sample(at=NOON + at, remaining_ttl_s=45) for at in (0, 600)]
    for sample in (around[0], marked, around[1]):
        stored(path, a_run(sample.asked_at, samples=by_lease(sample)))

    assert load_prior_runs_at(path, NOON + 900).samples[HOLDER] == (around[0], marked, around[1])


def test_infinite_ttl_from_non_leader_is_not_stored(path: HistoryLocation) -> None:
    forever = a_lease_sample(at=NOON, remaining_ttl_s=FOREVER_TTL_S)
    stored(path, a_run(samples=by_lease(forever)))

    assert load_prior_runs_at(path, NOON + 300).samples == {}


@pytest.mark.parametrize("ending", [gone(NOON + 10), a_lease_sample(at=NOON, granted_ttl_s=30)])
def test_samples_of_earlier_lease_with_same_id_are_dropped(
    path: HistoryLocation, ending: Sample
) -> None:
    stored(path, a_run(ended_at=NOON + 11, samples=by_lease(a_lease_sample(), ending)))
    later = a_lease_sample(at=NOON + 300)
    stored(path, a_run(NOON + 300, samples=by_lease(later)))

    assert load_prior_runs_at(path, NOON + 600).samples == {HOLDER: (later,)}


def test_ended_lease_has_no_samples_unless_its_key_outlived_it(path: HistoryLocation) -> None:
    stored(path, a_run(ended_at=NOON + 11, samples=by_lease(a_lease_sample(), gone(NOON + 10))))
    new_hold = Hold(HOLD.key, 200)

    assert load_prior_runs_at(path, NOON + 300, holds=[new_hold], revision=200).samples == {}
    assert load_prior_runs_at(path, NOON + 300, revision=200).samples == {
        HOLDER: (gone(NOON + 10),)
    }


def test_keyless_since_is_start_of_latest_keyless_streak(path: HistoryLocation) -> None:
    """A sample that did not request keys was of a lock's lease, so it ends the streak."""
    observations: list[tuple[float, tuple[bytes, ...] | None]] = [
        (NOON, ()),
        (NOON + 300, (b"/my-lock/a",)),
        (NOON + 600, ()),
        (NOON + 900, None),
        (NOON + 1200, ()),
        (NOON + 1500, ()),
    ]
    for at, keys in observations:
        sample = a_lease_sample(at=at, attached_keys=keys)
        stored(path, a_run(at, samples=by_lease(sample)))

    assert load_prior_runs_at(path, NOON + 1800).keyless_since == {HOLDER: NOON + 1200}


@pytest.mark.parametrize("end", [gone(NOON + 300), a_lease_sample(at=NOON, attached_keys=(b"k",))])
def test_lease_with_keys_or_gone_is_not_keyless(path: HistoryLocation, end: Sample) -> None:
    stored(path, a_run(samples=by_lease(a_lease_sample(attached_keys=()), end)))

    assert load_prior_runs_at(path, NOON + 600).keyless_since == {}


def test_revision_times_bracketing_hold_creation_are_loaded(path: HistoryLocation) -> None:
    for number, revision in enumerate((100, 200, 300, 400)):
        at = NOON + 300 * number
        stored(path, a_run(at, revision_times=(a_revision_time(at, revision),)))

    def marks(*create_revisions: int) -> list[int]:
        holds = [Hold(b"k", revision) for revision in create_revisions]
        prior = load_prior_runs_at(
            path, NOON + 1200, revision=400, holds=holds, prefixes=(b"/other/",)
        )
        return [mark.revision for mark in prior.revision_times]

    assert marks(250) == [200, 300]
    assert marks(300) == [200, 300]
    assert marks(301, 50) == [100, 300, 400]
    assert marks(401) == [400]
    assert marks() == []


def test_idle_cluster_keeps_first_and_last_revision_time(path: HistoryLocation) -> None:
    for at in (NOON, NOON + 300, NOON + 600):
        stored(path, a_run(at, revision_times=(a_revision_time(at, 100),)))

    marks = load_prior_runs_at(path, NOON + 900, holds=[Hold(b"k", 101)]).revision_times

    assert marks == (
        RevisionTime(asked_at=NOON, answered_at=NOON + 0.01, revision=100),
        RevisionTime(asked_at=NOON + 600, answered_at=NOON + 600.01, revision=100),
    )


def test_runs_are_counted_per_prefix_set(path: HistoryLocation) -> None:
    for at in (NOON, NOON + 300):
        stored(path, a_run(at, prefixes=(b"/b/", b"/a/")))
    stored(path, a_run(NOON + 600))

    prior = load_prior_runs_at(path, NOON + 900, prefixes=(b"/a/", b"/b/", b"/a/"))

    assert prior.runs == 2


def test_finding_counts_consecutive_runs(path: HistoryLocation) -> None:
    for number, findings in enumerate(
        [[LEAK], [LEAK, SESSION_LEAK, LEAK], [SESSION_LEAK], [LEAK, SESSION_LEAK]]
    ):
        at = NOON + 300 * number
        stored(path, a_run(at, findings=findings))

    prior_findings = load_prior_runs_at(path, NOON + 1200).findings

    assert set(prior_findings) == {
        PriorFinding(kind=LEAK.kind, lock=ORDERS, since_at=NOON + 900, runs=1),
        PriorFinding(
            kind=SESSION_LEAK.kind,
            lock=None,
            leases=SESSION_LEAK.leases,
            since_at=NOON + 300,
            runs=3,
        ),
    }


def test_run_on_other_prefixes_does_not_break_finding_streak(path: HistoryLocation) -> None:
    stored(path, a_run(findings=[LEAK]))
    stored(path, a_run(NOON + 60, prefixes=(b"/other/",)))
    stored(path, a_run(NOON + 300, findings=[LEAK]))

    assert [finding.runs for finding in load_prior_runs_at(path, NOON + 600).findings] == [2]
    assert load_prior_runs_at(path, NOON + 600, prefixes=(b"/other/",)).findings == ()


def test_finding_of_unknown_kind_is_ignored(path: HistoryLocation) -> None:
    """Another version of lockdoctor may have written it."""
    stored(path, a_run(findings=[LEAK, SESSION_LEAK]))
    with open_history(path, a_clock()) as history:
        change = "UPDATE finding SET kind = 'haunted' WHERE recipe IS NULL"
        history._run_with_retry(lambda connection: connection.execute(change))

    assert [finding.kind for finding in load_prior_runs_at(path, NOON + 300).findings] == [
        LEAK.kind
    ]


def test_run_with_other_limits_does_not_break_finding_streak(path: HistoryLocation) -> None:
    stored(path, a_run(findings=[LEAK]))
    stored(path, a_run(NOON + 60, judged_by="scan", findings=[]))
    stored(path, a_run(NOON + 120, judged_by="patient", findings=[LEAK]))
    stored(path, a_run(NOON + 300, findings=[LEAK]))

    assert [finding.runs for finding in load_prior_runs_at(path, NOON + 600).findings] == [2]
    assert load_prior_runs_at(path, NOON + 600, judged_by="scan").findings == ()
    assert [f.runs for f in load_prior_runs_at(path, NOON + 600, judged_by="patient").findings] == [
        1
    ]
    assert load_prior_runs_at(path, NOON + 600, judged_by="never").findings == ()


def test_different_hold_or_leases_start_a_new_finding(path: HistoryLocation) -> None:
    again = Hold(HOLD.key, HOLD.create_revision + 1)
    for number, (hold, leases) in enumerate([(HOLD, (1, 2)), (HOLD, (2, 3)), (again, (4,))]):
        findings = [
            LEAK._replace(hold=hold),
            SESSION_LEAK._replace(leases=tuple(map(LeaseId, leases))),
        ]
        stored(path, a_run(NOON + 300 * number, findings=findings))
        prior = load_prior_runs_at(path, NOON + 300 * number + 60).findings

        runs = 2 if number == 1 else 1
        assert [(finding.hold, finding.leases, finding.runs) for finding in prior] == [
            (hold, (), runs),
            (None, leases, runs),
        ]


def test_session_leaks_with_disjoint_leases_are_counted_separately(path: HistoryLocation) -> None:
    for number in range(2):
        findings = [
            SESSION_LEAK._replace(leases=(LeaseId(1),)),
            SESSION_LEAK._replace(leases=(LeaseId(2),)),
        ]
        stored(path, a_run(NOON + 300 * number, findings=findings))

    prior = load_prior_runs_at(path, NOON + 600).findings

    assert [(finding.leases, finding.runs) for finding in prior] == [((1,), 2), ((2,), 2)]


def test_last_leadership_probe_of_each_term_is_loaded(path: HistoryLocation) -> None:
    """It confirms the samples of a term that has since ended."""
    probes = [(NOON, 2, 7), (NOON + 1, 2, None), (NOON + 5, 2, 7), (NOON + 9, 3, 8)]
    run = a_run(raft_term=3, probes=tuple(LeadershipProbe(*probe) for probe in probes))
    stored(path, run)

    assert set(load_prior_runs_at(path, NOON + 300, raft_term=3).probes) == {
        LeadershipProbe(NOON + 1, 2),
        LeadershipProbe(NOON + 5, 2, 7),
        LeadershipProbe(NOON + 9, 3, 8),
    }


def test_overlapping_run_adds_only_later_samples(path: HistoryLocation) -> None:
    with open_history(path, a_clock(NOON)) as scan:
        stored(path, a_run(NOON + 30, samples=by_lease(a_lease_sample(at=NOON + 30))))
        observations = [a_lease_sample(at=NOON + at, raft_term=3) for at in (0, 20, 40, 60)]
        scan.record(a_run(ended_at=NOON + 61, raft_term=3, samples=by_lease(*observations)))

    moments = [
        r.asked_at for r in load_prior_runs_at(path, NOON + 300, raft_term=3).samples[HOLDER]
    ]

    assert moments == [NOON + 30, NOON + 40, NOON + 60]


def read_hold(path: HistoryLocation) -> tuple[float | None, float]:
    """Return when HOLD was first seen to hold its lock and last seen, in seconds after NOON."""
    with open_reader(path, a_clock(NOON + 60 * MINUTES)) as reader:
        (hold,) = reader.find_records(HOLD.key).holds
    held_at = hold.held_first_answered_at
    return held_at and round(held_at - NOON), round(hold.last_asked_at - NOON)


@pytest.mark.parametrize("check_boot", ["this host", "another host"])
@pytest.mark.parametrize(
    ("was_holder", "has_ended", "expected"),
    [
        (True, True, (60, 240)),
        (True, False, (60, 240)),
        (False, True, (60, 240)),
        (False, False, (None, 0)),
    ],
    ids=["holder ends", "etcd stops", "waiter acquires and ends", "only seen waiting"],
)
def test_run_that_is_stored_late_keeps_a_later_sighting(
    path: HistoryLocation,
    check_boot: str,
    expected: tuple[float | None, float],
    *,
    was_holder: bool,
    has_ended: bool,
) -> None:
    """`serve` stores its run after five minutes, with the keys that it read at the start."""
    ended = [a_past_hold(hold=HOLD, ended_at=NOON + 250)] if has_ended else []
    seen = a_hold_seen(NOON, is_holder=was_holder)
    with open_history(path, a_clock(NOON, boot_id="this host")) as serve:
        for at in (NOON + 60, NOON + 240):
            stored(path, a_run(at), a_clock(at, boot_id=check_boot))
        serve.record(a_run(NOON, ended_at=NOON + 300, holds=[seen], ended=ended))

    assert read_hold(path) == expected


def test_sighting_by_a_clock_that_was_ahead_is_replaced(path: HistoryLocation) -> None:
    stored(path, a_run(NOON))
    stored(path, a_run(NOON + 30 * MINUTES), a_clock(NOON + 30 * MINUTES, boot_id="ahead"))
    stored(path, a_run(NOON + 120))

    assert read_hold(path) == (0, 120)


def test_queries_do_not_affect_later_queries(path: HistoryLocation) -> None:
    stored(path, a_run(holds=[a_hold_seen()], samples=by_lease(a_lease_sample())))

    with open_history(path, a_clock(NOON + 300)) as history:
        assert list(query_prior_runs(history).holds) == [HOLD]
        prior = query_prior_runs(history, holds=(), lease_ids=())

    assert (prior.runs, prior.holds, prior.samples, prior.revision_times) == (1, {}, {}, ())


def test_unseen_holds_and_leases_are_swept(path: HistoryLocation) -> None:
    passing = a_lease_sample(lease_id=0x51)
    first = a_run(holds=[a_hold_seen()], samples=by_lease(passing))
    stored(path, first)
    with open_history(path, a_clock()) as history:
        for number in range(1, SWEEP_AFTER_RUNS):
            history.record(a_run(NOON + number))
        assert query_prior_runs(history, lease_ids=(0x51,)).samples == {0x51: (passing,)}
        history.record(a_run(NOON + SWEEP_AFTER_RUNS))
        prior = query_prior_runs(history, lease_ids=(0x51,))

    assert (prior.holds, prior.samples) == ({}, {})


def test_frequent_leader_changes_keep_bounded_samples(path: HistoryLocation) -> None:
    with open_history(path, a_clock(NOON + 9600)) as history:
        for term in range(2, 32):
            sample = a_lease_sample(at=NOON + 300 * term, raft_term=term)
            run = a_run(NOON + 300 * term, raft_term=term, samples=by_lease(sample))
            history.record(run)
        samples = query_prior_runs(history, raft_term=31).samples[HOLDER]

    assert [sample.raft_term for sample in samples] == list(range(32 - MAX_SPANS, 32))


def test_prefix_with_comma_and_quote_round_trips(path: HistoryLocation) -> None:
    stored(path, a_run(prefixes=(b'/a,"/', PREFIX)))

    assert load_prior_runs_at(path, NOON + 300, prefixes=(PREFIX, b'/a,"/')).runs == 1
    assert load_prior_runs_at(path, NOON + 300, prefixes=(PREFIX,)).runs == 0


def test_failed_store_is_rolled_back(path: HistoryLocation) -> None:
    stored(path, a_run())
    bad = [FindingSeen(VerdictKind.LEAKED_LOCK, LockId("no bytes", None))]  # type: ignore[arg-type]

    with open_history(path, a_clock(NOON + 300)) as history:
        with pytest.raises(AttributeError):
            history.record(a_run(NOON + 300, holds=[a_hold_seen(NOON + 300)], findings=bad))
        prior = query_prior_runs(history)

    assert (prior.runs, prior.holds[HOLD].last_asked_at) == (1, NOON)


@pytest.mark.parametrize(("runs", "is_kept"), [(1, False), (2, True)])
def test_missing_lease_of_a_known_key_is_loaded_but_swept_if_only_one_run_sampled_it(
    path: HistoryLocation, runs: int, *, is_kept: bool
) -> None:
    samples = tuple(gone(NOON + number) for number in range(runs))
    for sample in samples:
        stored(path, a_run(sample.asked_at, samples=by_lease(sample)))
    assert load_prior_runs_at(path, NOON + 9).samples == {HOLDER: samples}

    with open_history(path, a_clock()) as history:
        for number in range(SWEEP_AFTER_RUNS):
            history.record(a_run(NOON + 10 + number))

    assert bool(load_prior_runs_at(path, NOON + 600).samples) is is_kept
