"""Session rules: telling a leak of keyless leases from a session pool."""

from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate, pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.keys import AbandonedSessions, Keyless, SessionsGrew, SessionsIdle
from lockdoctor.core.evidence.renewals import (
    LeaderChanged,
    LeaseEnded,
    Renewed,
    TermUnconfirmed,
    Unobservable,
)
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.lease_origin import LeaseOrigin
from lockdoctor.core.inference.sessions import MIN_RUNS
from lockdoctor.core.inference.ttl_resets import build_trace
from lockdoctor.core.locks.leases import LeaseId, LeaseNotFound
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, KeylessCount, LeaseListDiff, PriorRuns
from lockdoctor.core.model.verdict import (
    Advice,
    Confidence,
    Remedy,
    Severity,
    UndeterminedReason,
    Verdict,
    VerdictKind,
    WatchLonger,
)
from lockdoctor.core.rules.renewal_evidence import describe_missing_renewal
from lockdoctor.core.rules.session_context import ScanWindow, SessionContext
from lockdoctor.core.rules.session_rules import (
    analyze_sessions,
    report_session,
)
from tests.support.analysis.sessions import a_session_context, a_session_trace
from tests.support.effort import examples

NO_LIMITS = Thresholds()


def verdicts_for(
    contexts: list[SessionContext],
    thresholds: Thresholds = NO_LIMITS,
    past: PriorRuns = NO_PRIOR_RUNS,
    at_start: int | None = None,
) -> tuple[Verdict, ...]:
    """Analyze the sessions after a 40s run that began with `at_start` keyless leases."""
    window = ScanWindow(0.0, 40.0, None if at_start is None else KeylessCount(0.0, at_start))
    return tuple(analyze_sessions(contexts, thresholds, window, past))


def listed(*added: tuple[range, int]) -> PriorRuns:
    """Return runs five minutes apart, ending now, from (new leases, number ended) pairs."""
    return PriorRuns(
        listings=tuple(
            LeaseListDiff(
                at=300.0 * number,
                new=frozenset(map(LeaseId, new)),
                ended=ended,
                is_comparable=True,
            )
            for number, (new, ended) in enumerate(added, start=1 - len(added))
        )
    )


def growing(*counts: int) -> PriorRuns:
    """Return runs that each listed this many new leases, numbered consecutively from 1."""
    first, added = 1, []
    for count in counts:
        added.append((range(first, first + count), 0))
        first += count
    return listed(*added)


def test_stable_pool_under_pile_up_is_not_a_leak() -> None:
    assert verdicts_for([a_session_context(n) for n in range(49)]) == ()


def test_new_sessions_throughout_the_window_are_a_likely_leak() -> None:
    contexts = [
        a_session_context(9),
        *(a_session_context(n, listed_at=n * 10.0) for n in (1, 2, 3)),
    ]
    (verdict,) = verdicts_for(contexts, at_start=1)

    assert (verdict.kind, verdict.confidence) == (
        VerdictKind.LEAKED_SESSION,
        Confidence.LIKELY,
    )
    assert verdict.leases == (1, 2, 3)
    assert (
        SessionsGrew(before=1, after=4, watched_s=40.0, steps=3, new=3, ended=0, over_runs=False)
        in verdict.evidence
    )


def test_two_new_sessions_are_not_a_leak() -> None:
    """Fewer than three new sessions may be a worker starting up."""
    contexts = [a_session_context(n, listed_at=n * 10.0) for n in (1, 3)]

    assert verdicts_for(contexts) == ()


def test_session_not_renewed_since_its_unlock_is_not_growth() -> None:
    """Its client may be about to close it."""
    kept = [a_session_context(n, listed_at=n * 10.0) for n in (1, 2, 3)]
    closing = replace(a_session_context(4, listed_at=15.0), is_kept=False)
    (verdict,) = verdicts_for([*kept, closing])

    assert verdict.leases == (1, 2, 3)
    assert verdicts_for([*kept[:2], closing]) == ()
    over_runs = [a_session_context(n) for n in range(1, 8)]
    over_runs[-1] = replace(over_runs[-1], is_kept=False)
    (verdict,) = verdicts_for(over_runs, past=growing(1, 2, 2, 2))
    assert verdict.leases == (2, 3, 4, 5, 6)


