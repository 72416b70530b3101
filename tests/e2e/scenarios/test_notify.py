"""Messages to people: one for each change, from processes that share a history."""

from __future__ import annotations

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
from lockdoctor.output.schemas import schema_text
from lockdoctor.safe_files import HistoryPlace
from tests.support.commands.check import Checker, finished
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
    """Where the messages arrive."""
    with http_sink() as found:
        yield found


@pytest.fixture
def checker(etcd: EtcdServer, prefix: bytes, tmp_path: Path) -> Checker:
    """Checks a prefix of the shared server."""
    return Checker(endpoint=etcd.endpoint, prefix=prefix, history=tmp_path / "history.sqlite3")


@pytest.fixture
def checker_anywhere(
    checker: Checker, history_place: HistoryPlace, monkeypatch: pytest.MonkeyPatch
) -> Checker:
    """The same, with the history in a file, then in PostgreSQL."""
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
    """Return the changes of each message that arrived, with their severities."""
    return [
        [(change["change"], change["severity"]) for change in validated(document)["changes"]]
        for document in sink.take()
    ]


@pytest.mark.slow
def test_a_leak_rings_when_new_worse_and_gone(
    etcd: EtcdServer, checker_anywhere: Checker, sink: Sink
) -> None:
    """Once each, whichever process sees it, also if two see it at the same instant."""
    checker = checker_anywhere
    notify = ("--kind=lock", "--no-sessions", f"--notify=webhook+{sink.url}/hook")
    key, waiter = checker.prefix + KEY, checker.prefix + WAITER
    checker.here(*notify)

    write(etcd, lambda writer: writer.put(key))
    together: list[subprocess.Popen[str]] = [checker.started(*notify) for _ in range(2)]
    assert [finished(check).status for check in together] == [1, 1]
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


def test_alertmanager_gets_each_alert_until_it_ends(
    etcd: EtcdServer, checker: Checker, sink: Sink
) -> None:
    """With each check, since it ends what is not sent again; a worse one ends the earlier alert."""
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


def test_an_unreachable_cluster_rings_on_request_only(
    sink: Sink, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Once, by its name."""
    config = tmp_path / "lockdoctor.toml"
    config.write_text(f'[clusters.ams1]\nendpoints = ["{CLOSED_PORT}"]\n')
    words = ["check", "/a", "--config", str(config), "--history", str(tmp_path / "history")]
    words += [f"--notify=webhook+{sink.url}"]

    assert main([*words, "--cluster=ams1"]) == 3
    assert sink.take() == []
    assert main([*words, "--cluster=ams1", "--notify-unknown"]) == 3
    assert main([*words, "--all-clusters", "--notify-unknown"]) == 3
    (document,) = sink.take()
    assert document["text"].startswith("UNKNOWN ams1: Cannot reach etcd")
    assert capsys.readouterr().err == ""


def test_what_could_not_be_sent_is_sent_by_the_next_check(
    etcd: EtcdServer, checker: Checker, sink: Sink
) -> None:
    """The check is UNKNOWN meanwhile, and names the host without any secret."""
    url = f"webhook+{sink.url}/SECRET".replace("http://", "http://user:SECRET@")
    write(etcd, lambda writer: writer.put(checker.prefix + KEY))
    checker.here()
    sink.statuses = [400]
    failed = checker.here("--kind=lock", "--no-sessions", f"--notify={url}")
    sink.statuses = [503]  # tried again at once
    sent = checker.here("--kind=lock", "--no-sessions", f"--notify={url}")

    assert failed.status == 3
    assert "cannot notify webhook 127.0.0.1:" in failed.line
    assert "HTTP 400" in failed.line
    assert "SECRET" not in failed.stdout + failed.stderr
    assert sent.status == 1
    assert changes(sink) == [[("new", "warning")]]
