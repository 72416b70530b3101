"""`lockdoctor guard` and locks that expire while its command runs, on a real etcd."""

import asyncio
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from jsonschema import Draft202012Validator

from lockdoctor.cli.main import main
from lockdoctor.etcd.protos import rpc
from lockdoctor.output.json.schemas import schema_text
from tests.support.etcd.connections import denied_ranges, watchers, writing
from tests.support.etcd.relay import Relay
from tests.support.etcd.servers import EtcdServer
from tests.support.etcd.writer import Writer
from tests.support.go_programs import apply_fix
from tests.support.lock_clients import eventually
from tests.support.paths import CLIENTS, ROOT

pytestmark = [pytest.mark.etcd, pytest.mark.slow]

PYTHON_SUITE = """
import os, sys, time
import lockdoctor.etcd.protos
import etcd3
host, port = os.environ["ETCD_ENDPOINTS"].split(":")
client = etcd3.client(host=host, port=int(port))
locks = [client.lock(name, ttl=5) for name in ("brief", "late", "refreshed", "orders")]
brief, late, refreshed, orders = locks
for lock in locks:
    lock.acquire()
assert brief.release()
time.sleep(4.2)
assert late.release()
refreshed.refresh()
if sys.argv[1] == "fixed":
    assert orders.release()
time.sleep(1.2)
assert refreshed.release()
while client.get("/locks/orders")[0]:
    time.sleep(0.1)
"""
"""Releases three python-etcd3 locks, two of them near the TTL. Leaks a fourth unless "fixed"."""


def names(locks: list[dict[str, Any]]) -> list[str]:
    return [lock["lock"] for lock in locks]


def parse(text: str) -> Any:
    document = json.loads(text)
    Draft202012Validator(json.loads(schema_text("guard"))).validate(document)
    return document