def test_sessions_created_all_at_once_are_not_a_leak() -> None:
    """A service that starts up fills its pool this way."""
    contexts = [a_session_context(n, listed_at=1.0) for n in range(30)]

    assert verdicts_for(contexts) == ()


def test_new_sessions_of_waiters_that_gave_up_are_a_likely_leak() -> None:
    contexts = [a_session_context(n, listed_at=1.0, gave_up=True) for n in range(3)]
    (verdict,) = verdicts_for(contexts)

    assert verdict.confidence is Confidence.LIKELY
    assert AbandonedSessions(sessions=3) in verdict.evidence
    assert verdict.remedy is Advice.CLOSE_SESSIONS_UNLESS_SCALED_UP


@pytest.mark.parametrize(
    ("sessions", "confidence"), [(1, Confidence.POSSIBLE), (3, Confidence.LIKELY)]
)
def test_old_sessions_of_waiters_that_gave_up_are_a_leak(
    sessions: int, confidence: Confidence
) -> None:
    """A single one may belong to a pool. Expiring sessions do not count."""
    new = [a_session_context(n, listed_at=1.0) for n in range(3)]
    old = [a_session_context(n, gave_up=True) for n in range(10, 10 + sessions)]
    ending = [a_session_context(n, 20, 10, 0, listed_at=1.0, gave_up=True) for n in range(20, 25)]
    (verdict,) = verdicts_for([*new, *old, *ending])

    assert (verdict.kind, verdict.confidence) == (VerdictKind.LEAKED_SESSION, confidence)
    assert (verdict.severity, verdict.remedy) == (
        Severity.WARNING,
        Advice.CLOSE_SESSIONS_UNLESS_POOLED,
    )
    assert verdict.leases == tuple(range(10, 10 + sessions))
    assert verdict.evidence[:-1] == (AbandonedSessions(sessions),)


def test_session_not_renewed_since_giving_up_is_not_a_leak() -> None:
    """Its client may be about to close it."""
    contexts = [replace(a_session_context(n, gave_up=True), is_left_open=False) for n in range(5)]

    assert verdicts_for(contexts) == ()


def test_growth_in_two_parts_of_the_window_is_a_leak() -> None:
    contexts = [a_session_context(n, listed_at=at) for n, at in ((1, 1.0), (2, 1.0), (3, 39.0))]
    (verdict,) = verdicts_for(contexts)

    grew, _ = verdict.evidence
    assert isinstance(grew, SessionsGrew)
    assert grew.steps == 2


def test_growth_quotes_the_counts_and_the_new_and_ended_sessions() -> None:
    new = [a_session_context(n, listed_at=n * 8.0) for n in (1, 2, 3, 4)]
    (verdict,) = verdicts_for(
        [*new, a_session_context(9), a_session_context(10, 29, None)], at_start=2
    )

    assert verdict.evidence[:-1] == (
        SessionsGrew(before=2, after=5, watched_s=40.0, steps=3, new=4, ended=1, over_runs=False),
    )


def test_closed_sessions_offset_new_ones() -> None:
    new = [a_session_context(n, listed_at=n * 10.0) for n in (1, 2, 3)]
    closed = [a_session_context(n, 29, None) for n in range(10, 13)]

    assert verdicts_for([*new, *closed]) == ()


def test_session_that_expires_after_renewals_counts_as_closed() -> None:
    """python-etcd3 stops renewing a lease instead of revoking it."""
    new = [a_session_context(n, listed_at=n * 10.0) for n in (1, 2, 3)]
    gone = LeaseNotFound(lease_id=LeaseId(10), asked_at=50.0, answered_at=50.0, raft_term=2)
    samples = [*a_session_trace(10, 8, 27).samples, gone]
    expired = build_trace(LeaseId(10), samples, Leadership({}, (), {}, assumes_confirmed=True))

    assert (expired.renewals, expired.was_revoked) == (1, False)
    assert verdicts_for([*new, replace(a_session_context(10), trace=expired)]) == ()


