"""The endpoint switches to another cluster during a command, and lockdoctor must notice."""

import contextlib
import os
import pty
import sqlite3
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from lockdoctor.remediation.journal_file import FileJournal
from tests.support.commands.revoke import Operator, finish
from tests.support.commands.scan import PROGRAM
from tests.support.etcd.connections import connected, watchers, writing
from tests.support.etcd.relay import Relay
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run
from tests.support.factories.reports import an_intent, an_outcome
from tests.support.lock_clients import eventually

pytestmark = [pytest.mark.etcd, pytest.mark.timeout(120)]

PREFIX = b"/swap/"
WITHIN_S = 40.0


@dataclass(frozen=True, slots=True)
class Pair:
    """A cluster behind a relay, and a second cluster that can replace it."""

    ours: EtcdServer
    theirs: EtcdServer
    relay: Relay
    operator: Operator
    directory: Path

    @property
    def our_id(self) -> int:
        """The ID of the original cluster."""
        return cluster_id(self.ours)

    @property
    def their_id(self) -> int:
        """The ID of the replacement cluster."""
        return cluster_id(self.theirs)

    def swap(self) -> None:
        """Point the relay at the replacement cluster."""
        self.relay.swap(self.theirs.address)

    def swap_at(self, marker: bytes) -> None:
        """Swap clusters when a request that contains the marker arrives."""
        self.relay.on_request = lambda request: self.swap() if marker in request else None

    def swap_after_intent(self) -> None:
        """Swap clusters at the first request after a write was journaled."""

        def swap_once(_request: bytes) -> None:
            if self.operator.has_journaled:
                self.relay.on_request = lambda _: None
                self.swap()

        self.relay.on_request = swap_once

    def assert_mismatch_error(self, text: str, *, wanted: int | None = None) -> None:
        """Assert that the error is at most two lines, with the endpoint and both cluster IDs."""
        assert len(text.splitlines()) <= 2
        assert f"{self.relay.address} belongs to etcd cluster {self.their_id:x}," in text
        assert f"is for cluster {self.our_id if wanted is None else wanted:x}." in text

    @property
    def runs(self) -> list[Any]:
        """The runs stored in the history."""
        path = self.directory / "lockdoctor" / "history.sqlite3"
        if not path.exists():
            return []
        with contextlib.closing(sqlite3.connect(path)) as history:
            return history.execute("SELECT * FROM run").fetchall()


def cluster_id(server: EtcdServer) -> int:
    """Return a cluster's ID."""

    async def read() -> int:
        async with connected(server.endpoint) as cluster:
            return (await cluster.status()).cluster_id

    return run(read())


def contents(server: EtcdServer) -> tuple[int, frozenset[bytes], int]:
    """Return everything a write would change: the revision, the keys and the lease count."""

    async def read() -> tuple[int, frozenset[bytes], int]:
        async with connected(server.endpoint) as cluster:
            key_range = await cluster.keys(b"")
            listed = await cluster.leases()
            return (
                key_range.revision,
                frozenset(key.key for key in key_range.keys),
                len(listed.lease_ids),
            )

    return run(read())


def acquire_locks(server: EtcdServer, number: int = 2) -> None:
    """Acquire locks with fixed keys and lease IDs, so that both clusters look identical."""

    async def write() -> None:
        async with writing(server.address) as writer:
            for n in range(number):
                lease = 0x694D000000000001 + n
                await writer.grant(600, lease)
                await writer.put(b"%s%d/%x" % (PREFIX, n, lease), lease_id=lease)

    run(write())


@pytest.fixture
def pair(etcd_binary: Path, tmp_path: Path) -> Iterator[Pair]:
    """Two clusters with the same locks."""
    with (
        EtcdServer(tmp_path / "ours", binary=etcd_binary) as ours,
        EtcdServer(tmp_path / "theirs", binary=etcd_binary, name="other") as theirs,
        Relay(ours.address) as relay,
    ):
        for server in (ours, theirs):
            acquire_locks(server)
        yield Pair(ours, theirs, relay, Operator(tmp_path, relay.address), tmp_path)


WHERE = ("--prefix", PREFIX)
ALL = (*WHERE, "--whole-prefix", "--window=0", "--yes", "--no-history")


