"""`lockdoctor journal restore` against a real etcd."""

import os
import pty
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.cli.main import main
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId, hex_id
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.remediation.journal_file import FileJournal
from lockdoctor.remediation.plan.journal_entry import EntryId
from lockdoctor.runtime.clock import SystemClock
from tests.conftest import SMALL_DISK_BYTES
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run
from tests.support.factories.reports import an_intent, an_outcome
from tests.support.paths import ROOT

pytestmark = pytest.mark.etcd

VALUES = {b"config": b"\x00\xff\x1b[31m\n", b"empty": b"", b"large": bytes(1_258_291)}


@pytest.fixture(autouse=True)
def journal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FileJournal:
    """An empty journal, selected by LOCKDOCTOR_JOURNAL."""
    path = tmp_path / "journal.jsonl"
    monkeypatch.setenv("LOCKDOCTOR_JOURNAL", str(path))
    monkeypatch.chdir(tmp_path)
    return FileJournal(path)


@pytest.fixture
def entry(etcd: EtcdServer, prefix: bytes, journal: FileJournal) -> Iterator[str]:
    """The ID of a journal entry for a revoked lease with three keys. Teardown deletes the keys."""
    run(_revoke_and_journal(etcd, prefix, journal))
    yield "e1"
    run(_delete_keys(etcd, prefix))


async def _revoke_and_journal(etcd: EtcdServer, prefix: bytes, journal: FileJournal) -> None:
    async with connected(etcd.endpoint) as cluster, writing(etcd.address) as writer:
        lease_id = await writer.grant(60)
        for name, value in VALUES.items():
            await writer.put(prefix + name, value, lease_id)
        key_writer = EtcdWriter(cluster.connection, SystemClock())
        keys = [await key_writer.key(prefix + name) for name in VALUES]
        journal.write(
            an_intent(
                "e1",
                cluster_id=(await cluster.status()).cluster_id,
                lease_id=lease_id,
                keys=tuple(key for key in keys if key is not None),
                locks=(),
            )
        )
        await writer.revoke(lease_id)
        journal.write(an_outcome("e1"))


async def _delete_keys(etcd: EtcdServer, prefix: bytes) -> None:
    async with writing(etcd.address) as writer:
        for name in VALUES:
            await writer.delete(prefix + name)


def existing_keys(etcd: EtcdServer, prefix: bytes) -> dict[bytes, LockKey]:
    """Return the existing keys with their full values, by name relative to the prefix."""

    async def read() -> dict[bytes, LockKey]:
        async with connected(etcd.endpoint) as cluster:
            key_writer = EtcdWriter(cluster.connection, SystemClock())
            keys = [await key_writer.key(prefix + name) for name in VALUES]
        return {key.key.removeprefix(prefix): key for key in keys if key is not None}

    return run(read())


def put(etcd: EtcdServer, key: bytes, value: bytes) -> None:
    async def write() -> None:
        async with writing(etcd.address) as writer:
            await writer.put(key, value)

    run(write())


def restore(etcd: EtcdServer, *argv: str | bytes) -> int:
    args = map(os.fsdecode, argv)
    return main(["journal", "restore", "--endpoints", etcd.endpoint, *args])


def test_restore_without_confirmation_only_prints_the_plan(
    etcd: EtcdServer,
    prefix: bytes,
    entry: str,
    journal: FileJournal,
    capsys: pytest.CaptureFixture[str],
) -> None:
    for argv in ((), ("--yes", "--dry-run")):
        assert restore(etcd, entry, *argv) == 0

        text = capsys.readouterr().out
        assert text.count("restore (no lease)") == 3
        assert "Nothing was changed." in text
    assert existing_keys(etcd, prefix) == {}
    assert len(journal.entries()) == 1


