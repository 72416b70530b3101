"""`lockdoctor revoke` against real Go lock clients."""

import itertools
import re
import subprocess
from pathlib import Path

import pytest

from lockdoctor.core.locks.leases import LeaseId, hex_id
from tests.support.commands.revoke import Operator, field_bytes, finish
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run
from tests.support.lock_clients import GoClient, eventually
from tests.support.programs import installed

pytestmark = [pytest.mark.etcd, pytest.mark.timeout(300)]

TTL_S = 2
LIMIT = "--max-hold=1s"


@pytest.fixture
def etcd(new_etcd: EtcdServer) -> EtcdServer:
    """These tests expect the lease to be revoked, which takes a replay of the whole history."""
    return new_etcd


@pytest.fixture
def operator(etcd: EtcdServer, tmp_path: Path) -> Operator:
    """An operator who runs commands against `etcd`."""
    return Operator(tmp_path, etcd.endpoint)


def prefix_flags(prefix: bytes) -> tuple[bytes | str, ...]:
    return (b"--prefix", prefix, LIMIT)


def keys(server: EtcdServer, prefix: bytes) -> dict[bytes, int]:
    """Return the lease ID of each key under the prefix."""

    async def read() -> dict[bytes, int]:
        async with connected(server.endpoint) as cluster:
            return {key.key: key.lease_id for key in (await cluster.keys(prefix)).keys}

    return run(read())


def put(server: EtcdServer, key: bytes, lease: str) -> None:
    """Write a key attached to an existing lease."""

    async def write() -> None:
        async with writing(server.address) as writer:
            await writer.put(key, b"value", int(lease, 16))

    run(write())


def delete(server: EtcdServer, key: bytes) -> None:
    """Delete a key, as its client does when it unlocks."""

    async def write() -> None:
        async with writing(server.address) as writer:
            await writer.delete(key)

    run(write())


@pytest.mark.go
def test_revoking_leaked_holder_hands_the_lock_to_the_first_waiter(
    go: GoClient, etcd: EtcdServer, prefix: bytes, operator: Operator
) -> None:
    name = prefix + b"orders"
    with go.start("leak", name, ttl=TTL_S) as leak:
        (locked,) = leak.wait_for("locked")
        with go.start("wait", name, ttl=TTL_S) as first:
            first.wait_for("session")
            eventually(lambda: len(keys(etcd, name)) == 2, within_s=10)
            with go.start("wait", name, ttl=TTL_S) as second:
                second.wait_for("session")
                planned = operator.revoke(*prefix_flags(prefix))
                assert (planned.status, planned.document["treatment"]) == (0, None)
                assert len(keys(etcd, name)) == 3
                assert operator.lines == []

                done = operator.revoke(*prefix_flags(prefix), "--yes")
                (acquired,) = first.wait_for("locked")
                leak.wait_for("ended")

    (target,) = done.targets
    assert (done.status, target["result"], target["lease"]) == (0, "done", locked["lease"])
    assert field_bytes(target["queues"][0], "holder") == acquired["key"].encode()
    assert target["queues"][0]["was_next"]
    assert 0 < target["took_s"] < 30
    assert not any(event["event"] == "locked" for event in second.events)
    intent, outcome = operator.lines
    assert (intent["line"], intent["lease"]) == ("intent", locked["lease"])
    assert (outcome["line"], outcome["result"]) == ("outcome", "done")
    assert operator.journal.stat().st_mode & 0o777 == 0o600


@pytest.mark.slow
@pytest.mark.go
def test_release_deletes_the_key_and_keeps_the_session_alive(
    go: GoClient, etcd: EtcdServer, prefix: bytes, operator: Operator
) -> None:
    with go.start("leak", prefix + b"orders", ttl=TTL_S) as leak:
        (locked,) = leak.wait_for("locked")
        assert operator.revoke(*prefix_flags(prefix), "--yes", "--how=release").status == 0

        assert keys(etcd, prefix) == {}
        assert lease_exists(etcd, locked["lease"])
        assert not any(event["event"] == "ended" for event in leak.events)