def test_swap_during_scan_window_exits_3_and_stores_nothing(pair: Pair) -> None:
    before = watchers(pair.ours)
    running = pair.operator.start(*WHERE, "--window=1h", command="scan")
    eventually(lambda: watchers(pair.ours) > before, within_s=WITHIN_S)
    pair.swap()
    completed = finish(running)

    assert (completed.status, completed.stdout) == (3, "")
    pair.assert_mismatch_error(completed.stderr)
    assert pair.runs == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "marker", [b"KV/Range", b"Lease/LeaseLeases", b"Lease/LeaseTimeToLive", b"Watch/Watch", PREFIX]
)
def test_swap_at_any_scan_request_exits_3_and_stores_nothing(pair: Pair, marker: bytes) -> None:
    pair.swap_at(marker)
    completed = pair.operator.here(*WHERE, "--window=5s", command="scan")

    assert (completed.status, completed.stdout) == (3, "")
    pair.assert_mismatch_error(completed.stderr)
    assert pair.runs == []


def test_swap_during_check_is_unknown_and_not_stored(pair: Pair) -> None:
    check = (*WHERE, "--max-hold=2s")
    assert "history is empty" in pair.operator.here(*check, command="check").stdout
    pair.swap_at(b"KV/Range")
    completed = pair.operator.here(*check, command="check")

    assert completed.status == 3
    assert completed.stdout.startswith("LOCKDOCTOR UNKNOWN - ")
    assert f"{pair.relay.address} belongs to etcd cluster {pair.their_id:x}" in completed.stdout
    pair.assert_mismatch_error(completed.stderr)
    pair.relay.on_request = lambda _: None
    assert len(pair.runs) == 1


@pytest.mark.slow
@pytest.mark.parametrize(("command", "words"), [("show", (PREFIX + b"0",)), ("selfcheck", WHERE)])
def test_swap_during_show_or_selfcheck_prints_no_report(
    pair: Pair, command: str, words: tuple[str | bytes, ...]
) -> None:
    pair.swap_at(b"KV/Range")
    completed = pair.operator.here(*words, command=command)

    assert (completed.status, completed.stdout) == (3, "")
    pair.assert_mismatch_error(completed.stderr)


@pytest.mark.parametrize("how", ["revoke", "release", "quarantine"])
def test_swap_while_planning_writes_nothing(pair: Pair, how: str) -> None:
    before = contents(pair.ours), contents(pair.theirs)
    pair.swap_at(b"KV/Range")
    completed = pair.operator.here(*ALL, f"--how={how}")

    assert (completed.status, completed.stdout) == (3, "")
    pair.assert_mismatch_error(completed.stderr)
    assert pair.operator.lines == []
    assert (contents(pair.ours), contents(pair.theirs)) == before


@pytest.mark.parametrize(
    ("how", "marker", "result"),
    [
        ("revoke", b"KV/Txn", "unknown"),
        ("revoke", b"Lease/LeaseRevoke", "unknown"),
        ("release", b"KV/Txn", "unknown"),
        ("quarantine", b"KV/Txn", "unknown"),
    ],
)
def test_swap_during_a_write_journals_unknown_and_stops(
    pair: Pair, how: str, marker: bytes, result: str
) -> None:
    before = contents(pair.theirs)
    pair.swap_at(marker)
    completed = pair.operator.here("--format=json", *ALL, f"--how={how}")

    assert completed.status == 3
    pair.assert_mismatch_error(completed.stderr.splitlines(keepends=True)[-1])
    assert [target["result"] for target in completed.targets] == [result]
    assert completed.document["treatment"]["untouched"] == 1
    assert [line["line"] for line in pair.operator.lines] == ["intent", "outcome"]
    assert pair.operator.lines[1]["result"] == result
    assert contents(pair.theirs) == before


@pytest.mark.parametrize("how", ["revoke", "release"])
def test_swap_before_a_write_journals_failed_and_writes_nothing(pair: Pair, how: str) -> None:
    before = contents(pair.ours), contents(pair.theirs)
    pair.swap_after_intent()
    completed = pair.operator.here("--format=json", *ALL, f"--how={how}")

    assert completed.status == 3
    pair.assert_mismatch_error(completed.stderr.splitlines(keepends=True)[-1])
    assert [target["result"] for target in completed.targets] == ["failed"]
    assert [line.get("result") for line in pair.operator.lines] == [None, "failed"]
    assert (contents(pair.ours), contents(pair.theirs)) == before