def test_deleted_keys_are_restored_exactly_and_without_a_lease(
    etcd: EtcdServer,
    prefix: bytes,
    entry: str,
    journal: FileJournal,
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert restore(etcd, entry, "--yes") == 0

    restored = existing_keys(etcd, prefix)
    assert {name: key.value for name, key in restored.items()} == VALUES
    assert {key.lease_id for key in restored.values()} == {NO_LEASE}
    assert "Restored 3 keys" in capsys.readouterr().out
    _, restore_entry = journal.entries()
    assert (restore_entry.intent.action, restore_entry.intent.of, restore_entry.result) == (
        Action.RESTORE,
        "e1",
        Result.DONE,
    )


def test_ttl_flag_restores_keys_on_a_new_lease(
    etcd: EtcdServer, prefix: bytes, entry: str, journal: FileJournal
) -> None:
    assert restore(etcd, entry, "--yes", "--ttl", "90s", "--only", prefix + b"config") == 0

    (key,) = existing_keys(etcd, prefix).values()
    _, restore_entry = journal.entries()
    assert (key.lease_id, restore_entry.intent.new_ttl_s) == (restore_entry.intent.new_lease_id, 90)
    assert key.has_lease


def test_existing_key_is_skipped_and_exits_1(
    etcd: EtcdServer, prefix: bytes, entry: str, capsys: pytest.CaptureFixture[str]
) -> None:
    put(etcd, prefix + b"config", b"new")

    assert restore(etcd, entry, "--yes") == 1

    assert existing_keys(etcd, prefix)[b"config"].value == b"new"
    assert set(existing_keys(etcd, prefix)) == set(VALUES)
    assert re.search(r"/config .* skip: the key exists", capsys.readouterr().out)
    assert restore(etcd, entry, "--yes") == 1
    assert "Nothing to restore" in capsys.readouterr().out


def test_truncated_value_is_skipped_and_other_keys_are_restored(
    etcd: EtcdServer,
    prefix: bytes,
    entry: str,
    journal: FileJournal,
    capsys: pytest.CaptureFixture[str],
) -> None:
    (revoked,) = journal.entries()
    long = replace(revoked.intent.keys[0], value=bytes(1 << 20), value_size=1 << 21)
    journal.write(
        replace(revoked.intent, entry_id=EntryId("e2"), keys=(long, revoked.intent.keys[1]))
    )

    assert restore(etcd, "e2", "--yes") == 1

    assert set(existing_keys(etcd, prefix)) == {b"empty"}
    text = " ".join(capsys.readouterr().out.split())
    assert "config 2.1 MB skip: its value is truncated" in text
    assert entry in {recorded.intent.entry_id for recorded in journal.entries()}


def test_key_deleted_by_a_real_revoke_can_be_restored(
    etcd: EtcdServer, prefix: bytes, journal: FileJournal, capsys: pytest.CaptureFixture[str]
) -> None:

    async def locked() -> LeaseId:
        async with writing(etcd.address) as writer:
            lease_id = await writer.grant(60)
            await writer.put(prefix + b"orders/%x" % lease_id, lease_id=lease_id)
            await writer.put(prefix + b"config", VALUES[b"config"], lease_id)
        return lease_id

    lease = hex_id(run(locked()))
    where = ("--endpoints", etcd.endpoint, "--prefix-hex", prefix.hex(), "--no-history")
    assert main(["revoke", lease, *where, "--window=0", "--how=revoke", "--force", "--yes"]) == 0
    assert existing_keys(etcd, prefix) == {}
    (entry,) = journal.entries()
    assert entry.result is Result.DONE

    assert restore(etcd, entry.intent.entry_id, "--yes", "--only", prefix + b"config") == 0

    assert {name: key.value for name, key in existing_keys(etcd, prefix).items()} == {
        b"config": VALUES[b"config"]
    }
    assert capsys.readouterr().err == ""
    run(_delete_keys(etcd, prefix))


@pytest.mark.parametrize(
    ("argv", "status", "sentence"),
    [
        (("e1", "--only", "/elsewhere"), 2, "Entry e1 did not delete /elsewhere"),
        (("e1", "--ttl", "0"), 2, "'0' is not a valid TTL; etcd accepts 1s to 9000000000s"),
        (("refused",), 2, "entry refused deleted no key (revoke, refused)"),
        (("other",), 3, "but entry other of the journal is for cluster beef."),
    ],
)
@pytest.mark.usefixtures("entry")
def test_invalid_restore_request_fails_with_an_error_message(
    etcd: EtcdServer,
    journal: FileJournal,
    argv: tuple[str, ...],
    status: int,
    sentence: str,
    capsys: pytest.CaptureFixture[str],
) -> None:
    journal.write(an_intent("refused"))
    journal.write(an_outcome("refused", Result.REFUSED))
    journal.write(an_intent("other", cluster_id=0xBEEF))

    assert restore(etcd, *argv, "--yes") == status

    out, err = capsys.readouterr()
    assert out == ""
    assert sentence in err


def test_nothing_is_restored_if_the_journal_disk_is_full(
    etcd: EtcdServer, prefix: bytes, entry: str, journal: FileJournal, small_disk: Path
) -> None:
    (revoked,) = journal.entries()
    copy = FileJournal(small_disk / "journal.jsonl")  # which has room for the value once
    value = bytes(SMALL_DISK_BYTES // 2)
    large = replace(revoked.intent.keys[0], value=value, value_size=len(value))
    copy.write(replace(revoked.intent, keys=(large,)))

    assert restore(etcd, entry, "--yes", "--journal", str(copy.path)) == 3
    assert existing_keys(etcd, prefix) == {}


def restore_on_terminal(etcd: EtcdServer, entry: str, answer: bytes) -> tuple[int, str, str]:
    """Run restore on a terminal and type an answer. Return the status, stdout and the prompt."""
    controller, terminal = pty.openpty()
    args = ("journal", "restore", entry, "--endpoints", etcd.endpoint)
    with subprocess.Popen(
        [sys.executable, "-m", "lockdoctor", *args],
        stdin=terminal,
        stdout=subprocess.PIPE,
        stderr=terminal,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
    ) as process:
        os.close(terminal)
        prompt = b""
        while not prompt.endswith(b" keys: "):
            prompt += os.read(controller, 1000)
        os.write(controller, answer)
        if answer == b"y\n":  # it asks again, and discards what was typed before that
            while not prompt.endswith(b" to confirm: "):
                prompt += os.read(controller, 1000)
            os.write(controller, b"\n")
        out, _ = process.communicate(timeout=60)
    os.close(controller)
    return process.returncode, out.decode(), prompt.decode()


def test_terminal_prompt_requires_the_key_count_and_rejects_y(
    etcd: EtcdServer, prefix: bytes, entry: str
) -> None:
    status, _, prompt = restore_on_terminal(etcd, entry, b"y\n")

    assert (status, existing_keys(etcd, prefix)) == (1, {})
    assert "Type 3 to restore 3 keys: " in prompt

    status, out, _ = restore_on_terminal(etcd, entry, b"3\n")

    assert status == 0
    assert "Restored 3 keys" in out
    assert set(existing_keys(etcd, prefix)) == set(VALUES)
