"""`check --notify` sends one notification per change, even from processes sharing a history."""

import asyncio
import json
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import grpc.aio
import pytest
from jsonschema import Draft202012Validator, FormatChecker

from lockdoctor.cli.main import main
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.output.json.schemas import schema_text
from tests.support.commands.check import Checker, finish_check
from tests.support.etcd.servers import EtcdServer
from tests.support.etcd.writer import Writer
from tests.support.http_sink import Sink, http_sink
from tests.support.postgres_server import PASSWORD

pytestmark = pytest.mark.etcd

LONG_TTL_S = 300
KEY, WAITER = b"orders/32698f1c0a1b2c3d", b"orders/32698f1c0a1b2c3e"
CLOSED_PORT = "127.0.0.1:1"


@pytest.fixture
def sink() -> Iterator[Sink]:
    """An HTTP server that records notifications."""
    with http_sink() as server:
        yield server


@pytest.fixture
def checker(etcd: EtcdServer, prefix: bytes, tmp_path: Path) -> Checker:
    """A checker for this test's prefix on the shared etcd."""
    return Checker(endpoint=etcd.endpoint, prefix=prefix, history=tmp_path / "history.sqlite3")


@pytest.fixture
def checker_anywhere(
    checker: Checker, history_place: HistoryLocation, monkeypatch: pytest.MonkeyPatch
) -> Checker:
    """A checker whose history is in SQLite or in PostgreSQL, by parameter."""
    monkeypatch.setenv("PGPASSWORD", PASSWORD)
    return replace(checker, history=history_place)


def write(etcd: EtcdServer, work: Callable[[Writer], Awaitable[object]]) -> None:
    async def connected() -> None:
        async with grpc.aio.insecure_channel(etcd.address) as channel:
            await work(Writer(channel))

    asyncio.run(connected())


def validated(document: Any) -> Any:
    schema = json.loads(schema_text("notification"))
    Draft202012Validator(schema, format_checker=FormatChecker()).validate(document)
    return document


def changes(sink: Sink) -> list[list[tuple[str, str]]]:
    """Return the changes and their severities for each notification received."""
    return [
        [(change["change"], change["severity"]) for change in validated(document)["changes"]]
        for document in sink.take()
    ]


@pytest.mark.slow
def test_finding_notifies_once_when_it_appears_escalates_and_resolves(
    etcd: EtcdServer, checker_anywhere: Checker, sink: Sink
) -> None:
    checker = checker_anywhere
    notify = ("--kind=lock", "--no-sessions", f"--notify=webhook+{sink.url}/hook")
    key, waiter = checker.prefix + KEY, checker.prefix + WAITER
    checker.here(*notify)

    write(etcd, lambda writer: writer.put(key))
    processes: list[subprocess.Popen[str]] = [checker.started(*notify) for _ in range(2)]
    assert [finish_check(check).status for check in processes] == [1, 1]
    (posted,) = sink.posts
    assert posted[0] == "/hook"
    assert posted[1]["text"].startswith("WARNING 127.0.0.1:")
    assert "orders" in posted[1]["text"]
    assert changes(sink) == [[("new", "warning")]]
    assert checker.here(*notify).status == 1
    assert changes(sink) == []

    write(etcd, lambda writer: _wait(writer, waiter))
    assert checker.by_cron(*notify).status == 2
    assert checker.here(*notify).status == 2
    assert changes(sink) == [[("worse", "critical")]]

    write(etcd, lambda writer: _delete(writer, key, waiter))
    assert checker.here(*notify).status == 0
    assert checker.here(*notify).status == 0
    assert changes(sink) == [[("gone", "critical")]]


async def _wait(writer: Writer, key: bytes) -> None:
    await writer.put(key, lease_id=await writer.grant(LONG_TTL_S))


async def _delete(writer: Writer, *keys: bytes) -> None:
    for key in keys:
        await writer.delete(key)


def test_alertmanager_alert_is_resent_until_resolved(
    etcd: EtcdServer, checker: Checker, sink: Sink
) -> None:
    """Alertmanager resolves alerts that are not resent. An escalation ends the earlier alert."""
    notify = ("--kind=lock", "--no-sessions", f"--notify=alertmanager+{sink.url}/am")
    key, waiter = checker.prefix + KEY, checker.prefix + WAITER
    checker.here(*notify)
    write(etcd, lambda writer: writer.put(key))
    for _ in range(2):
        checker.here(*notify)
    write(etcd, lambda writer: _wait(writer, waiter))
    checker.here(*notify)
    write(etcd, lambda writer: _delete(writer, key, waiter))
    checker.here(*notify)

    assert {path for path, _ in sink.posts} == {"/am/api/v2/alerts"}
    new, still, worse, gone = sink.take()
    assert new[0]["labels"] == still[0]["labels"]
    assert new[0]["startsAt"] == still[0]["startsAt"] < new[0]["endsAt"] < still[0]["endsAt"]
    assert [alert["labels"]["severity"] for alert in worse] == ["warning", "critical"]
    assert worse[0]["labels"] == new[0]["labels"]
    assert worse[0]["endsAt"] < new[0]["endsAt"]
    assert gone[0]["labels"] == worse[1]["labels"]
    assert gone[0]["endsAt"] < worse[1]["endsAt"]


def test_unreachable_cluster_notifies_once_and_only_with_notify_unknown(
    sink: Sink, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    config = tmp_path / "lockdoctor.toml"
    config.write_text(f'[clusters.ams1]\nendpoints = ["{CLOSED_PORT}"]\n')
    args = ["check", "/a", "--config", str(config), "--history", str(tmp_path / "history")]
    args += [f"--notify=webhook+{sink.url}"]

    assert main([*args, "--cluster=ams1"]) == 3
    assert sink.take() == []
    assert main([*args, "--cluster=ams1", "--notify-unknown"]) == 3
    assert main([*args, "--all-clusters", "--notify-unknown"]) == 3
    (document,) = sink.take()
    assert document["text"].startswith("UNKNOWN ams1: Cannot reach etcd")
    assert capsys.readouterr().err == ""


def test_failed_notification_is_unknown_and_resent_by_next_check(
    etcd: EtcdServer, checker: Checker, sink: Sink
) -> None:
    url = f"webhook+{sink.url}/SECRET".replace("http://", "http://user:SECRET@")
    write(etcd, lambda writer: writer.put(checker.prefix + KEY))
    checker.here()
    sink.statuses = [400]
    failed = checker.here("--kind=lock", "--no-sessions", f"--notify={url}")
    sink.statuses = [503]  # retried immediately
    sent = checker.here("--kind=lock", "--no-sessions", f"--notify={url}")

    assert failed.status == 3
    assert "cannot notify webhook 127.0.0.1:" in failed.line
    assert "HTTP 400" in failed.line
    assert "SECRET" not in failed.stdout + failed.stderr
    assert sent.status == 1
    assert changes(sink) == [[("new", "warning")]]