@pytest.mark.go
@pytest.mark.timeout(600)
def test_go_suite_that_outlasts_its_leak_fails_until_the_leak_is_fixed(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    if shutil.which("go") is None:
        (pytest.fail if os.environ.get("CI") else pytest.skip)("go is not in PATH")
    story = Path(shutil.copytree(CLIENTS / "story", tmp_path / "story"))
    suite = ["go", "test", "-C", str(story), "-trimpath", "-count=1", "-vet=off", "./..."]
    args = ["guard", "--start-etcd", "--source", str(story), "-o", "json"]

    assert main([*args, "--", *suite]) == 1
    document = parse(capfd.readouterr().out)
    assert document["command_status"] == 0
    (leftover,) = document["leftovers"]
    assert (leftover["lock"], leftover["expired"]) == ("/guard/orders", True)

    (code,) = document["code"]
    apply_fix(story / "orders.go", f"add `{code['add']}` after line {code['after_line']}")
    assert main([*args, "--", *suite]) == 0
    document = parse(capfd.readouterr().out)
    assert (document["expired_locks"], document["notes"]) == ([], [])


@pytest.fixture
def python_suite(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The command line of PYTHON_SUITE. Append "leaky" or "fixed"."""
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.chdir(tmp_path)
    return ["--", sys.executable, "-c", PYTHON_SUITE]


def test_python_suite_fails_for_its_leak_but_not_for_its_releases(
    python_suite: list[str], capfd: pytest.CaptureFixture[str]
) -> None:
    args = ["guard", "--start-etcd", "-o", "json", *python_suite]

    assert main([*args, "leaky"]) == 1
    assert names(parse(capfd.readouterr().out)["leftovers"]) == ["/locks/orders"]
    assert main([*args, "fixed"]) == 0


def test_expired_lock_reaches_the_baseline_and_junit_unless_turned_off(
    python_suite: list[str], capfd: pytest.CaptureFixture[str]
) -> None:
    args = ["guard", "--start-etcd", "-o", "json", "--junit", "guard.xml", "--baseline", "known"]

    assert main([*args, "--no-fail-on-expiry", "--write-baseline", *python_suite, "leaky"]) == 0
    document = parse(capfd.readouterr().out)
    assert (document["leftovers"], names(document["expired_locks"])) == ([], ["/locks/orders"])
    assert "orders" not in Path("known").read_text()
    assert "expire" not in Path("guard.xml").read_text()

    assert main([*args, *python_suite, "leaky"]) == 1
    assert "expired lock /locks/orders" in Path("guard.xml").read_text()
    assert main([*args, "--write-baseline", *python_suite, "leaky"]) == 0
    assert Path("known").read_text().splitlines()[2:] == ["1 lock /locks/orders"]
    assert main([*args, *python_suite, "leaky"]) == 0


@pytest.fixture
def server(etcd_binary: Path, tmp_path: Path) -> Iterator[EtcdServer]:
    """An etcd that the test may stop, compact or protect."""
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as started:
        yield started


@contextmanager
def guarding(server: EtcdServer, address: str, *flags: str) -> Iterator[subprocess.Popen[str]]:
    """Start `guard` on a command that runs until its input ends, and wait for guard's watch."""
    args = ["guard", "--endpoints", address, "--prefix", "/suite/", *flags]
    with subprocess.Popen(
        [sys.executable, "-m", "lockdoctor", *args, "-o", "json", "--", "cat"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=ROOT,
        text=True,
    ) as guard:
        wait_for_watchers(server, 1)
        yield guard


def wait_for_watchers(server: EtcdServer, count: int) -> None:
    eventually(lambda: watchers(server) == count, within_s=30)


def finish(guard: subprocess.Popen[str]) -> tuple[int, list[str], bool]:
    """End the command. Return the exit status, the leftovers, and whether a gap is noted."""
    out, err = guard.communicate()
    assert err == ""
    document = parse(out)
    has_gap = document["may_have_missed_expiries"]
    assert sum("may have been missed" in note for note in document["notes"]) == has_gap
    return guard.returncode, names(document["leftovers"]), has_gap


def write(server: EtcdServer, work: Callable[[Writer], Awaitable[Any]]) -> Any:
    async def run() -> Any:
        async with writing(server.address) as writer:
            return await work(writer)

    return asyncio.run(run())


def leak(server: EtcdServer, name: str) -> None:
    """Acquire a lock, and wait until it has expired."""

    async def acquire_and_wait(writer: Writer) -> None:
        lease = await writer.grant(4)
        key = f"{name}/{lease:x}".encode()
        await writer.put(key, lease_id=lease)
        while (await writer.kv.Range(rpc.RangeRequest(key=key))).count:  # noqa: ASYNC110
            await asyncio.sleep(0.1)

    write(server, acquire_and_wait)


@pytest.mark.parametrize("leaks_afterward", [False, True])
def test_restart_changes_no_exit_status(server: EtcdServer, *, leaks_afterward: bool) -> None:
    with guarding(server, server.address) as guard:
        server.kill()
        server.start()
        if leaks_afterward:
            wait_for_watchers(server, 1)
            leak(server, "/suite/orders")

        assert finish(guard) == ((1, ["/suite/orders"], True) if leaks_afterward else (0, [], True))


@pytest.mark.parametrize("is_compacted", [False, True])
def test_lock_that_expires_while_the_watch_is_lost_is_noted_but_not_listed(
    server: EtcdServer, *, is_compacted: bool
) -> None:
    def refuse(_: bytes) -> None:
        raise ConnectionResetError

    with Relay(server.address) as relay, guarding(server, relay.address) as guard:
        forward, relay.on_request = relay.on_request, refuse
        relay.cut()
        leak(server, "/suite/unseen")
        if is_compacted:
            write(server, Writer.compact)
        relay.on_request = forward

        assert finish(guard) == (0, [], True)


def test_compaction_that_hides_no_event_is_not_noted(server: EtcdServer) -> None:
    with guarding(server, server.address) as guard:
        leak(server, "/suite/orders")
        write(server, lambda writer: writer.put(b"/suite/data"))
        write(server, Writer.compact)
        leak(server, "/suite/stock")

        assert finish(guard) == (1, ["/suite/orders", "/suite/stock"], False)


def test_role_that_loses_its_permission_for_a_while_changes_no_exit_status(
    server: EtcdServer,
) -> None:
    async def protect(writer: Writer) -> None:
        await writer.allow("ci", "secret", b"/suite/")
        await writer.allow("root", "root", None)
        await writer.demand_users()

    def change_role(method: str, request: Any) -> None:
        login = rpc.AuthenticateRequest(name="root", password="root")
        token = write(server, lambda writer: writer.auth.Authenticate(login)).token
        metadata = (("token", token),)
        write(server, lambda writer: getattr(writer.auth, method)(request, metadata=metadata))

    write(server, protect)
    with (
        Relay(server.address) as relay,
        guarding(server, relay.address, "--user", "ci:secret") as guard,
    ):
        change_role("UserRevokeRole", rpc.AuthUserRevokeRoleRequest(name="ci", role="ci"))
        relay.cut()  # etcd checks the permission only when a watch starts
        eventually(lambda: denied_ranges(server) > 1, within_s=30)
        change_role("UserGrantRole", rpc.AuthUserGrantRoleRequest(user="ci", role="ci"))

        assert finish(guard) == (0, [], True)


def test_signal_is_forwarded_at_once_while_etcd_hangs(server: EtcdServer) -> None:
    with guarding(server, server.address) as guard:
        server.freeze()
        guard.send_signal(signal.SIGTERM)

        assert guard.wait(timeout=5) == 128 + signal.SIGTERM
        assert guard.communicate() == (
            "",
            "lockdoctor: Interrupted before checking for leftovers.\n",
        )


def test_lock_that_expires_while_guard_is_suspended_is_noted(server: EtcdServer) -> None:
    with guarding(server, server.address) as guard:
        guard.send_signal(signal.SIGTSTP)
        os.waitpid(guard.pid, os.WUNTRACED)
        leak(server, "/suite/unseen")
        guard.send_signal(signal.SIGCONT)

        assert finish(guard) == (0, [], True)