def test_never_renewed_leases_that_expire_do_not_hide_a_leak() -> None:
    """python-etcd3 drops such leases. They are not closed sessions."""
    new = [a_session_context(n, listed_at=n * 10.0) for n in (1, 2, 3)]
    dropped = [a_session_context(n, 5, None) for n in range(10, 13)]

    assert verdicts_for([*new, *dropped]) != ()


def test_new_leases_without_renewals_are_not_growth() -> None:
    contexts = [a_session_context(n, 20, 10, listed_at=n * 10.0) for n in (1, 2, 3)]

    assert verdicts_for(contexts) == ()


def test_session_is_idle_expiring_or_undetermined_by_its_samples() -> None:

    def kind(*remaining: int | None) -> VerdictKind:
        return report_session(a_session_context(1, *remaining)).verdict.kind

    assert kind(29, 29) is VerdictKind.IDLE_SESSION
    assert kind(20, 10, 0) is VerdictKind.EXPIRING
    assert kind(29) is VerdictKind.UNDETERMINED
    assert kind(29, None) is VerdictKind.EXPIRING


def test_session_verdict_has_confidence_remedy_and_evidence() -> None:

    def summary(*remaining: int | None) -> tuple[Confidence, Remedy, tuple[Evidence, ...]]:
        verdict = report_session(a_session_context(1, *remaining)).verdict
        assert (verdict.severity, verdict.lock, verdict.key) == (Severity.OK, None, None)
        assert verdict.leases == (LeaseId(1),)
        first, *others = verdict.evidence
        assert first == Keyless()
        return verdict.confidence, verdict.remedy, tuple(others)

    proven, likely = Confidence.PROVEN, Confidence.LIKELY
    expiring = a_session_trace(1, 20, 10, 0)
    renewed = a_session_trace(1, 29, 29)
    renewals = Renewed(renewed.renewals, renewed.watched_s, renewed.at_most_every_s)
    assert summary(29, 29) == (proven, Advice.NOTHING_TO_DO_FOR_ONE, (renewals,))
    assert summary(29, None) == (proven, Advice.NOTHING_TO_DO_LEASE_ENDED, (LeaseEnded(),))
    assert summary(20, 10, 0) == (
        likely,
        Advice.NOTHING_TO_DO_EXPIRES,
        (describe_missing_renewal(expiring, 30),),
    )
    assert summary(29) == (
        Confidence.UNDETERMINED,
        WatchLonger(12),
        (Unobservable(12.0, 30, 0.0, shows_within_s=12.0),),
    )


def test_unconfirmed_ttl_increases_appear_in_session_evidence() -> None:
    unconfirmed = replace(a_session_trace(1, 29), unconfirmed=2)
    verdict = report_session(replace(a_session_context(1), trace=unconfirmed)).verdict

    assert verdict.evidence[-1] == TermUnconfirmed(discarded=2)
    assert verdict.undetermined_reason is UndeterminedReason.TERM_UNCONFIRMED
    renewed = replace(a_session_trace(1, 29, 29), unconfirmed=1)
    idle = report_session(replace(a_session_context(1), trace=renewed)).verdict
    assert (len(idle.evidence), idle.evidence[-1]) == (3, TermUnconfirmed(discarded=1))
    assert idle.undetermined_reason is None
    after_election = report_session(
        replace(a_session_context(1), trace=replace(unconfirmed, term_changed=True))
    ).verdict
    assert after_election.evidence[-1] == LeaderChanged(discarded=2)
    never = replace(a_session_trace(1, None), samples=())
    assert (
        report_session(replace(a_session_context(1), trace=never)).verdict.remedy
        is Advice.SCAN_AGAIN
    )


