"""Runs every runnable example in the documentation against a leaked lock."""

import contextlib
import io
import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from lockdoctor.cli.main import main
from lockdoctor.commands.demo.scenarios import LeakyService
from lockdoctor.etcd.local_server import temporary_etcd
from lockdoctor.remediation.journal_file import FileJournal
from tests.project.docs.pages import PAGES, Page
from tests.support.etcd.certificates import Authority
from tests.support.etcd.servers import EtcdServer, ServerTls
from tests.support.factories.reports import an_intent, an_outcome
from tests.support.postgres_server import PostgresServer

COMMANDS = sorted({" ".join(words): words for p in PAGES for words in Page(p).examples()}.items())

SKIPPED = {
    "demo": "test_demo.py runs it",
    "guard": "runs the tests of another project; test_guard.py runs it",
    "serve": "runs until it is ended; tests/unit/commands/serve runs it",
    "watch": "runs until q is pressed; the scenarios run it",
    "man --install": "test_man.py runs it",
    "http": "needs a program at that address",
    "--user": "needs a user in etcd",
    "--cert": "needs an etcd with TLS; a test below runs it",
    "--pcap": "needs a capture of packets",
    "--pprof": "needs a Go process, or its profile",
    "--baseline": "needs an earlier report",
    "--from-plan": "watches for 30 s; the scenarios run it",
    "--only": "needs a lease with that key; the scenarios run it",
    "/var/lib": "needs the folders of a server",
    "/etc": "as above; test_schedulers.py reads the file",
}
"""Fragments of the commands that are skipped here, each with the reason."""

DATABASE = ("postgresql://", "$LOCKDOCTOR_HISTORY")
"""Prefixes of arguments that name a database."""

ENTRY = "5f0c1a2b3c4d"
LEASE = "32698f1c0a1b2c3d"
"""The journal entry ID and lease ID that the examples use as placeholders."""


def examples(*, with_database: bool) -> list[Any]:
    """Return the runnable commands that do, or do not, name a database."""
    return [
        pytest.param(words, id=line)
        for line, words in COMMANDS
        if not any(part in line for part in SKIPPED)
        if any(part in line for part in DATABASE) is with_database
    ]


@pytest.fixture(scope="module")
def lease(
    etcd_binary: Path,  # noqa: ARG001  # skips the test without one
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[str]:
    """Leak a lock, record a run and a journal entry, and yield `address state_dir lease`."""
    state = tmp_path_factory.mktemp("state")
    with (
        temporary_etcd() as server,
        contextlib.closing(LeakyService(server.address, b"/my-lock/orders")) as orders,
        contextlib.closing(LeakyService(server.address, b"/my-lock/")) as service,
        pytest.MonkeyPatch.context() as variables,
    ):
        orders.leak_lock()
        service.leak_lock()
        orders.serve_requests()
        service.serve_requests()
        variables.setenv("XDG_STATE_HOME", str(state))
        variables.setenv("ETCDCTL_ENDPOINTS", server.address)
        with contextlib.redirect_stdout(io.StringIO()) as out:
            main(["check", "/my-lock/"])
            out.truncate(out.seek(0))
            main(["scan", "/my-lock/", "--window", "0", "-o", "json"])
        report = json.loads(out.getvalue())
        journal = FileJournal(state / "lockdoctor" / "journal.jsonl")
        journal.write(an_intent(ENTRY, cluster_id=int(report["cluster"]["cluster_id"], 16)))
        journal.write(an_outcome(ENTRY))
        yield f"{server.address} {state} {report['locks'][0]['holder']['lease']}"


@pytest.mark.etcd
@pytest.mark.slow
@pytest.mark.parametrize("words", examples(with_database=False))
def test_documented_command_runs(
    words: list[str],
    lease: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Sampling is cut to a single read, which cannot classify the lock, so scan may exit 3."""
    address, state, lease_id = lease.split()
    monkeypatch.setenv("XDG_STATE_HOME", state)
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", address)
    monkeypatch.chdir(tmp_path)
    Path("main.go").write_text("package main\n")
    watches = words[0] in {"scan", "show", "revoke"} and "--explain-kind" not in words
    args = [lease_id if word == LEASE else word for word in words]

    status = main([*args, *(("--window", "0") if watches else ())])

    out, err = capsys.readouterr()
    if words[0] == "check" and status == 2:  # the leak has outlived the example's --max-hold
        assert "LOCKDOCTOR CRITICAL - /my-lock/" in out
    elif words[0] == "scan" and status == 3:  # a scan that failed has this status too, but no locks
        assert "/my-lock/" in out
        assert "lockdoctor: " not in err
    else:
        assert status in {0, 1}, err


@pytest.mark.etcd
@pytest.mark.slow
@pytest.mark.parametrize("words", examples(with_database=True))
def test_documented_database_command_runs(
    words: list[str], lease: str, postgres: PostgresServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    address, state, _ = lease.split()
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", address)
    database = postgres.new_database().full_url
    copy = ["history", "copy", f"{state}/lockdoctor/history.sqlite3", database]
    if words[:2] == copy[:2]:
        assert [Path(words[2]).name, words[3].startswith(DATABASE)] == ["history.sqlite3", True]
        args = copy
    else:
        main(copy)
        args = [database if word.startswith(DATABASE) else word for word in words]

    assert main(args) in {0, 1}


@pytest.mark.etcd
@pytest.mark.slow
def test_documented_init_saves_the_certificates_for_cron(
    etcd_binary, tmp_path, monkeypatch, capsys
):
    [init] = [words for _, words in COMMANDS if "--cert" in words]
    authority = Authority(tmp_path, "ca")
    server = authority.sign("server")
    authority.sign("monitor")
    tls = ServerTls(cert=server.cert, key=server.key, client_ca=authority.cert)
    monkeypatch.chdir(tmp_path)
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary, tls=tls) as etcd:
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", etcd.endpoint)
        assert main([*init, "--write", "--window", "0"]) == 0
        [line] = [line for line in capsys.readouterr().out.splitlines() if "* * * *" in line]

        # Cron has neither the user's variables nor their directory.
        monkeypatch.delenv("ETCDCTL_ENDPOINTS")
        monkeypatch.chdir("/")
        words = shlex.split(line)
        status = main(words[words.index("check") :])

    assert status == 0, capsys.readouterr()


def test_every_skip_entry_matches_a_command() -> None:
    assert [part for part in SKIPPED if not any(part in line for line, _ in COMMANDS)] == []
