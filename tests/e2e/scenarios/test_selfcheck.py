"""`lockdoctor selfcheck` against real servers, including the role that it suggests."""

import json
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from lockdoctor.etcd.local_server import LOOPBACK, reserve_port
from lockdoctor.output.messages.suggested_commands import role_commands
from tests.support.commands.scan import run_in_process, scan
from tests.support.etcd.certificates import Authority
from tests.support.etcd.connections import writing
from tests.support.etcd.servers import EtcdServer, ServerTls
from tests.support.eventually import run

pytestmark = pytest.mark.etcd

PREFIXES = (b"/my-lock/", b"/it's got \n in it/")
USER = "--user=lockdoctor:night-shift"
PASSWORD = "night-shift"


def selfcheck(
    endpoints: str, tmp_path: Path, *flags: str, prefixes: tuple[bytes, ...] = PREFIXES[:1]
) -> tuple[int, dict[str, Any], str]:
    """Run selfcheck and return its exit status, its JSON document and all its output."""
    args = ["selfcheck", "--endpoints", endpoints, "--format", "json"]
    args += [f"--history={tmp_path / 'h'}", f"--journal={tmp_path / 'j'}"]
    args += [arg for prefix in prefixes for arg in ("--prefix-hex", prefix.hex())]
    result = run_in_process([*args, *flags])
    document = json.loads(result["stdout"]) if result["stdout"] else {}
    return result["status"], document, result["stdout"] + result["stderr"]


def states(document: dict[str, Any]) -> dict[str, str]:
    return {remark["about"]: remark["state"] for remark in document["remarks"]}


@pytest.fixture(scope="module")
def auth_etcd(
    etcd_binary: Path, etcdctl: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdServer]:
    """An etcd with authentication, the role that selfcheck suggests, and held locks."""
    with EtcdServer(tmp_path_factory.mktemp("guarded"), binary=etcd_binary) as server:
        run(_acquire_locks(server))
        commands = [
            *role_commands(PREFIXES),
            "etcdctl user add root:root",
            "etcdctl user grant-role root root",
            "etcdctl auth enable",
        ]
        for command in commands:
            _run_in_bash(
                command.replace("user add lockdoctor", f"user add lockdoctor:{PASSWORD}"),
                etcdctl,
                server,
            )
        yield server


async def _acquire_locks(server: EtcdServer) -> None:
    async with writing(server.address) as writer:
        for prefix in (*PREFIXES, b"/others/"):
            lease = await writer.grant(600)
            await writer.put(prefix + b"q/%x" % lease, lease_id=lease)


def _run_in_bash(command: str, etcdctl: Path, server: EtcdServer) -> None:
    """Run a command line in bash, as an operator who pastes it would."""
    script = f'etcdctl() {{ {shlex.quote(str(etcdctl))} --endpoints={server.endpoint} "$@"; }}\n'
    result = subprocess.run(
        ["bash", "-c", script + command], capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, f"{command}: {result.stderr}"


@pytest.mark.etcd
def test_suggested_role_passes_selfcheck_and_can_scan_every_prefix(
    auth_etcd: EtcdServer, tmp_path: Path
) -> None:
    status, _document, printed = selfcheck(auth_etcd.endpoint, tmp_path, USER, prefixes=PREFIXES)

    assert status == 0, printed
    assert PASSWORD not in printed
    for prefix in PREFIXES:
        result = scan(auth_etcd.endpoint, prefix, USER, "--window=0", "--no-history")
        assert len(result.document["locks"]) == 1
        assert not [u for u in result.document["unseen"] if u["what"] == "leases"]


@pytest.mark.etcd
def test_prefix_outside_the_role_is_a_problem(auth_etcd: EtcdServer, tmp_path: Path) -> None:
    status, document, printed = selfcheck(
        auth_etcd.endpoint, tmp_path, USER, prefixes=(PREFIXES[0], b"/others/")
    )

    assert status == 1
    (problem,) = (remark for remark in document["remarks"] if remark["state"] == "problem")
    assert problem["prefix"] == "/others/"
    assert "'lockdoctor' may not read '/others/'. Run: `etcdctl role" in problem["text"]
    assert PASSWORD not in printed


@pytest.mark.etcd
def test_wrong_password_exits_3_and_is_not_printed(auth_etcd: EtcdServer, tmp_path: Path) -> None:
    status, _, printed = selfcheck(auth_etcd.endpoint, tmp_path, "--user=lockdoctor:wrong-one")

    assert status == 3
    assert "rejected the user name or password" in printed
    assert "wrong-one" not in printed


@pytest.mark.etcd
def test_dead_endpoint_is_a_problem_and_others_are_still_checked(
    etcd: EtcdServer, tmp_path: Path
) -> None:
    dead = f"{LOOPBACK}:{reserve_port()}"

    status, document, printed = selfcheck(f"{dead},{etcd.endpoint}", tmp_path)

    assert status == 1
    assert states(document)[dead] == "problem"
    assert "connection refused" in printed
    assert states(document)["read the keys"] == "ok"


def test_no_reachable_endpoint_exits_3(tmp_path: Path) -> None:
    status, document, _ = selfcheck(f"{LOOPBACK}:{reserve_port()}", tmp_path)

    assert status == 3
    assert [remark["state"] for remark in document["remarks"]].count("problem") >= 1


@pytest.mark.etcd
def test_certificate_expiry_is_reported_without_a_clock_warning(
    etcd_binary: Path, tmp_path: Path
) -> None:
    authority = Authority(tmp_path, "ca")
    pair = authority.sign("server")
    tls = ServerTls(cert=pair.cert, key=pair.key)
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary, tls=tls) as server:
        status, _document, printed = selfcheck(
            server.endpoint, tmp_path, f"--cacert={authority.cert}"
        )

    assert status == 0, printed
    assert "TLS certificate expires" in printed
    assert "timestamps" not in printed


@pytest.mark.etcd
def test_history_file_is_checked_but_never_created_or_changed(
    etcd: EtcdServer, tmp_path: Path
) -> None:
    status, _, _ = selfcheck(etcd.endpoint, tmp_path)
    assert status == 0
    assert not list(tmp_path.iterdir())

    (tmp_path / "h").write_bytes(b"no database" * 100)
    status, _document, printed = selfcheck(etcd.endpoint, tmp_path)

    assert status == 1
    assert (tmp_path / "h").read_bytes() == b"no database" * 100
    assert "history" in printed
