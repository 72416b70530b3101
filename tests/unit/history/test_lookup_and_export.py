"""Listing and exporting the contents of the history."""

import pytest

from lockdoctor.core.locks.leases import LeaseId, LeaseNotFound
from lockdoctor.core.locks.locks import Hold, LockId, Recipe
from lockdoctor.core.model.history_rows import (
    Stored,
    StoredFinding,
    StoredLease,
    StoredRun,
    StoredSightings,
)
from lockdoctor.core.model.run_record import FindingSeen
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.reader import open_reader
from tests.support.factories.history import (
    CLUSTER,
    HOLD,
    ORDERS,
    PREFIX,
    a_clock,
    a_hold_seen,
    a_run,
    by_lease,
    stored,
)
from tests.support.factories.reports import HOLDER, NOON, a_lease_sample

OTHER = LockId(b"/my-lock/\xff", Recipe.SINGLE_KEY)


@pytest.fixture
def path(history_place: HistoryLocation) -> HistoryLocation:
    """Two checks that found the same leak; the lease disappears during the second."""
    path = history_place
    leak = FindingSeen(VerdictKind.LEAKED_LOCK, ORDERS)
    seen = [
        a_hold_seen(),
        a_hold_seen(hold=HOLD._replace(key=b"\xff"), lock=OTHER, is_holder=False),
    ]
    first = a_run(
        holds=seen,
        samples=by_lease(a_lease_sample()),
        findings=[leak, FindingSeen(VerdictKind.LEAKED_SESSION, None)],
        severity=Severity.CRITICAL,
        sessions=4,
    )
    gone = LeaseNotFound(
        lease_id=HOLDER, asked_at=NOON + 301, answered_at=NOON + 301.5, raft_term=2
    )
    samples = by_lease(a_lease_sample(at=NOON + 300, remaining_ttl_s=42), gone)
    stored(path, first)
    stored(
        path, a_run(NOON + 300, holds=[a_hold_seen(NOON + 300)], samples=samples, findings=[leak])
    )
    return path


def test_runs_are_listed_newest_first(path: HistoryLocation) -> None:
    with open_reader(path, a_clock(NOON + 600)) as history:
        second, first = history.runs()

    assert first == StoredRun(
        number=1,
        cluster_id=CLUSTER,
        lineage=1,
        command="check",
        prefixes=(PREFIX,),
        started_at=NOON,
        ended_at=NOON + 1,
        revision=100,
        raft_term=2,
        severity=Severity.CRITICAL,
        holds=2,
        findings=2,
        sessions=4,
    )
    assert (second.number, second.started_at, second.sessions) == (2, NOON + 300, None)


def test_lock_lookup_returns_holds_and_findings(path: HistoryLocation) -> None:
    with open_reader(path, a_clock(NOON + 600)) as history:
        details = history.find_records(ORDERS.name)

    assert details.holds == (
        StoredSightings(
            cluster_id=CLUSTER,
            lineage=1,
            hold=HOLD,
            lease_id=HOLDER,
            lock_name=ORDERS.name,
            recipe="mutex",
            first_answered_at=NOON + 0.01,
            last_asked_at=NOON + 300,
            held_first_answered_at=NOON + 0.01,
            runs=2,
        ),
    )
    assert details.findings == (
        StoredFinding(
            cluster_id=CLUSTER,
            lineage=1,
            verdict="leaked-lock",
            lock_name=ORDERS.name,
            recipe="mutex",
            since_at=NOON,
            last_at=NOON + 301,
            runs=2,
        ),
    )


def test_lease_lookup_returns_compacted_samples_and_expiry(path: HistoryLocation) -> None:
    with open_reader(path, a_clock(NOON + 600)) as history:
        details = history.find_records(b"32698f1c0a1b2c3d", HOLDER)

    assert {hold.lock_name for hold in details.holds} == {ORDERS.name, OTHER.name}
    assert details.leases == (
        StoredLease(
            cluster_id=CLUSTER,
            lineage=1,
            lease_id=HOLDER,
            granted_ttl_s=60,
            raft_term=2,
            first_answered_at=NOON,
            last_answered_at=NOON + 300,
            last_remaining_ttl_s=42,
            readings=2,
        ),
        StoredLease(
            cluster_id=CLUSTER,
            lineage=1,
            lease_id=HOLDER,
            granted_ttl_s=None,
            raft_term=2,
            first_answered_at=NOON + 301.5,
            last_answered_at=NOON + 301.5,
            last_remaining_ttl_s=None,
            readings=1,
        ),
    )


def test_unknown_lock_or_lease_returns_nothing(path: HistoryLocation) -> None:
    with open_reader(path, a_clock()) as history:
        assert history.find_records(b"/nobody") == Stored()
        assert history.find_records(b"1", LeaseId(1)) == Stored()


@pytest.mark.parametrize("name", [HOLD.key, b"32698f1c0a1b2c3d"])
def test_key_or_lease_lookup_omits_findings_of_other_holds(
    path: HistoryLocation, name: bytes
) -> None:
    later = a_hold_seen(NOON + 900, Hold(b"/my-lock/orders/7", 99), lease_id=7)
    leak = FindingSeen(VerdictKind.BLOCKED_QUEUE, ORDERS)
    stored(path, a_run(NOON + 900, holds=[later], findings=[leak]))

    with open_reader(path, a_clock(NOON + 1000)) as history:
        of_lock = history.find_records(ORDERS.name)
        of_lease = history.find_records(name, HOLDER)

    assert [finding.verdict for finding in of_lock.findings] == ["leaked-lock", "blocked-queue"]
    assert [finding.verdict for finding in of_lease.findings] == ["leaked-lock"]
    assert {lease.lease_id for lease in of_lease.leases} == {HOLDER}


def test_export_contains_only_plain_values(path: HistoryLocation) -> None:
    with open_reader(path, a_clock(NOON + 600)) as history:
        records = list(history.export())

    kinds = [record["record"] for record in records]
    plain = (str, bytes, int, float, tuple, type(None))
    assert kinds == ["run"] * 2 + ["hold"] * 2 + ["lease"] * 2 + ["finding"] * 2
    assert all(type(value) in plain for record in records for value in record.values())
    assert records[1]["severity"] == "critical"
    assert (records[2]["key"], records[2]["create_revision"]) == HOLD
    assert records[-1]["lock_name"] is None


def test_run_times_are_converted_to_current_wall_clock(path: HistoryLocation) -> None:
    with open_reader(path, a_clock(NOON + 3600, stepped_s=3000)) as history:
        assert [run.started_at for run in history.runs()] == [NOON + 3300, NOON + 3000]
