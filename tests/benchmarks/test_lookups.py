"""Small-scale smoke tests for the lookup, job, history and scheduling benchmarks."""

from pathlib import Path

import pytest

from lockdoctor.core.locks.leases import LeaseId
from tests.benchmarks import sessions
from tests.benchmarks.aged import aged
from tests.benchmarks.contenders import PYTHON, Leases, contenders
from tests.benchmarks.jobs import WORKS, cells, measure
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


def test_every_available_client_reports_rate_cpu_and_memory(leases: Leases) -> None:
    """The Python clients are always available; etcdctl and Go may be missing."""
    clients, missing = contenders()
    assert set(PYTHON) <= set(clients)
    assert len(clients) + len(missing) >= len(PYTHON) + 2
    turns = [look_up(leases) for look_up in clients.values()]
    assert all(turn.rate > 0 and turn.cpu_us_per_lookup > 0 < turn.peak_mb for turn in turns)


def test_unknown_leases_raise_bench_error_for_every_client(leases: Leases, tmp_path: Path) -> None:
    ids = [LeaseId(lease ^ 1 << 60) for lease in leases.ids]
    path = tmp_path / "unknown.txt"
    path.write_text("\n".join(map(str, ids)), encoding="ascii")
    unknown = Leases(address=leases.address, ids=ids, path=path)
    for look_up in contenders()[0].values():
        with pytest.raises(BenchError):
            look_up(unknown)


@pytest.mark.parametrize("name", ["locks", "timeout", "commands", "checks", "waiters", "findings"])
def test_every_job_is_measured_alongside_the_lower_bound(name: str) -> None:
    """`measure` raises if a job does not process its whole workload."""
    usages, _ = measure(WORKS[name], 30, 1, [ROOT])

    assert usages["limit", ROOT][0].output.split()[0] in {"30", "31"}
    for job in WORKS[name].jobs:
        assert list(cells(job.name, usages, usages, None))[-1] == "0.10, 0.10"


def test_sessions_are_timed_at_a_prompt_and_bare() -> None:
    """`measure` raises unless `revoke` has journaled every session."""
    prompt_s, bare_s = sessions.measure(ROOT, 5)

    assert prompt_s > 0 < bare_s


def test_check_is_measured_with_long_and_new_history() -> None:
    """`aged` raises unless both first checks look up each lease once and all stored runs load."""
    cost = aged(days=0.1, locks=20, repeats=1)
    assert cost.runs == 29
    assert cost.ratio.median > 0


def test_proving_two_renewals_takes_three_lookups_per_lease() -> None:
    cost = plan(3_000)
    assert cost.looks_per_lease == 3.0
    assert cost.cpu_s > 0
