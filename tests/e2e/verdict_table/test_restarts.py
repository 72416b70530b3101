"""
The verdict table's programs under `serve`, killed and started again.

A restart is no incident: it must raise no alert of its own, in `serve` or in a later `check`.
"""

import contextlib
import json
import re
import subprocess
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import pytest

from tests.e2e.verdict_table.harness import open_bench
from tests.support.commands.scan import PROGRAM

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.slow, pytest.mark.timeout(400)]

NAME = "/restart/"
WITHIN_S = 120
STAGGER_S = 2
OLD_LEASES_GONE_S = 13
"""The programs' TTL of 10s, and the time that serve takes to report an expiry."""
LEAKED = {"leaked-lock"}
SESSION_LEAKS = {"leaked-session", "session-pile-up"}


class Row(NamedTuple):
    """A program and its successor, and the findings on locks before and after the restart."""

    program: str
    successor: str
    before: set[str]
    after: set[str]


ROWS = {
    "busy": Row("busy", "busy", set(), set()),
    "session-pool": Row("session-pool", "session-pool", set(), set()),
    "job-queue": Row("job-queue", "job-queue", set(), set()),
    "election": Row("election", "election", set(), set()),
    "mutex-leader": Row("mutex-leader", "mutex-leader", set(), set()),
    "leak-returns": Row("early-return", "early-return", LEAKED, LEAKED),
    "stuck-queue-fixed": Row("stuck-queue", "busy", LEAKED, set()),
    "per-request-fixed": Row("per-request", "fixed-handler", LEAKED, set()),
}


class Server:
    """A running `lockdoctor serve`, and every finding that it was seen to report."""

    def __init__(self, process):
        self.seen = set()
        started = next(line for line in process.stderr if "Serving" in line)
        self._url = re.findall(r"http://\S+:\d+", started)[0] + "/api/v1/report"

    def wait_until(self, is_ready):
        """Read reports until one is as wanted, and return it."""
        deadline, report = time.monotonic() + WITHIN_S, None
        while time.monotonic() < deadline:
            try:
                with urllib.request.urlopen(self._url, timeout=WITHIN_S) as response:  # noqa: S310  # our own server
                    report = json.load(response)
            except urllib.error.HTTPError as error:  # before the first report
                error.close()
            else:
                self.seen |= findings(report)
                if is_ready(report):
                    return report
            time.sleep(0.5)
        raise AssertionError(f"not reached within {WITHIN_S}s: {report and report['locks']}")


def findings(report):
    return {finding["verdict"] for finding in report["findings"]}


def holders(report):
    return {lock["holder"]["key"] for lock in report["locks"] if lock["holder"]}


def is_settled(report, wanted):
    """Return whether serve has proven a few keepalives, and has these findings on locks."""
    return report["run"]["renewals"] >= 3 and findings(report) - SESSION_LEAKS == wanted


def restart(bench, row):
    """Return all findings of serve, those of its last report, and the output of a later check."""
    with bench.etcd(own=True) as endpoint, contextlib.ExitStack() as stack:
        home = bench.new_directory()
        flags = [NAME, f"--endpoints={endpoint}", f"--history={home / 'history'}"]
        flags += ["--max-hold=8s"] if row.before else []
        with bench.program(row.program, endpoint, NAME):
            command = [*PROGRAM, "serve", "--listen=127.0.0.1:0", *flags]
            process = stack.enter_context(
                subprocess.Popen(command, stderr=subprocess.PIPE, text=True, cwd=home)
            )
            stack.callback(process.kill)
            server = Server(process)
            old = server.wait_until(lambda report: is_settled(report, row.before))
        old_keys = {
            key["key"] for lock in old["locks"] for key in (lock["holder"], *lock["waiters"]) if key
        }
        stack.enter_context(bench.program(row.successor, endpoint, NAME))
        killed_at = time.monotonic()
        last = server.wait_until(
            lambda report: (
                holders(report)
                and holders(report).isdisjoint(old_keys)
                and findings(report) == row.after
                and time.monotonic() > killed_at + OLD_LEASES_GONE_S
            )
        )
        process.terminate()  # serve stores its run
        process.communicate()
        command = [*PROGRAM, "check", *flags, "--format=json"]
        check = subprocess.run(command, capture_output=True, text=True, cwd=home, check=False)
        return server.seen, findings(last), findings(json.loads(check.stdout))


@pytest.fixture(scope="module")
def results(request, etcd_binary, tmp_path_factory):
    """Run the selected rows side by side, and return a future for each."""
    items = (item for item in request.session.items if item.path == request.path)
    futures = {}
    with (
        open_bench(etcd_binary, tmp_path_factory.mktemp("restarts")) as bench,
        ThreadPoolExecutor(len(ROWS)) as pool,
    ):
        for name in (item.callspec.params["name"] for item in items):
            futures[name] = pool.submit(restart, bench, ROWS[name])
            time.sleep(STAGGER_S)
    return futures


@pytest.mark.parametrize("name", ROWS)
def test_restart_under_serve_raises_no_alert_of_its_own(results, name):
    row = ROWS[name]
    seen, last, check = results[name].result()

    assert seen - (SESSION_LEAKS if row.program == "per-request" else set()) == row.before
    assert last == check == row.after
