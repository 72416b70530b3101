"""Verdicts and remediation for keys that are not plain locks: registrations and elections."""

import contextlib
import io
import json
import re
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from lockdoctor.cli.main import main
from lockdoctor.commands.demo.clients import LockClient, Mutex
from tests.support.commands.check import Checked, Checker
from tests.support.commands.revoke import Operator
from tests.support.commands.scan import Scanned, scan
from tests.support.etcd.renewed_keys import put
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import etcdctl_lock

pytestmark = [pytest.mark.etcd, pytest.mark.timeout(180)]

TTL_S = 3
"""The shortest TTL that a client still renews in time on a busy machine."""
LIMIT = "--max-hold=1s"
LATER_S = 330.0


@pytest.fixture
def client(etcd: EtcdServer) -> Iterator[LockClient]:
    """A client that keeps its leases alive."""
    client = LockClient(etcd.address)
    yield client
    client.close()


@pytest.fixture
def checker(etcd: EtcdServer, prefix: bytes, tmp_path: Path) -> Checker:
    """A checker for this test's prefix."""
    return Checker(endpoint=etcd.endpoint, prefix=prefix, history=tmp_path / "history.sqlite3")


@pytest.fixture
def operator(etcd: EtcdServer, tmp_path: Path) -> Operator:
    """An operator who runs commands against the shared etcd."""
    return Operator(tmp_path, etcd.endpoint)


def current_value(client: LockClient, key: bytes) -> bytes | None:
    """Return the current value of a key."""
    current: bytes | None = client.etcd.get(key)[0]
    return current


def policy_flags(directory: Path, prefix: bytes, *extra_lines: str) -> tuple[str, ...]:
    """Write a config that allows revoking under the prefix after two runs; return its flags."""
    lines = (
        "[[prefix]]",
        f'prefix = "{prefix.decode()}"',
        'max_hold = "1s"',
        'treat = "revoke"',
        'treat_min_held = "1s"',
        "treat_min_runs = 2",
        *extra_lines,
    )
    config = directory / "lockdoctor.toml"
    config.write_text("\n".join(lines) + "\n")
    return ("--config", str(config), "--journal", str(directory / "journal.jsonl"), "--no-sessions")


def run_treat_checks(checker: Checker, flags: tuple[str, ...]) -> list[Checked]:
    """Run `check --treat` often enough for a leak to be remediated."""
    results = []
    for _ in range(4):
        results.append(checker.here("--treat", *flags))
        time.sleep(TTL_S + 0.5)
    return results


def test_renewed_key_of_unknown_kind_is_never_remediated(
    checker: Checker, client: LockClient, tmp_path: Path
) -> None:
    """An empty value on a renewed lease may be a lock or a service registration."""
    key = checker.prefix + b"dubbo/svc/providers/x"
    put(client, key, ttl_s=TTL_S)
    results = run_treat_checks(checker, policy_flags(tmp_path, checker.prefix))

    assert not (tmp_path / "journal.jsonl").exists()
    assert [result.status for result in results] == [0] * 4, results[-1].stdout
    assert current_value(client, key) == b""


@pytest.mark.slow
def test_key_configured_as_a_lock_is_remediated(
    checker: Checker, client: LockClient, tmp_path: Path
) -> None:
    key = checker.prefix + b"dubbo/svc/providers/x"
    put(client, key, ttl_s=TTL_S)
    results = run_treat_checks(checker, policy_flags(tmp_path, checker.prefix, 'kind = "lock"'))

    assert current_value(client, key) is None
    assert [result for result in results if " treated=1;" in result.line], results[-1].stdout


def test_treat_without_max_hold_warns_that_it_has_no_limit(
    checker: Checker, tmp_path: Path
) -> None:
    flags = policy_flags(tmp_path, checker.prefix)
    config = tmp_path / "lockdoctor.toml"
    config.write_text(config.read_text().replace('max_hold = "1s"\n', ""))

    refused = checker.here("--treat", *flags)

    assert (refused.status, "without a limit" in refused.line) == (0, True)
    assert checker.here("--treat", "--max-hold=1s", *flags).status == 0


