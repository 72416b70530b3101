"""
Incidents as sequences: a scan, then a release, a restart or a second leak, then the next commands.

Each step that a screen suggests is run as it was printed, against a real Go program.
"""

import contextlib
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.verdict_table.harness import Machine, open_bench
from tests.e2e.verdict_table.printed import parse_in_shell
from tests.support.commands.incident import revoke_steps, unwrapped
from tests.support.processes.ptrace import skip_unless_memory_is_readable

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.slow, pytest.mark.timeout(300)]

LIMIT = "--max-hold=1s"


def suggested_revoke(result):
    """Return the arguments of the one `revoke` that a screen suggests."""
    steps = revoke_steps(result.stdout)
    assert len(steps) == 1, result
    return parse_in_shell(steps[0])


def release_and_leak_again(bench, machine):
    lock = "/shared/invoice/1001"
    with bench.program("shared-session", machine.endpoint, "/shared/") as bill_again:
        step = suggested_revoke(machine.run("scan", "/shared/", LIMIT))
        assert suggested_revoke(machine.run("show", lock, LIMIT)) == step
        plan = machine.run("revoke", lock, LIMIT, "--dry-run")
        assert "1 key (lease stays)" in unwrapped(plan.stdout), plan

        assert machine.run(*step, "--yes").code == 0
        bill_again()  # its Lock would fail if the session had ended

        for command in (("scan", "/shared/"), ("show", lock)):
            result = machine.run(*command, LIMIT)
            assert "the same session holds it again" in unwrapped(result.stdout), result
            assert suggested_revoke(result) == step


def revoke_a_shared_session(bench, machine):
    with bench.program("shared-session", machine.endpoint, "/ended/") as bill_again:
        result = machine.run("revoke", "/ended/invoice/1001", LIMIT, "--how=revoke", "--yes")

        assert "This also ends its session." in unwrapped(result.stdout), result
        with pytest.raises(AssertionError, match="exited"):
            bill_again()


def release_four_locks(bench, machine):
    with bench.program("four-locks", machine.endpoint, "/four/") as wait_for_waiter:
        scan = machine.run("scan", "/four/", LIMIT)
        assert scan.stdout.startswith("4 leaks.\n"), scan

        assert machine.run(*suggested_revoke(scan), "--yes").code == 0
        wait_for_waiter()

        assert not revoke_steps(machine.run("scan", "/four/", LIMIT).stdout)


@contextlib.contextmanager
def holder_process(bench, machine, name):
    command, pipe = [bench.workloads, "slow-expiry", machine.endpoint, name], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe) as process:
        try:
            yield process
        finally:
            process.kill()


def restart_the_holder(bench, machine):
    skip_unless_memory_is_readable()
    lock = "/restarted/stock"
    with holder_process(bench, machine, lock) as holder:
        assert holder.stdout.readline() == b"ready\n"
        scan = machine.run("scan", "/restarted/", LIMIT, f"--pid={holder.pid}")
        assert f"pid {holder.pid}" in scan.stdout

    with holder_process(bench, machine, lock):  # the successor queues behind the old lease
        show = machine.run("show", lock)
        assert f"(pid {holder.pid}) has exited" in unwrapped(show.stdout), show
        assert "kept alive" not in unwrapped(show.stdout), show
        step = suggested_revoke(show)
        plan = machine.run(*step, "--dry-run")
        assert "lease and 1 key" in plan.stdout, plan
        assert "is still working" in unwrapped(plan.stdout), plan  # a child may be
        assert suggested_revoke(machine.run("scan", "/restarted/", "--window=2s")) == step


STORIES = (release_and_leak_again, revoke_a_shared_session, release_four_locks, restart_the_holder)


@pytest.fixture(scope="module")
def outcomes(request, etcd_binary, tmp_path_factory):
    """Run the selected stories side by side, and return a future for each."""
    items = (item for item in request.session.items if item.path == request.path)
    with (
        open_bench(etcd_binary, tmp_path_factory.mktemp("incidents")) as bench,
        ThreadPoolExecutor(len(STORIES)) as pool,
    ):
        endpoint = bench.shared_etcd.endpoint
        return {
            story: pool.submit(
                story, bench, Machine(bench.launcher, endpoint, bench.new_directory())
            )
            for story in (item.callspec.params["story"] for item in items)
        }


@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.__name__)
def test_every_step_of_an_incident_does_what_it_says(outcomes, story):
    outcomes[story].result()
