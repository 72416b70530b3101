"""Factories for `ScanData`, the input of the analysis."""

from lockdoctor.core.analysis.prefix import PrefixAnalyzer
from lockdoctor.core.analysis.scan_data import PrefixData, ScanData, SessionData
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.watch_events import WatchEvent
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.leases import LeadershipProbe, Sample
from lockdoctor.core.locks.locks import KeySnapshot, LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS
from lockdoctor.core.report.report import ClusterInfo
from tests.support.factories.reports import a_key
from tests.support.simulated_lease import LEASE, kept_alive

LIFE = kept_alive(60, phase_s=1.0, until=100.0)
LEASE_SAMPLES: list[Sample] = [
    LIFE.read(at, asked_s=0.01, answered_s=0.01) for at in (0.1, 22.0, 43.0)
]
HOLDER = a_key(lock=b"/l/q", lease_id=LEASE, create_revision=10)


def a_snapshot(*keys: LockKey, at: float = 0.0, revision: int = 100) -> KeySnapshot:
    return KeySnapshot(asked_at=at, answered_at=at, revision=revision, raft_term=2, keys=keys)


def scan_data_of(
    first: list[LockKey],
    last: list[LockKey] | None = None,
    *events: WatchEvent,
    policy: Policy | None = None,
) -> ScanData:
    """Build the data of a 45s scan in which `LEASE` was sampled three times and renewed twice."""
    end = 45.0
    policy = policy or Policy()
    later = a_snapshot(*(first if last is None else last), at=end, revision=1000)
    prefix = PrefixData(
        prefix=b"/l/",
        first=a_snapshot(*first),
        last=later,
        events=events,
        first_locks=group_into_locks(first, b"/l/", policy),
    )
    return ScanData(
        started_at=0.0,
        ended_at=end,
        window_s=60.0,
        lookups=3,
        interrupted=None,
        policy=policy,
        cluster=ClusterInfo(
            cluster_id=1, version="3.5.1", endpoint="e", raft_term=2, revision=1, leader_changes=0
        ),
        loaded_prior_runs=NO_PRIOR_RUNS,
        prefixes=(prefix,),
        samples={LEASE: LEASE_SAMPLES},
        unread={},
        leadership=Leadership.from_samples(LEASE_SAMPLES, [LeadershipProbe(44.5, 2, 7)]),
        sessions=SessionData(),
        coverage_gaps=(),
    )


def view_of(data: ScanData) -> PrefixAnalyzer:
    return PrefixAnalyzer(data, data.prefixes[0])