def test_single_key_registrations_are_undetermined_and_not_revoked(
    client: LockClient, etcd: EtcdServer, prefix: bytes, operator: Operator
) -> None:
    workers = client.open_session(TTL_S).lease_id
    for number in range(12):
        client.etcd.put(prefix + b"workers/w%d" % number, b"", lease=workers)
    put(client, prefix + b"agents/alive/10.0.0.0", ttl_s=TTL_S)
    put(client, prefix + b"agents/uuid", str(uuid.uuid4()).encode(), ttl_s=TTL_S)
    (agent,) = [prefix + b"agents/uuid"]

    scanned = scan(etcd.endpoint, prefix, LIMIT)
    planned = operator.revoke(b"--prefix", prefix, LIMIT)
    forced = operator.revoke(b"--prefix", prefix, LIMIT, "--force", b"--lock-key", agent)
    as_lock = operator.revoke(b"--prefix", prefix, LIMIT, "--kind=lock", b"--lock-key", agent)

    assert (scanned.status, scanned.findings) == (0, [])
    assert set(scanned.verdicts.values()) == {"undetermined"}
    assert len(scanned.verdicts) == 14
    assert (planned.planned, planned.refused) == ([], [])
    assert (forced.planned, forced.refused) == ([], ["kind-unknown"])
    assert [target["verdict"] for target in as_lock.planned] == ["leaked-lock"]


def test_election_leader_without_lease_is_eternal_lock(
    client: LockClient, etcd: EtcdServer, prefix: bytes
) -> None:
    name = prefix + b"leader"
    leader = Mutex(client.open_session(TTL_S), name, b"node-a")
    leader.enqueue()
    client.etcd.put(leader.key, b"node-a")
    for candidate in (b"node-b", b"node-c"):
        Mutex(client.open_session(TTL_S), name, candidate).enqueue()

    result = scan(etcd.endpoint, prefix, "--window=0")

    _assert_eternal_lock(result, leader.key, waiters=2)


def test_node_election_leader_without_lease_is_eternal_lock(
    client: LockClient, etcd: EtcdServer, prefix: bytes
) -> None:
    """The Node.js client writes the lease ID in decimal."""
    election = prefix + b"election/cron/"
    put(client, election + b"123", b"host-1")
    second = client.open_session(TTL_S).lease_id
    client.etcd.put(election + b"%d" % second, b"host-2", lease=second)

    _assert_eternal_lock(scan(etcd.endpoint, prefix, "--window=0"), election + b"123", waiters=1)


def test_vitess_holder_without_lease_is_eternal_lock(
    client: LockClient, etcd: EtcdServer, prefix: bytes, operator: Operator
) -> None:
    """The waiter is not leaked, and the keyspace record next to the lock is plain data."""
    keyspace = prefix + b"keyspaces/main/"
    put(client, keyspace + b"Keyspace", b"\x0a\x04main")
    put(client, keyspace + b"locks/123", b"{}")
    waiter = client.open_session(TTL_S).lease_id
    client.etcd.put(keyspace + b"locks/%d" % waiter, b"{}", lease=waiter)

    result = scan(etcd.endpoint, prefix, LIMIT)
    planned = operator.revoke(b"--prefix", prefix, LIMIT, "--verdict=eternal-lock")

    _assert_eternal_lock(result, keyspace + b"locks/123", waiters=1)
    assert set(result.verdicts) == {keyspace[:-1]}
    assert [gap["what"] for gap in result.document["unseen"]] == ["keys without a lease"]
    assert [target["holds"][0]["key"] for target in planned.planned] == [
        (keyspace + b"locks/123").decode()
    ]


