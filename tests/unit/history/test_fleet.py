"""The fleet view: every cluster in a history, as of its latest checks."""

import io
from typing import Any

import pytest
from msgspec.structs import replace

from lockdoctor.commands.fleet.render import fleet_parts
from lockdoctor.commands.history.json_output import write_fleet
from lockdoctor.core.evidence.processes import CreatorPlace
from lockdoctor.core.model.fleet import (
    TREND_DAYS,
    FleetCluster,
    find_shared_creators,
    find_shared_locks,
)
from lockdoctor.core.model.run_record import FindingSeen
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.reader import open_reader
from tests.support.factories.history import ORDERS, a_clock, a_revision_time, a_run, stored
from tests.support.factories.reports import NOON
from tests.support.output.schemas import validate

DAY = 86_400.0
LEAK = FindingSeen(VerdictKind.LEAKED_LOCK, ORDERS)


def check(place: HistoryLocation, cluster_id: int, ago_s: float, **fields: Any) -> None:
    at = NOON - ago_s
    endpoint = f"etcd-{cluster_id}:2379"
    stored(place, a_run(at, cluster_id=cluster_id, endpoint=endpoint, **fields))


def leaks(*findings: FindingSeen) -> dict[str, Any]:
    return {"findings": findings or (LEAK,), "severity": Severity.CRITICAL}


def fleet(place: HistoryLocation) -> tuple[FleetCluster, ...]:
    with open_reader(place, a_clock(NOON)) as history:
        return history.fleet()


def test_clusters_are_listed_worst_first_with_age_and_trend(history_place: HistoryLocation) -> None:
    check(history_place, 1, 60)
    check(history_place, 2, 3 * DAY + 60, **leaks())
    check(history_place, 2, 60, **leaks())

    bad, good = fleet(history_place)

    assert [(cluster.name, cluster.severity) for cluster in (bad, good)] == [
        ("etcd-2:2379", Severity.CRITICAL),
        ("etcd-1:2379", Severity.OK),
    ]
    assert [round(NOON - finding.since_at) for finding in bad.findings] == [3 * DAY + 60]
    assert (good.trend, len(good.trend)) == ((*[None] * (TREND_DAYS - 1), 0), TREND_DAYS)
    assert bad.trend[-4:] == (1, None, None, 1)


def test_only_latest_checks_count(history_place: HistoryLocation) -> None:
    """Manual scans, old limits, runs before a restore and abandoned prefixes are ignored."""
    other = FindingSeen(VerdictKind.ETERNAL_LOCK, ORDERS)
    check(history_place, 1, 3 * DAY, prefixes=(b"/old/",), **leaks())
    check(history_place, 1, 600, judged_by="other limits", **leaks())
    check(history_place, 1, 300, prefixes=(b"/b/",), severity=Severity.WARNING, findings=(other,))
    check(history_place, 1, 200)
    check(history_place, 1, 100, command="scan", judged_by="scan", **leaks())
    check(history_place, 2, 900, **leaks())
    check(history_place, 2, 300, revision_times=(a_revision_time(NOON - 300, 5),))

    first, second = fleet(history_place)

    assert [finding.verdict for finding in first.findings] == ["eternal-lock"]
    assert (first.severity, second.severity, second.findings) == (Severity.WARNING, 0, ())


def test_accepted_finding_is_hidden_but_keeps_its_age(history_place: HistoryLocation) -> None:
    check(history_place, 1, 900, **leaks())
    check(history_place, 1, 600, findings=(LEAK._replace(is_accepted=True),))
    (accepted,) = fleet(history_place)
    check(history_place, 1, 300, **leaks())
    (again,) = fleet(history_place)

    assert (accepted.severity, accepted.findings, accepted.trend[-1]) == (Severity.OK, (), 1)
    assert [(finding.runs, round(NOON - finding.since_at)) for finding in again.findings] == [
        (3, 900)
    ]


def test_function_leaking_in_several_processes_is_reported(history_place: HistoryLocation) -> None:
    """Each process's latest profile counts, and line numbers are ignored."""
    take = CreatorPlace("acme/locks.(*Pool).Take", "pool.go:40", 12)
    own = CreatorPlace("main.run", "main.go:9", 3)
    check(history_place, 1, 900)
    check(history_place, 2, 900)
    check(history_place, 1, 600, command="scan", creators={"orders": [take, own], "old": [take]})
    other_line = replace(take, place="pool.go:41")
    check(history_place, 2, 500, command="scan", creators={"jobs": [other_line]})

    creators = find_shared_creators(fleet(history_place))
    check(history_place, 1, 300, command="scan", creators={"old": []})
    later = find_shared_creators(fleet(history_place))

    assert creators.keys() == later.keys() == {(take.function, "pool.go")}
    (places,), (later_places,) = creators.values(), later.values()
    assert {creator.process for creator, _ in places} == {"orders", "old", "jobs"}
    assert {(creator.process, creator.sessions) for creator, _ in later_places} == {
        ("orders", 12),
        ("jobs", 12),
    }
    page = "\n".join(str(part) for part in fleet_parts(fleet(history_place), NOON))
    assert "acme/locks.(*Pool).Take (pool.go): " in page
    assert "jobs in etcd-2:2379 (12 sessions, 8m19s ago)" in page


@pytest.mark.parametrize("clusters", [1, 3])
def test_lock_leaking_in_several_clusters_is_reported(
    history_place: HistoryLocation, clusters: int
) -> None:
    for number in range(clusters):
        check(history_place, number + 1, 60, **leaks())

    listed = fleet(history_place)
    out = io.StringIO()
    write_fleet(listed, out)

    shared = {name: len(sharing) for name, sharing in find_shared_locks(listed).items()}
    assert shared == ({ORDERS.name: 3} if clusters > 1 else {})
    assert len(validate("fleet", out.getvalue())["clusters"]) == clusters