def test_session_report_keeps_is_new_gave_up_and_origin() -> None:
    origin = LeaseOrigin(member_bits=7, member_id=7, not_before_at=0.0)
    report = report_session(a_session_context(1, listed_at=5.0, gave_up=True), origin)

    assert (report.is_new, report.gave_up, report.origin) == (True, True, origin)
    assert report.trace.lease_id == 1


def test_new_sessions_in_three_consecutive_runs_are_a_likely_leak() -> None:
    """Not proven, because scaling up a service looks the same."""
    past = replace(growing(4, 2, 1, 2), keyless_counts=(KeylessCount(-900.0, 4),))
    (verdict,) = verdicts_for([a_session_context(n) for n in range(1, 10)], past=past)

    assert (verdict.kind, verdict.severity) == (VerdictKind.LEAKED_SESSION, Severity.WARNING)
    assert verdict.confidence is Confidence.LIKELY
    assert verdict.leases == (5, 6, 7, 8, 9)
    grew = SessionsGrew(before=4, after=9, watched_s=940.0, steps=3, new=5, ended=0, over_runs=True)
    assert grew in verdict.evidence


def test_more_keyless_sessions_without_new_leases_are_not_a_leak() -> None:
    """Pooled sessions become keyless when they release their locks."""
    assert (
        verdicts_for([a_session_context(n) for n in range(1, 10)], past=growing(9, 0, 0, 0)) == ()
    )


def test_growth_in_fewer_than_three_consecutive_runs_is_not_a_leak() -> None:
    """Two growing runs may be a deployment."""
    contexts = [a_session_context(n) for n in range(1, 10)]

    assert verdicts_for(contexts, past=growing(1, 0, 4, 4)) == ()
    assert verdicts_for(contexts, past=growing(1, 4, 4, 0)) == ()
    assert verdicts_for(contexts, past=growing(1, 4, 0, 4)) == ()


def test_ended_sessions_offset_new_ones_in_each_run() -> None:
    contexts = [a_session_context(n) for n in range(1, 10)]

    assert (
        verdicts_for(
            contexts, past=listed((range(1), 0), *((range(n, n + 2), 2) for n in (1, 3, 5)))
        )
        == ()
    )
    assert verdicts_for(
        contexts, past=listed((range(1), 0), *((range(n, n + 2), 1) for n in (1, 3, 5)))
    )


def test_expiring_or_in_use_sessions_are_not_growth() -> None:
    in_use = [replace(a_session_context(n), was_keyless=False) for n in (4, 5, 6)]
    ended = [a_session_context(n, 20, 10, 0) for n in (7, 8, 9)]

    assert verdicts_for([*in_use, *ended], past=growing(3, 1, 1, 1, 1, 1, 1)) == ()


def test_sessions_that_start_or_end_during_the_run_count_toward_it() -> None:
    """The run listed the leases before those changes happened."""
    kept = [a_session_context(n) for n in range(2, 6)]
    came = a_session_context(9, listed_at=5.0)
    ended = a_session_context(50, 29, None)

    assert verdicts_for(kept, past=growing(1, 2, 2, 0)) == ()
    (verdict,) = verdicts_for([*kept, came], past=growing(1, 2, 2, 0))
    assert verdict.leases == (2, 3, 4, 5, 9)
    assert verdicts_for([*kept, came, ended], past=growing(1, 2, 2, 0)) == ()


def test_sessions_with_a_key_at_the_first_sample_are_not_growth() -> None:
    sessions = [a_session_context(n) for n in (2, 3, 4)]
    in_use = [replace(session, was_keyless=False) for session in sessions]

    assert verdicts_for(sessions, past=growing(1, 1, 1, 1))
    assert verdicts_for(in_use, past=growing(1, 1, 1, 1)) == ()


