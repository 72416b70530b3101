"""Built-in and custom recipes, and `show --explain-kind`, against a real etcd."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

import lockdoctor.etcd.protos  # noqa: F401  # makes etcd3 load on today's protobuf
from tests.support.commands.revoke import Operator, field_bytes
from tests.support.commands.scan import run_in_process, scan
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import eventually

import etcd3  # isort: skip

pytestmark = [pytest.mark.etcd, pytest.mark.timeout(120)]

CONFIG = b'{"ttl": 30, "loop_wait": 10, "retry_timeout": 10}'
CUSTOM_RECIPE = """\
[[recipe]]
name = "tasks"
match = "{root:path}/tasks/{lock}/{worker}"
holder = "lowest-create-revision"
kind = "lock"
"""


@pytest.fixture
def client(etcd: EtcdServer) -> Any:
    """A python-etcd3 client."""
    host, port = etcd.address.split(":")
    return etcd3.client(host=host, port=int(port), timeout=10)


def explain_kind(etcd: EtcdServer, key: bytes, *flags: str) -> dict[str, Any]:
    args = ["show", key.decode(), "--explain-kind", "--format", "json", *flags]
    result = run_in_process([*args, "--endpoints", etcd.endpoint])
    assert result["status"] == 0, result["stderr"]
    document: dict[str, Any] = json.loads(result["stdout"])
    return document


def test_patroni_leader_without_lease_is_the_only_finding(
    etcd: EtcdServer, client: Any, prefix: bytes
) -> None:
    scope = prefix + b"service/pg/"
    for name, value in (
        (b"leader", b"node-a"),
        (b"config", CONFIG),
        (b"initialize", b"7301234567890123456"),
        (b"status", b'{"optime": 1}'),
        (b"sync", b'{"leader": "node-a"}'),
    ):
        client.put(scope + name, value)
    result = scan(etcd.endpoint, prefix, "--window", "0")
    finding = result.finding("eternal-lock")

    assert (finding["severity"], finding["confidence"]) == ("critical", "proven")
    assert result.findings == ["eternal-lock"]
    assert list(result.verdicts) == [scope + b"leader"]
    explanation = explain_kind(etcd, scope + b"leader")
    assert (explanation["taken_by"], explanation["kind"], explanation["kind_basis"]) == (
        "patroni",
        "election",
        "layout",
    )
    assert explain_kind(etcd, scope + b"sync")["kind"] == "data"


def test_custom_recipe_turns_unknown_keys_into_a_lock(
    etcd: EtcdServer, client: Any, prefix: bytes, tmp_path: Path
) -> None:
    file = tmp_path / "lockdoctor.toml"
    file.write_text(CUSTOM_RECIPE)
    first, second = client.lease(60), client.lease(60)
    client.put(prefix + b"tasks/mail/b", b"x", lease=first)
    client.put(prefix + b"tasks/mail/a", b"x", lease=second)
    known = scan(etcd.endpoint, prefix, "--window", "0", "--config", str(file))
    lock = known.lock(prefix + b"tasks/mail")

    assert (lock["recipe"], lock["kind"], len(lock["waiters"])) == ("tasks", "lock", 1)
    assert lock["holder"]["key"].endswith("/b")
    unknown = scan(etcd.endpoint, prefix, "--window", "0")
    assert {lock["kind"] for lock in unknown.document["locks"]} == {"unknown"}
    explanation = explain_kind(etcd, prefix + b"tasks/mail/a", "--config", str(file))
    assert (explanation["taken_by"], explanation["kind_basis"]) == ("tasks", "own-recipe")


@contextmanager
def renewed(lease: Any, every_s: float = 0.5) -> Iterator[None]:
    """Keep a lease alive in the background, like a client whose job hangs."""
    stop = threading.Event()

    def renew() -> None:
        while not stop.wait(every_s):
            lease.refresh()

    thread = threading.Thread(target=renew, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def first(client: Any, queue_prefix: bytes, order: str) -> bytes | None:
    """Return the key that clients treat as the holder: the one with the lowest revision."""
    queue = [(getattr(meta, order), meta.key) for _, meta in client.get_prefix(queue_prefix)]
    return min(queue)[1] if queue else None


@pytest.mark.slow
@pytest.mark.parametrize(("order", "writes"), [("create_revision", "ba"), ("mod_revision", "aba")])
def test_revoking_a_custom_recipe_leak_hands_the_lock_to_the_waiter(
    etcd: EtcdServer, client: Any, prefix: bytes, tmp_path: Path, order: str, writes: str
) -> None:
    file = tmp_path / "lockdoctor.toml"
    file.write_text(CUSTOM_RECIPE.replace("create-revision", order.replace("_", "-")))
    operator, queue_prefix = Operator(tmp_path, etcd.endpoint), prefix + b"tasks/mail/"
    leases = {"a": client.lease(2), "b": client.lease(2)}
    flags = ("--config", str(file), "--max-hold=1s")
    target_flags = (b"--prefix", prefix, *flags)
    with renewed(leases["a"]), renewed(leases["b"]):
        for worker in writes:
            client.put(queue_prefix + worker.encode(), b"x", lease=leases[worker])
        result = scan(etcd.endpoint, prefix, *flags)
        assert result.lock(queue_prefix[:-1])["verdict"] == "leaked-lock"
        quarantine = operator.revoke(*target_flags, "--how=quarantine")
        planned = operator.revoke(*target_flags)
        assert first(client, queue_prefix, order) == queue_prefix + b"b"
        done = operator.revoke(*target_flags, "--yes", "--verify=1s")
        eventually(lambda: first(client, queue_prefix, order) == queue_prefix + b"a", within_s=10)

    lost_place = ["loses-place"] if order == "mod_revision" else []
    assert quarantine.refused == lost_place
    (hold,) = planned.planned[0]["holds"]
    assert (field_bytes(hold, "key"), field_bytes(hold, "next")) == (
        queue_prefix + b"b",
        queue_prefix + b"a",
    )
    (target,) = done.targets
    assert (done.status, target["result"]) == (0, "done")
    assert field_bytes(target["queues"][0], "holder") == queue_prefix + b"a"
    assert target["queues"][0]["was_next"]