def test_patroni_leader_without_lease_is_eternal_lock(
    client: LockClient, etcd: EtcdServer, prefix: bytes, operator: Operator
) -> None:
    """Patroni's other keys are plain data, and must never be offered for deletion."""
    scope = prefix + b"service/pg/"
    state = (b"config", b"initialize", b"history", b"status", b"sync", b"failover")
    for name in state:
        put(client, scope + name, b"{}")
    member = {"conn_url": "postgres://b:5432/postgres", "api_url": "http://b:8008/patroni"}
    put(client, scope + b"members/node-b", json.dumps(member).encode(), TTL_S)
    put(client, scope + b"leader", b"node-a")

    result = scan(etcd.endpoint, prefix, "--window=0")
    table = scan(etcd.endpoint, prefix, "--window=0", "--format=table").stdout
    eternal = ("--window=0", "--verdict=eternal-lock", "--kind=lock")
    by_prefix = operator.revoke(b"--prefix", prefix, *eternal)
    planned = operator.revoke(b"--lock-key", scope + b"leader", *eternal)

    _assert_eternal_lock(result, scope + b"leader", waiters=0)
    assert not [name for name in state if (scope + name).decode() in table]
    assert (by_prefix.planned, by_prefix.refused) == ([], ["product-keys"])
    keys = [hold["key"] for target in planned.planned for hold in target["holds"]]
    assert keys == [(scope + b"leader").decode()]


def _assert_eternal_lock(result: Scanned, key: bytes, *, waiters: int) -> None:
    """Assert that the only finding is an eternal lock on this key, with this many waiters."""
    (finding,) = result.document["findings"]
    evidence_by_kind: dict[str, Any] = {
        evidence["kind"]: evidence for evidence in finding["evidence"]
    }

    assert (finding["verdict"], finding["severity"]) == ("eternal-lock", "critical")
    assert (finding["confidence"], finding["leases"]) == ("proven", [])
    assert finding["key"] == key.decode()
    assert evidence_by_kind.get("waiting", {"waiters": 0})["waiters"] == waiters
    assert result.status == 1


def plan_here(checker: Checker, *flags: str) -> dict[str, Any]:
    """Plan a revoke from the checks' history, in this process so that the patched clock applies."""
    target_flags = (
        "--endpoints",
        checker.endpoint,
        "--prefix-hex",
        checker.prefix.hex(),
        "--window=0",
    )
    file_flags = ("--history", str(checker.history), "--journal", f"{checker.history}.jsonl")
    out = io.StringIO()
    with contextlib.redirect_stdout(out):
        assert main(["revoke", "--format=json", *target_flags, *file_flags, *flags]) == 0
    plan: dict[str, Any] = json.loads(out.getvalue())["plan"]
    return plan


def test_long_job_is_leaked_only_with_max_hold(
    etcdctl: Path,
    etcd: EtcdServer,
    checker: Checker,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Two checks 5m30s apart, simulated by advancing the clock, see one `etcdctl lock` job."""
    name = checker.prefix + b"backup"
    with etcdctl_lock(etcdctl, etcd.endpoint, name.decode(), ttl=10) as job:
        job.wait_for("locked")
        first = checker.here("--no-sessions")
        ahead = {
            "time": lambda: time.time() + LATER_S,
            "clock_gettime": lambda clock: time.clock_gettime(clock) + LATER_S,
        }
        # Patch only lockdoctor's clock: gRPC reads the wall clock for its deadlines.
        monkeypatch.setattr("lockdoctor.runtime.clock.time", SimpleNamespace(**vars(time) | ahead))
        second = checker.here("--no-sessions")
        document = json.loads(checker.here("--no-sessions", "--format=json").stdout)
        limited = checker.here("--no-sessions", "--max-hold=5m")
        planned = plan_here(checker)
        by_limit = plan_here(checker, "--max-hold=5m")

    assert (first.status, second.status) == (3, 0), second.stdout
    assert second.line.startswith("LOCKDOCTOR OK")
    assert re.search(rf"{name.decode()} .*\b5m3\ds", second.line)
    (lock,) = document["locks"]
    assert (lock["verdict"], lock["severity"], document["findings"]) == ("suspected-leak", "ok", [])
    assert (limited.status, " leaked=1;" in limited.line) == (1, True), limited.stdout
    assert (planned["targets"], planned["unnamed"]) == ([], {"suspected-leak": 1})
    assert [target["verdict"] for target in by_limit["targets"]] == ["leaked-lock"]