@pytest.mark.slow
@pytest.mark.go
def test_quarantine_blocks_waiters_until_it_expires_and_can_be_undone(
    go: GoClient, etcd: EtcdServer, prefix: bytes, operator: Operator
) -> None:
    name = prefix + b"orders"
    with go.start("leak", name, ttl=TTL_S) as leak:
        (locked,) = leak.wait_for("locked")
        with go.start("wait", name, ttl=TTL_S) as waiter:
            waiter.wait_for("session")
            eventually(lambda: len(keys(etcd, name)) == 2, within_s=10)
            held = locked["key"].encode()
            quarantined = operator.revoke(
                *prefix_flags(prefix), "--yes", "--how=quarantine", "--quarantine-for=60s"
            )
            assert keys(etcd, name)[held] != int(locked["lease"], 16)
            undone = operator.revoke("--undo", quarantined.targets[0]["entry"])
            assert (undone.status, undone.document["result"]) == (0, "done")
            assert keys(etcd, name)[held] == int(locked["lease"], 16)
            assert not any(event["event"] == "locked" for event in waiter.events)

            operator.revoke(
                *prefix_flags(prefix), "--yes", "--how=quarantine", "--quarantine-for=2s"
            )
            waiter.wait_for("locked")
            assert lease_exists(etcd, locked["lease"])


@pytest.mark.go
def test_lease_with_outside_keys_needs_include_outside_keys(
    go: GoClient, etcd: EtcdServer, prefix: bytes, operator: Operator
) -> None:
    outside = b"/elsewhere" + prefix
    with go.start("leak", prefix + b"orders", ttl=TTL_S) as leak:
        (locked,) = leak.wait_for("locked")
        put(etcd, outside, locked["lease"])
        refused = operator.revoke(*prefix_flags(prefix), "--yes")
        assert (refused.status, refused.refused) == (1, ["outside-keys"])
        assert outside in keys(etcd, outside)
        assert operator.lines == []

        done = operator.revoke(*prefix_flags(prefix), "--yes", "--include-outside-keys")
        assert (done.status, done.targets[0]["result"]) == (0, "done")
        assert keys(etcd, outside) == {}


@pytest.mark.go
def test_saved_plan_is_refused_after_the_holder_changes(
    go: GoClient, etcd: EtcdServer, prefix: bytes, operator: Operator, tmp_path: Path
) -> None:
    name, plan = prefix + b"orders", str(tmp_path / "plan.json")
    with go.start("leak", name, ttl=TTL_S) as leak:
        (locked,) = leak.wait_for("locked")
        assert operator.revoke(*prefix_flags(prefix), "--plan", plan).status == 0
        assert (tmp_path / "plan.json").stat().st_mode & 0o777 == 0o600
        with go.start("wait", name, ttl=TTL_S) as other:
            other.wait_for("session")
            eventually(lambda: len(keys(etcd, name)) == 2, within_s=10)
            delete(etcd, locked["key"].encode())
            (acquired,) = other.wait_for("locked")
            refused = operator.revoke("--from-plan", plan, "--yes")
            now = keys(etcd, name)

    (target,) = refused.targets
    assert (refused.status, target["result"]) == (1, "refused")
    assert {item["kind"] for item in target["changed"]} == {"key-gone", "holder-changed"}
    assert list(now) == [acquired["key"].encode()]
    assert operator.lines == []


@pytest.mark.slow
@pytest.mark.go
def test_verify_reports_a_relapse_on_a_new_lease(
    go: GoClient, prefix: bytes, operator: Operator
) -> None:
    name = prefix + b"orders"
    with go.start("relapse", name, ttl=TTL_S) as leak:
        leak.wait_for("locked")
        done = operator.revoke(*prefix_flags(prefix), "--yes", "--verify=30s")
        leak.wait_for("locked", 2)

    assert done.status == 1
    (relapse,) = done.document["treatment"]["relapses"]
    assert (field_bytes(relapse, "lock"), relapse["was_waiting"]) == (name, False)
    assert relapse["renewals"] >= 1


@pytest.mark.slow
@pytest.mark.go
def test_result_is_printed_before_verify_reports_still_blocking(
    go: GoClient, etcd: EtcdServer, prefix: bytes, operator: Operator
) -> None:
    name = prefix + b"orders"
    with go.start("leak", name, ttl=TTL_S) as leak:
        leak.wait_for("locked")
        with go.start("leak", name, ttl=TTL_S), go.start("leak", name, ttl=TTL_S):
            eventually(lambda: len(keys(etcd, name)) == 3, within_s=30)
            running = operator.start(name, "--verdict=blocking", "--yes", "--verify=6s")
            before = list(itertools.takewhile(lambda line: "Verifying" not in line, running.stdout))
            assert running.poll() is None
            assert any(line.startswith("Revoked lease ") for line in before)
            done = finish(running)

    assert done.status == 1
    assert done.stdout.startswith("STILL BLOCKING")


