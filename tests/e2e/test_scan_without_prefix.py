"""`scan`, `list` and `watch` without a prefix, on a terminal and in a script."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from lockdoctor.commands.demo.clients import LockClient, Mutex
from tests.support.etcd.servers import EtcdServer
from tests.support.terminal import on_terminal

pytestmark = [pytest.mark.etcd, pytest.mark.slow]

PROGRAM = (sys.executable, "-m", "lockdoctor")


@pytest.fixture(autouse=True)
def _own_cluster(
    etcd_binary: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[None]:
    """A cluster with two locks, one of them without a leading slash, and no config file."""
    with (
        EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server,
        closing(LockClient(server.address)) as client,
    ):
        for name in (b"/app/orders", b"jobs/export"):
            Mutex(client.open_session(600), name).enqueue()
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", server.address)
        monkeypatch.setenv("LOCKDOCTOR_CONFIG", "/dev/null")
        yield


def screen(*words: str) -> str:
    return on_terminal([*PROGRAM, *words])


def test_terminal_maps_all_keys_whatever_was_scanned_before(
    etcd: EtcdServer,
) -> None:
    screen("scan", "/elsewhere/", "--window=0", "--endpoints", etcd.address)
    for mapped in (screen("list"), screen("scan", "--window=0")):
        assert all(part in mapped for part in ("no prefix was given", "NAME", "/app/", "jobs/"))

    screen("scan", "jobs/", "--window=0")

    for repeated in (screen("list"), screen("scan", "--window=0")):
        assert all(part in repeated for part in ("no prefix was given", "/app/", "jobs/"))


def test_terminal_uses_the_config_and_a_script_needs_a_prefix(tmp_path: Path) -> None:
    config = tmp_path / "lockdoctor.toml"
    config.write_text('[[prefix]]\nprefix = "/app/"\n')
    screen("scan", "jobs/", "--window=0")

    assert "/app/orders" in screen("list", "--config", str(config))
    assert "No prefix given" in screen("list", "--json")


@pytest.mark.parametrize("words", [["scan", "--window=0"], ["ls"]])
def test_pipe_gets_all_keys_too(words: list[str]) -> None:
    piped = subprocess.run([*PROGRAM, *words], capture_output=True, timeout=60, check=False)

    assert all(name in piped.stdout for name in (b"/app/", b"jobs/"))
    assert b"no prefix was given" in piped.stderr


def test_repeated_scan_keeps_the_limits_and_says_if_its_config_is_missing(tmp_path: Path) -> None:
    screen("scan", "/app/", "--window=0", "--kind", "election", "--max-ttl", "1h")

    plan = " ".join(screen("revoke", "--dry-run", "--window=0", "--max-ttl", "2h").split())
    assert "/app/ with --kind election, as in the last scan" in plan
    assert "other settings" not in plan
    assert "election" not in screen("list")

    config = tmp_path / "lockdoctor.toml"
    config.write_text('[[lock]]\nname = "/app/orders"\nkind = "election"\n')
    screen("scan", "/app/", "--window=0", "--config", str(config))
    assert "had other settings" in " ".join(screen("revoke", "--dry-run", "--window=0").split())


def test_watch_reads_all_keys_on_a_terminal_and_a_script_needs_a_prefix() -> None:
    shown = on_terminal([*PROGRAM, "watch"], {b"jobs/": b"q"}, environ={"TERM": "xterm"})

    assert all(part in shown for part in ("no prefix was given", "/app/", "jobs/"))
    assert "No prefix given" in screen("watch", "--json")