def test_leak_resolves_after_three_runs_without_net_growth() -> None:
    kept = [a_session_context(n) for n in range(2, 8)]
    gone = [a_session_context(n, 29, None) for n in (8, 9, 10)]
    ending = [a_session_context(n, 20, 10, 0) for n in (8, 9, 10)]
    replaced = [(range(n, n + 1), 1) for n in (8, 9, 10)]
    prior_runs = listed(*((range(n, n + 2), 0) for n in (0, 2, 4, 6)), *replaced)

    assert verdicts_for([*kept, *gone], past=growing(1, 2, 2, 2, 1, 1, 1)) == ()
    assert verdicts_for([*kept, *ending], past=growing(1, 2, 2, 2, 1, 1, 1)) == ()
    assert verdicts_for([*kept, *(a_session_context(n) for n in (8, 9, 10))], past=prior_runs) == ()
    assert verdicts_for(kept, past=PriorRuns(listings=prior_runs.listings[:4]))


def test_leak_persists_until_three_flat_runs_or_a_decline() -> None:
    contexts = [a_session_context(n) for n in range(1, 10)]

    assert verdicts_for(contexts, past=growing(1, 2, 2, 2, 0, 0))
    assert verdicts_for(contexts, past=growing(1, 2, 2, 2, 0, 0, 0)) == ()
    assert (
        verdicts_for(
            contexts, past=listed(*((range(n, n + 2), 0) for n in (1, 3, 5, 7)), (range(0), 1))
        )
        == ()
    )


def test_leases_sampled_once_neither_count_as_growth_nor_break_the_streak() -> None:
    """A check samples once, so it cannot yet prove that a new lease is renewed."""
    contexts = [a_session_context(n) for n in range(1, 8)]
    too_new = [a_session_context(n, 29) for n in (8, 9)]

    assert verdicts_for([*contexts, *too_new], past=growing(3, 2, 2, 2)) == ()
    (verdict,) = verdicts_for([*contexts, *too_new], past=growing(1, 2, 2, 2, 2))
    assert verdict.leases == (2, 3, 4, 5, 6, 7)


def test_incomparable_runs_do_not_break_the_growth_streak() -> None:
    """An example is a manual scan between two checks."""
    prior_runs = growing(1, 2, 0, 2, 0, 2)
    incomparable = {
        number: replace(prior_runs.listings[number], is_comparable=False) for number in (2, 4)
    }
    mixed = tuple(
        incomparable.get(number, listing) for number, listing in enumerate(prior_runs.listings)
    )
    contexts = [a_session_context(n) for n in range(1, 8)]

    assert verdicts_for(contexts, past=prior_runs) == ()
    assert verdicts_for(contexts, past=PriorRuns(listings=mixed))


def test_growth_that_reaches_pile_up_is_critical() -> None:
    limits = Thresholds(pile_up=9)
    (verdict,) = verdicts_for(
        [a_session_context(n) for n in range(1, 12)], limits, growing(2, 3, 3, 3)
    )
    (below,) = verdicts_for(
        [a_session_context(n) for n in range(1, 12)], limits, growing(3, 3, 3, 2)
    )

    assert (verdict.kind, verdict.severity) == (VerdictKind.SESSION_PILE_UP, Severity.CRITICAL)
    assert verdict.confidence is Confidence.LIKELY
    assert below.kind is VerdictKind.LEAKED_SESSION


def test_stable_count_at_pile_up_is_only_a_possible_leak() -> None:
    """It may be a large pool, so it must not be revoked unattended."""
    (verdict,) = verdicts_for([a_session_context(n) for n in range(9)], Thresholds(pile_up=9))

    assert (verdict.kind, verdict.severity) == (VerdictKind.SESSION_PILE_UP, Severity.WARNING)
    assert verdict.confidence is Confidence.POSSIBLE
    assert verdicts_for([a_session_context(n) for n in range(8)], Thresholds(pile_up=9)) == ()