def test_swap_before_quarantine_grants_no_lease(pair: Pair) -> None:
    before = contents(pair.ours), contents(pair.theirs)
    pair.swap_after_intent()
    completed = pair.operator.here("--format=json", *ALL, "--how=quarantine")

    assert completed.status == 3
    assert [line.get("result") for line in pair.operator.lines] == [None, "failed"]
    pair.assert_mismatch_error(completed.stderr)
    assert (contents(pair.ours), contents(pair.theirs)) == before


def test_swap_between_targets_reports_the_first_and_stops(pair: Pair) -> None:
    before = contents(pair.theirs)
    running = pair.operator.start("--format=json", *ALL, "--pause=3s")
    assert running.stderr is not None
    assert "1 of 2" in running.stderr.readline()
    pair.swap()
    completed = finish(running)

    assert completed.status == 3
    pair.assert_mismatch_error(completed.stderr)
    assert [target["result"] for target in completed.targets] == ["done"]
    assert (
        f"belongs to etcd cluster {pair.their_id:x}" in completed.document["treatment"]["stopped"]
    )
    assert [line["line"] for line in pair.operator.lines] == ["intent", "outcome"]
    assert contents(pair.theirs) == before


@pytest.mark.slow
def test_swap_during_verify_reports_targets_but_no_relapse(pair: Pair) -> None:
    running = pair.operator.start("--format=json", *ALL, "--pause=0s", "--verify=1m")
    assert running.stderr is not None
    assert any("Verifying for" in line for line in running.stderr)
    pair.swap()
    completed = finish(running)

    assert completed.status == 3
    pair.assert_mismatch_error(completed.stderr)
    assert [target["result"] for target in completed.targets] == ["done", "done"]
    assert completed.document["treatment"]["relapses"] == []


def test_saved_plan_for_another_cluster_is_refused(pair: Pair) -> None:
    plan = pair.directory / "plan.json"
    words = (*WHERE, "--whole-prefix", "--window=0", "--no-history")
    assert pair.operator.here(*words, "--plan", str(plan)).status == 0
    before = contents(pair.theirs)
    pair.relay.upstream = pair.theirs.address
    completed = pair.operator.here("--from-plan", str(plan), "--yes")

    assert completed.status == 3
    pair.assert_mismatch_error(completed.stderr)
    assert "but the plan is for cluster" in completed.stderr
    assert (pair.operator.lines, contents(pair.theirs)) == ([], before)


def quarantined(pair: Pair) -> str:
    """Quarantine the locks and return the first journal entry ID."""
    done = pair.operator.revoke(*ALL, "--how=quarantine", "--quarantine-for=10m")
    assert done.status == 0
    return str(done.targets[0]["entry"])


def test_swap_during_undo_journals_unknown_and_undo_can_be_retried(pair: Pair) -> None:
    entry = quarantined(pair)
    before, lines = contents(pair.theirs), len(pair.operator.lines)
    pair.swap_at(b"KV/Txn")
    completed = pair.operator.revoke("--undo", entry)

    assert (completed.status, completed.document["result"]) == (3, "unknown")
    pair.assert_mismatch_error(completed.stderr)
    assert [line["line"] for line in pair.operator.lines[lines:]] == ["intent", "outcome"]
    assert contents(pair.theirs) == before

    pair.relay.on_request = lambda _: None
    pair.relay.upstream = pair.ours.address
    assert pair.operator.revoke("--undo", entry).status == 0


def test_undo_in_another_cluster_is_refused(pair: Pair) -> None:
    entry = quarantined(pair)
    before, lines = contents(pair.theirs), pair.operator.lines
    pair.relay.upstream = pair.theirs.address
    completed = pair.operator.revoke("--undo", entry)

    assert (completed.status, completed.stdout) == (3, "")
    pair.assert_mismatch_error(completed.stderr)
    assert f"but entry {entry} of the journal is for cluster" in completed.stderr
    assert (pair.operator.lines, contents(pair.theirs)) == (lines, before)


def revoked(pair: Pair) -> str:
    """Revoke the locks and return the first journal entry ID."""
    done = pair.operator.revoke(*ALL)
    assert done.status == 0
    return str(done.targets[0]["entry"])


