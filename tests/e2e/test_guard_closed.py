"""`lockdoctor guard` and mutexes that a test's cleanup frees by closing their shared session."""

import json
import os
import shutil
import sys
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.etcd.wal import select_revoked
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import CLIENTS

pytestmark = pytest.mark.etcd

SUITE = """
import json, os, sys, urllib.error, urllib.request
from base64 import b64encode

def call(path, **body):
    url = f"http://{os.environ['ETCD_ENDPOINTS']}/v3/{path}"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        return json.load(opener.open(url, json.dumps(body).encode()))
    except urllib.error.HTTPError:
        assert is_closed

def encode(text):
    return b64encode(text.encode()).decode()

for steps in sys.argv[1:]:
    own, other = (int(call("lease/grant", TTL=60)["ID"]) for _ in range(2))
    is_closed = False
    for step in steps.split(", "):
        verb, _, name = step.partition(" ")
        lease, verb = other if verb.startswith("other-") else own, verb.removeprefix("other-")
        key = encode(f"{name}/{lease:x}")
        if verb in ("lock", "campaign"):
            put = {"key": key, "lease": lease, "value": encode("me" if verb == "campaign" else "")}
            call("kv/txn", success=[{"request_put": put}])
        elif verb == "unlock":
            call("kv/deleterange", key=key)
        elif verb == "resign":
            call("kv/txn", success=[{"request_delete_range": {"key": key}}])
        elif verb == "clear":
            call("kv/deleterange", key=encode(name + "/"), range_end=encode(name + "0"))
        elif verb == "close":
            call("lease/revoke", ID=lease)
            is_closed = True
    call("lease/revoke", ID=other)
"""
"""Plays each argument on two new sessions, with the requests of Go's `concurrency`."""

LEAKY = {
    "/a/plain": "lock /a/plain, lock /a/next, unlock /a/next, close",
    "/a/again": "lock /a/again, unlock /a/again, lock /a/again, lock /b/x, unlock /b/x, close",
    "/a/awaited": "lock /a/awaited, other-lock /a/awaited, lock /a/y, unlock /a/y, close",
}

HEALTHY = [
    "lock /a/one-hold, close",
    "lock /a/first, unlock /a/first, lock /a/last, close",
    "lock /a/from, lock /a/to, close",
    "lock /a/outer, lock /a/inner, unlock /a/inner, unlock /a/outer, close",
    "lock /a/by-txn, lock /a/inner, unlock /a/inner, resign /a/by-txn, close",
    "lock /a/by-range, lock /a/inner, unlock /a/inner, clear /a/by-range, close",
    "lock /a/late, lock /a/inner, unlock /a/inner, unlock /a/late, close, lock /a/late, close",
    "lock /a/redo, lock /a/inner, unlock /a/inner, unlock /a/redo, lock /a/redo, close",
    "campaign /a/leader, lock /a/inner, unlock /a/inner, close",
    "other-lock /a/standby, lock /a/standby, lock /a/inner, unlock /a/inner, close",
    "other-lock /a/busy, lock /a/job, lock /a/busy, unlock /a/busy, close",
]


def play(*scripts: str) -> list[str]:
    return ["--", sys.executable, "-c", SUITE, *scripts]


@pytest.mark.parametrize("scope", [[], ["--prefix", "/a/", "--prefix", "/b/"]])
def test_only_locks_that_a_reused_session_kept_until_close_are_leftovers(
    scope: list[str], capfd: pytest.CaptureFixture[str]
) -> None:
    status = main(["guard", "--start-etcd", *scope, "-o", "json", *play(*HEALTHY, *LEAKY.values())])

    document = json.loads(capfd.readouterr().out)
    assert (status, document["command_status"], document["notes"]) == (1, 0, [])
    found = {left["lock"]: (left["kind"], left["closed"]) for left in document["leftovers"]}
    assert found == dict.fromkeys(LEAKY, ("lock", True))