@pytest.mark.slow
def test_plan_names_the_holder_log_but_does_not_save_it(
    etcd: EtcdServer, prefix: bytes, operator: Operator, tmp_path: Path
) -> None:
    name, log = prefix + b"orders", tmp_path / "holder.log"
    command = [installed("etcdctl", "etcd-client"), f"--endpoints={etcd.endpoint}", "lock", name]
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as holder:
        try:
            eventually(log.read_text, within_s=30)
            flags = name, "--dry-run", "--force", f"--pid={holder.pid}"
            plan, saved = operator.here(*flags), operator.here(*flags, "--format=json")
        finally:
            holder.kill()

    assert f"Log:{log}" in "".join(plan.stdout.split())
    assert f"pid {holder.pid}" in saved.stdout
    assert log.name not in saved.stdout


@pytest.mark.slow
@pytest.mark.go
def test_plan_names_the_holder_process(go: GoClient, prefix: bytes, operator: Operator) -> None:
    with go.start("leak", prefix + b"orders", ttl=TTL_S) as leak:
        leak.wait_for("locked")
        plan = operator.here(prefix + b"orders", "--dry-run", f"--pid={leak._process.pid}")

    assert re.search(rf"^Holder: .*\(pid {leak._process.pid}\b", plan.stdout, re.MULTILINE), (
        plan.stdout
    )


@pytest.mark.slow
@pytest.mark.go
def test_thousand_sessions_are_revoked_except_one_that_gained_a_key(
    lockclient: Path, etcd_binary: Path, tmp_path: Path
) -> None:
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server:
        operator = Operator(tmp_path, server.endpoint)
        plan = str(tmp_path / "plan.json")
        with GoClient(lockclient, server.endpoint).start("pool", ttl=12, n=1000) as pool:
            pool.wait_for("session", 1000)
            planned = operator.revoke("--sessions", "--force", "--max=2000", "--plan", plan)
            lease_in_use = planned.planned[500]["lease"]
            put(server, b"/late", lease_in_use)
            done = operator.revoke("--from-plan", plan, "--yes", "--pause=1ms")

        results = [target["result"] for target in done.targets]
        assert (results.count("done"), results.count("refused")) == (999, 1)
        assert keys(server, b"/late") == {b"/late": int(lease_in_use, 16)}
        assert len(operator.lines) == 2 * 999


def lease_exists(server: EtcdServer, lease: str) -> bool:
    """Return whether a lease exists."""

    async def read() -> bool:
        async with connected(server.endpoint) as cluster:
            return int(lease, 16) in (await cluster.leases()).lease_ids

    return run(read())


@pytest.mark.go
def test_revoke_by_lock_name_leaves_other_leaks_alone(
    go: GoClient, etcd: EtcdServer, prefix: bytes, operator: Operator
) -> None:
    name, other = prefix + b"orders", prefix + b"mail"
    with go.start("leak", name, ttl=TTL_S) as leak, go.start("leak", other, ttl=TTL_S) as stays:
        (locked,) = leak.wait_for("locked")
        (kept,) = stays.wait_for("locked")
        done = operator.revoke(name, LIMIT, "--yes")
        now = keys(etcd, prefix)

    assert [item["lease"] for item in done.planned] == [locked["lease"]]
    assert (done.status, done.targets[0]["result"]) == (0, "done")
    assert list(now) == [kept["key"].encode()]


def test_truncated_lease_id_is_an_error_but_revoked_lease_is_not(
    etcd: EtcdServer, prefix: bytes, operator: Operator
) -> None:
    """A truncated ID must not be reported as already gone, because its lock still blocks."""

    async def lock() -> LeaseId:
        async with writing(etcd.address) as writer:
            lease = await writer.grant(600)
            await writer.put(prefix + b"orders/%x" % lease, lease_id=lease)
            return lease

    async def end(lease: LeaseId) -> None:
        async with writing(etcd.address) as writer:
            await writer.revoke(lease)

    lease = run(lock())
    for where in ((), prefix_flags(prefix)):
        args = ("--window=0", "--yes", "--verdict=suspected-leak", *where)
        truncated = operator.here(*args, hex_id(lease)[:-2])
        assert (truncated.status, truncated.stdout) == (3, "")
        assert "Did you mean lease " in truncated.stderr
    run(end(lease))

    ended = operator.revoke("--window=0", hex_id(lease))
    assert (ended.status, ended.refused) == (0, ["lease-gone-already"])