@pytest.mark.parametrize("marker", [b"KV/Range", b"Lease/LeaseTimeToLive", b"KV/Txn"])
def test_swap_during_restore_writes_nothing_to_the_other_cluster(pair: Pair, marker: bytes) -> None:
    entry = revoked(pair)
    before, lines = contents(pair.theirs), len(pair.operator.lines)
    pair.swap_at(marker)
    completed = pair.operator.here(entry, "--yes", command="journal restore")

    assert completed.status == 3
    pair.assert_mismatch_error(completed.stderr)
    written = [line["line"] for line in pair.operator.lines[lines:]]
    assert written == ([] if marker == b"KV/Range" else ["intent", "outcome"])
    assert contents(pair.theirs) == before


def test_swap_at_restore_prompt_writes_nothing(pair: Pair) -> None:
    entry = revoked(pair)
    before, lines = contents(pair.theirs), pair.operator.lines
    controller, terminal = pty.openpty()
    args = ("journal", "restore", entry, "--endpoints", pair.relay.address)
    with subprocess.Popen(
        [*PROGRAM, *args, "--journal", str(pair.operator.journal)],
        stdin=terminal,
        stdout=subprocess.PIPE,
        stderr=terminal,
        env=os.environ | {"COLUMNS": "200"},
    ) as process:
        os.close(terminal)
        screen = b""
        while not (b"Type " in screen and screen.endswith(b": ")):
            screen += os.read(controller, 1000)
        pair.swap()
        os.write(controller, screen.rpartition(b"Type ")[2].split()[0] + b"\n")
        process.communicate(timeout=WITHIN_S)
        screen = os.read(controller, 10_000)
    os.close(controller)

    assert process.returncode == 3
    pair.assert_mismatch_error(screen.decode().partition("\r\n")[2])
    assert (pair.operator.lines, contents(pair.theirs)) == (lines, before)


def test_restore_of_an_entry_from_another_cluster_is_refused(pair: Pair) -> None:
    journal = FileJournal(pair.operator.journal)
    journal.write(an_intent("e1", cluster_id=pair.our_id))
    journal.write(an_outcome("e1"))
    pair.relay.upstream = pair.theirs.address
    completed = pair.operator.here("e1", "--yes", command="journal restore")

    assert (completed.status, completed.stdout) == (3, "")
    pair.assert_mismatch_error(completed.stderr)


def test_failover_to_an_endpoint_of_another_cluster_exits_3(pair: Pair) -> None:
    """The second endpoint is down at first, and comes up before the first one dies."""
    both = f"{pair.ours.address},{pair.relay.address}"
    pair.relay.swap("127.0.0.1:1")
    before = watchers(pair.ours), contents(pair.theirs)
    our_id = pair.our_id
    running = Operator(pair.directory, both).start(*WHERE, "--window=1h", command="scan")
    eventually(lambda: watchers(pair.ours) > before[0], within_s=WITHIN_S)
    pair.relay.upstream = pair.theirs.address
    pair.ours.kill()
    completed = finish(running)

    assert (completed.status, completed.stdout) == (3, "")
    pair.assert_mismatch_error(completed.stderr, wanted=our_id)
    assert contents(pair.theirs) == before[1]


def test_new_cluster_on_the_same_port_exits_3(etcd_binary: Path, tmp_path: Path) -> None:
    ours = EtcdServer(tmp_path / "ours", binary=etcd_binary)
    theirs = EtcdServer(
        tmp_path / "theirs", binary=etcd_binary, flags=("--initial-cluster-token", "other")
    )
    theirs.client_port = ours.client_port
    with ours:
        acquire_locks(ours)
        our_id, before = cluster_id(ours), watchers(ours)
        operator = Operator(tmp_path, ours.address)
        running = operator.start(*WHERE, "--window=1h", command="scan")
        eventually(lambda: watchers(ours) > before, within_s=WITHIN_S)
        ours.kill()
        with theirs:
            acquire_locks(theirs)
            completed = finish(running)
            their_id = cluster_id(theirs)

    assert (completed.status, completed.stdout) == (3, "")
    assert completed.stderr.count("\n") == 1
    assert f"{ours.address} belongs to etcd cluster {their_id:x}" in completed.stderr
    assert f"is for cluster {our_id:x}" in completed.stderr
