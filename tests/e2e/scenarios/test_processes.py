"""Tracing a leak to its process, using the goroutine profiles of Go clients and etcd's metrics."""

import contextlib
import json
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from lockdoctor.core.evidence.process_data import GoroutineCounts
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.lint.findings import LintRule
from lockdoctor.lint.linter import lint_paths
from lockdoctor.processes.pprof.pprof_parser import parse_dump
from tests.support.commands.scan import Scanned, run_in_process, scan
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import SOURCES, build
from tests.support.lock_clients import GoClient, LockClientProcess, eventually

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.timeout(300)]

TTL_S = 3
PPROF_ADDRESS = "127.0.0.1:0"


@pytest.fixture
def private_go(lockclient: Path, new_etcd: EtcdServer) -> GoClient:
    """The Go lock client, connected to this module's etcd."""
    return GoClient(lockclient, new_etcd.endpoint)


def address(locker: LockClientProcess) -> str:
    """Return the address of a client's pprof endpoint."""
    (pprof_address,) = locker.wait_for("pprof")
    return pprof_address["address"]


def count_events(locker: LockClientProcess, event: str) -> int:
    return sum(record["event"] == event for record in locker.events)


def counts(pprof_address: str, query: str) -> GoroutineCounts:
    url = f"http://{pprof_address}/debug/pprof/goroutine{query}"
    with urllib.request.urlopen(url, timeout=30) as response:  # our own client
        return parse_dump(response.read())


def evidence(result: Scanned, verdict: str, kind: str) -> list[dict[str, Any]]:
    return [item for item in result.finding(verdict)["evidence"] if item["kind"] == kind]


@pytest.mark.slow
def test_findings_name_their_process_and_session_counts_match(
    private_go: GoClient, new_etcd: EtcdServer, prefix: bytes
) -> None:
    name = prefix + b"orders"
    with (
        private_go.start("leak", name, ttl=TTL_S, pprof=PPROF_ADDRESS) as leak,
        private_go.start(
            "requests", name, ttl=TTL_S, timeout="1s", rate=3, pprof=PPROF_ADDRESS
        ) as requests,
    ):
        holder, service = address(leak), address(requests)
        requests.wait_for("gave-up", 4)
        before = count_events(requests, "session")
        pprof_flags = [f"--pprof=holder={holder}", f"--pprof=orders-7f={service}"]
        result = scan(new_etcd.endpoint, prefix, *pprof_flags, f"--metrics={new_etcd.endpoint}")
        after = count_events(requests, "session")

        assert result.findings == ["suspected-leak", "leaked-session"]
        (kept,) = evidence(result, "suspected-leak", "kept-alive-by")
        assert (kept["process"], kept["kept"]) == ("holder", 1)
        (live,) = evidence(result, "leaked-session", "live-sessions")
        assert live["process"] == "orders-7f"
        assert before < live["sessions"] <= after
        assert live["kept"] == live["keyless_leases"] >= 4
        assert "so it is the source" in live["text"]

        process = {entry["name"]: entry for entry in result.document["processes"]}["orders-7f"]
        assert process["sessions_before"] < process["sessions"]
        assert process["callers"][0]["function"] == "main.request"

        (counted,) = evidence(result, "leaked-session", "server-counted")
        assert 0 < counted["granted"] <= after
        assert counted["revoked"] == 0
        assert result.document["server"]["keepalive_streams"] == 2
        assert result.document["server"]["renewed"] > 0


@pytest.mark.slow
@pytest.mark.usefixtures("lockclient")  # without Go, it skips
def test_linter_and_scan_report_the_same_source_line(
    new_etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    """The program creates a session for each request and never closes it."""
    history = f"--history={tmp_path / 'history'}"
    source = SOURCES / "story"
    rules = {entry.rule: entry for entry in lint_paths([source]).findings}
    opened = rules[LintRule.REPEATED_SESSION]
    lock = f"{prefix.decode()}orders"
    ended = threading.Event()

    def order(address: str) -> None:
        while not ended.wait(0.7):
            with contextlib.suppress(OSError):
                try:
                    urllib.request.urlopen(f"http://{address}/order", timeout=5).close()
                except urllib.error.HTTPError as error:
                    error.close()

    with LockClientProcess(
        [str(build("story")), new_etcd.endpoint, lock], read=json.loads
    ) as service:
        pprof_address = address(service)
        orders = threading.Thread(target=order, args=(pprof_address,))
        orders.start()
        try:
            time.sleep(5)
            result = scan(
                new_etcd.endpoint,
                prefix,
                f"--pprof={pprof_address}",
                f"--source={source}",
                history,
            )
            flags = ["--endpoints", new_etcd.endpoint, "--prefix-hex", prefix.hex(), history]
            run_in_process(["check", *flags])
        finally:
            ended.set()
            orders.join()

    assert result.findings == ["suspected-leak", "leaked-session"]
    for finding in result.findings:
        (code,) = evidence(result, finding, "leaking-code")
        assert (code["file"], code["line"]) == (opened.place.file, opened.place.line)
        assert code["add"] == "defer session.Close()"
        assert evidence(result, finding, "opener-ended")
    assert result.finding("suspected-leak")["confidence"] == "likely"
    (process,) = result.document["processes"]
    assert "ServeHTTP" in " ".join(entry["function"] or "" for entry in process["openers"])
    assert 0 < process["paused_at_most_s"] < 5
    (cluster,) = json.loads(run_in_process(["fleet", "-o", "json", history])["stdout"])["clusters"]
    assert "ServeHTTP" in " ".join(entry["function"] for entry in cluster["openers"])


def test_all_goroutine_profile_formats_give_the_same_counts(
    private_go: GoClient, prefix: bytes
) -> None:
    with private_go.start("wait", prefix + b"queue", ttl=30, n=40, pprof=PPROF_ADDRESS) as queue:
        pprof_address = address(queue)
        queue.wait_for("session", 40)
        eventually(lambda: counts(pprof_address, "?debug=1").lock_waiters == 39, within_s=20)
        aggregated, detailed, protobuf = (
            counts(pprof_address, query) for query in ("?debug=1", "?debug=2", "")
        )

        for profile in (aggregated, detailed, protobuf):
            assert (profile.sessions, profile.keepalives, profile.clients) == (40, 40, 1)
            assert (profile.lock_waiters, profile.candidates, profile.is_whole) == (39, 0, True)
        leases = {LeaseId(int(event["lease"], 16)) for event in queue.wait_for("session", 40)}
        assert leases <= detailed.argument_values
        (caller,) = [caller for caller in detailed.callers if caller.call == "Lock"]
        assert (caller.goroutines, caller.frame) == (39, aggregated.callers[0].frame)
        assert aggregated.callers == protobuf.callers


def test_raw_keepalive_is_not_a_session_but_its_lease_is_in_the_profile(
    private_go: GoClient, prefix: bytes
) -> None:
    with private_go.start("keepalive", prefix + b"mine", ttl=30, pprof=PPROF_ADDRESS) as rogue:
        (put,) = rogue.wait_for("put")
        profile = counts(address(rogue), "?debug=2")

        assert (profile.sessions, profile.keepalives_without_session, profile.clients) == (0, 1, 1)
        assert LeaseId(int(put["lease"], 16)) in profile.argument_values
