"""The requests for one session with many leaks, as counted by a real etcd."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.benchmarks.jobs import WORKS, Job, leak_session, run_job
from tests.benchmarks.writes import leak_locks
from tests.support.etcd.connections import lookups, ranges
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT

pytestmark = pytest.mark.etcd

PLAN = Job(
    "plan",
    "revoke -p /bench/ --history HISTORY --max-hold 1m --max 60 --how release --window 0 --dry-run",
    "{0} keys",
    minutes=6,
)
"""Unlike a check, a run that may write looks up all of the session's keys outside the prefix."""


def count_requests(directory: Path, size: int) -> dict[str, float]:
    """Count each job's requests, with `size` leaks under the prefix and as many outside it."""
    counts = {}
    with EtcdServer(directory) as etcd, ExitStack() as clients:
        session = leak_session(etcd.address, size, clients)
        leak_locks(etcd.address, b"/outside/", size, session.lease_id)
        for job in (*WORKS["leaks"].jobs, PLAN):
            before = ranges(etcd) + lookups(etcd)
            run_job(job, size, ROOT, etcd.address, directory / "history")
            counts[job.name] = ranges(etcd) + lookups(etcd) - before
    return counts


def test_requests_grow_at_most_linearly_with_the_leaks(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    few, many = (count_requests(tmp_path_factory.mktemp("leaks"), size) for size in (6, 60))

    for job, count in many.items():
        assert 0 < count <= 10 * few[job], job
