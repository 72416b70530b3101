"""The benchmark measures what it says, on a small scale."""

from __future__ import annotations

from pathlib import Path

import pytest

from lockdoctor.locks.leases import LeaseId
from tests.benchmarks.aged import aged
from tests.benchmarks.contenders import PYTHON, Leases, contenders
from tests.benchmarks.jobs import LIMIT, WORKS, cells, measure
from tests.benchmarks.lookups import granted
from tests.benchmarks.schedule import plan
from tests.benchmarks.usage import BenchError
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT

pytestmark = [pytest.mark.etcd, pytest.mark.slow]

COUNT = 60


@pytest.fixture(scope="module")
def leases(etcd: EtcdServer, tmp_path_factory: pytest.TempPathFactory) -> Leases:
    """A few leases to look up."""
    return granted(etcd, tmp_path_factory.mktemp("bench") / "leases.txt", COUNT)


def test_every_contender_finds_every_lease(leases: Leases) -> None:
    """Each that this machine has gives figures; those in Python are always there."""
    found, missing = contenders()
    assert set(PYTHON) <= set(found)
    assert len(found) + len(missing) >= len(PYTHON) + 2
    turns = [look_up(leases) for look_up in found.values()]
    assert all(turn.rate > 0 and turn.cpu_us_per_lookup > 0 < turn.peak_mb for turn in turns)


def test_a_lease_that_is_not_found_is_an_error(leases: Leases, tmp_path: Path) -> None:
    """Nobody gets a rate for answers that say nothing."""
    ids = [LeaseId(lease ^ 1 << 60) for lease in leases.ids]
    path = tmp_path / "unknown.txt"
    path.write_text("\n".join(map(str, ids)), encoding="ascii")
    unknown = Leases(address=leases.address, ids=ids, path=path)
    for look_up in contenders()[0].values():
        with pytest.raises(BenchError):
            look_up(unknown)


@pytest.mark.parametrize("name", ["locks", "waiters", "findings"])
def test_each_job_is_measured_beside_the_limit(name: str) -> None:
    """A job that does not see all of its work is an error."""
    found, _ = measure(WORKS[name], 30, 1, [ROOT])

    assert found[LIMIT, ROOT][0].output.split()[0] in {"30", "31"}
    for job in WORKS[name].jobs:
        assert list(cells(job.name, found, found, None))[-1] == "0.10, 0.10"


def test_a_check_is_measured_with_a_past_and_without() -> None:
    """Both look every lease up once, and the history that was made up is believed."""
    found = aged(days=0.1, locks=20, repeats=1)
    assert found.runs == 29
    assert found.ratio.median > 0


def test_planning_needs_no_etcd() -> None:
    """Three looks prove two renewals of a lease, however many leases there are."""
    found = plan(3_000)
    assert found.looks_per_lease == 3.0
    assert found.cpu_s > 0