def test_closed_lock_is_named_by_its_key_and_can_be_accepted_or_declared_a_leader(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "known").write_text("1 lock /a/again\n")
    config = tmp_path / "lockdoctor.toml"
    config.write_text('[[lock]]\nname = "/a/awaited"\nkind = "election"\n')
    flags = ["--start-etcd", "--baseline", str(tmp_path / "known"), "--config", str(config)]

    assert main(["guard", *flags, *play(*LEAKY.values())]) == 1

    _, row, _, summary, detail = capfd.readouterr().err.splitlines()
    name, kind, lease, ttl, _ = row.split()
    assert (name, kind, ttl) == ("/a/plain", "lock", "closed")
    assert summary.endswith("The command left 1 unreleased lock in etcd.")
    assert detail.startswith(f"/a/plain/{int(lease, 16):x} stayed held")


def test_on_the_users_own_etcd_a_note_names_what_it_cannot_tell(
    etcd: EtcdServer, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """Through the API, a leak and a nested lock that was unlocked are the same events."""
    monkeypatch.setenv("ETCD_ENDPOINTS", etcd.address)
    flags = ["--endpoints", etcd.endpoint, "--prefix", "/a/", "-o", "json"]

    assert main(["guard", *flags, *play(LEAKY["/a/plain"], "lock /a/one-hold, close")]) == 0

    (note,) = json.loads(capfd.readouterr().out)["notes"]
    assert note.startswith("Cannot tell if Unlock freed /a/plain, or only")


@pytest.mark.parametrize(
    "content", [b"\x10" + bytes(7) + b"\xff" * 16, b"\x02" + bytes(7) + b"\x10\x01", b"\xff" * 8]
)
def test_unreadable_log_proves_nothing(tmp_path: Path, content: bytes) -> None:
    directory = tmp_path / "data" / "member" / "wal"
    directory.mkdir(parents=True)
    (directory / "0.wal").write_bytes(content)

    assert select_revoked(tmp_path, [LockKey(b"/a/1", 2, 2, 1, LeaseId(1))]) is None


GO_TEST = """package main

import (
	"os"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func TestShared(t *testing.T) {
	client, _ := clientv3.New(clientv3.Config{Endpoints: []string{os.Getenv("ETCD_ENDPOINTS")}})
	session, _ := concurrency.NewSession(client)
	t.Cleanup(func() { session.Close() })
	order, stock := concurrency.NewMutex(session, "/order"), concurrency.NewMutex(session, "/stock")
	order.Lock(t.Context())
	stock.Lock(t.Context())
	stock.Unlock(t.Context())
	if os.Getenv("FIXED") != "" {
		order.Unlock(t.Context())
	}
}
"""


@pytest.mark.go
@pytest.mark.slow
@pytest.mark.timeout(600)
def test_go_test_whose_cleanup_hides_a_leak_fails_until_it_unlocks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    if shutil.which("go") is None:
        (pytest.fail if os.environ.get("CI") else pytest.skip)("go is not in PATH")
    story = Path(shutil.copytree(CLIENTS / "story", tmp_path / "story"))
    (story / "orders_test.go").write_text(GO_TEST)
    suite = ["go", "test", "-C", str(story), "-trimpath", "-count=1", "-vet=off", "."]
    args = ["guard", "--start-etcd", "-o", "json", "--", *suite]

    assert main(args) == 1
    assert [left["lock"] for left in json.loads(capfd.readouterr().out)["leftovers"]] == ["/order"]
    monkeypatch.setenv("FIXED", "1")
    assert main(args) == 0


def test_every_key_of_the_commands_last_write_is_checked(capfd: pytest.CaptureFixture[str]) -> None:
    """The replay ends at the first event of the last revision, which deleted all three keys."""
    steps = "campaign /a/a-leader, lock /a/b, lock /a/c, lock /a/next, unlock /a/next, close"

    assert main(["guard", "--start-etcd", "-o", "json", *play(steps)]) == 1

    assert [left["lock"] for left in json.loads(capfd.readouterr().out)["leftovers"]] == [
        "/a/b",
        "/a/c",
    ]