def test_session_that_reaches_max_idle_session_is_a_proven_leak() -> None:
    (verdict,) = verdicts_for([a_session_context(1)], Thresholds(max_idle_session_s=10.0))

    assert (verdict.confidence, verdict.leases) == (Confidence.PROVEN, (1,))
    assert (verdict.kind, verdict.severity, verdict.remedy) == (
        VerdictKind.LEAKED_SESSION,
        Severity.WARNING,
        Advice.CLOSE_SESSIONS,
    )
    assert SessionsIdle(sessions=1, longest_at_least_s=10.0, limit_s=10.0) in verdict.evidence
    assert verdicts_for([a_session_context(1)], Thresholds(max_idle_session_s=10.1)) == ()


def test_idle_sessions_and_growing_sessions_are_separate_findings() -> None:
    idle = [replace(a_session_context(n), keyless_s=99.0) for n in (1, 2)]
    fresh = [a_session_context(n) for n in (3, 4, 5)]
    verdicts = verdicts_for(
        [*idle, *fresh], Thresholds(max_idle_session_s=50.0), growing(2, 1, 1, 1)
    )

    assert {verdict.confidence: verdict.leases for verdict in verdicts} == {
        Confidence.PROVEN: (1, 2),
        Confidence.LIKELY: (3, 4, 5),
    }


def verdicts_per_run(
    new: list[range], idle: Callable[[int], Iterable[int]]
) -> Iterator[tuple[Verdict, ...]]:
    """Yield the verdicts of runs five minutes apart. `idle` returns a run's keyless leases."""
    listings = tuple(
        LeaseListDiff(
            at=300.0 * run, new=frozenset(map(LeaseId, leases)), ended=0, is_comparable=True
        )
        for run, leases in enumerate(new)
    )
    sessions = [
        a_session_context(lease) for lease in range(max(lease_range.stop for lease_range in new))
    ]
    for run in range(len(new)):
        contexts = [sessions[lease] for lease in idle(run)]
        watch = ScanWindow(300.0 * run, 0.0)
        prior_runs = PriorRuns(listings=listings[: run + 1])
        yield tuple(analyze_sessions(contexts, NO_LIMITS, watch, prior_runs))


def in_order(counts: list[int]) -> list[range]:
    """Return consecutive ranges of lease IDs with these lengths, starting at 1."""
    ends = list(accumulate(counts, initial=1))
    return [range(*bounds) for bounds in pairwise(ends)]


@given(
    keyless=st.lists(st.sets(st.integers(1, 12)), min_size=1, max_size=60),
    others=st.integers(0, 5),
)
def test_fixed_pool_is_never_a_leak(keyless: list[set[int]], others: int) -> None:
    new = in_order([12 + others, *[0] * (len(keyless) - 1)])
    runs = verdicts_per_run(new, lambda run: {*keyless[run], *range(13, 13 + others)})

    assert all(verdicts == () for verdicts in runs)


@given(added=st.lists(st.integers(1, 60), max_size=30), before=st.integers(0, 9))
@examples(40)
def test_steady_leak_is_reported_from_the_third_growing_run(added: list[int], before: int) -> None:
    new = in_order([before, *added])
    runs = verdicts_per_run(new, lambda run: range(1, new[run].stop))
    for run, verdicts in enumerate(runs):
        leaked = tuple(range(before + 1, new[run].stop))
        likely = [verdict for verdict in verdicts if verdict.confidence is Confidence.LIKELY]

        assert [verdict.leases for verdict in likely] == ([leaked] if run >= MIN_RUNS else [])
        assert len(verdicts) <= 1


@given(st.lists(st.integers(1, 239), min_size=5, max_size=5))
@examples(30)
def test_scaled_up_service_is_at_most_a_likely_leak(scaled: list[int]) -> None:
    """Two sessions grow to seven over 20 hours, with a check every five minutes."""
    new = in_order([2, *(scaled.count(run) for run in range(1, 240))])
    for verdicts in verdicts_per_run(new, lambda run: range(1, new[run].stop)):
        assert {verdict.kind for verdict in verdicts} <= {VerdictKind.LEAKED_SESSION}
        assert {verdict.confidence for verdict in verdicts} <= {Confidence.LIKELY}
        assert {lease for verdict in verdicts for lease in verdict.leases} <= {3, 4, 5, 6, 7}
