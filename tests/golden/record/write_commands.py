"""Recorded commands that write to etcd, and the files that they create."""

import subprocess
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest

from lockdoctor.etcd.client import EtcdCluster
from tests.golden.record.cluster import queue_up
from tests.golden.record.shell import Shell

POLICY = """
[[prefix]]
prefix = "/my-lock/"
kind = "lock"
max_hold = "5m"
treat = "release"
treat_min_held = "5m"
treat_min_runs = 2

[[accept]]
lock = "/my-lock/backup"
verdict = "eternal-lock"
until = 2026-12-31
reason = "moves on Friday"
"""


def revoke(shell: Shell) -> None:
    """Plan, save the plan, execute it, see that the lock is held again, and look it up."""
    shell.run("plan", "lockdoctor revoke --prefix /my-lock/ --dry-run")
    shell.run("plan", "lockdoctor revoke --prefix /my-lock/ --whole-prefix --dry-run")
    shell.run("plan_json", "lockdoctor revoke 0001a0bf2a100000 --verdict suspected-leak -o json")
    shell.run(
        "saved", "lockdoctor revoke /my-lock/orders --verdict suspected-leak --plan plan.json"
    )
    shell.show("saved", "plan.json")
    shell.run("done", "lockdoctor revoke --from-plan plan.json --yes --verify 30s")
    shell.run("done", "lockdoctor revoke --from-plan plan.json --yes")
    eternal = "--verdict eternal-lock --lock-key /my-lock/backup/694d71ddacfda227"
    shell.run("done_json", f"lockdoctor revoke {eternal} --yes -o json")
    for form in ("table", "json", "csv"):
        shell.run("journal", f"lockdoctor journal list -o {form}")
    shell.run("journal", "lockdoctor journal show 000000000001")
    shell.run("restored", "lockdoctor journal restore 000000000002")
    shell.run("restored", "lockdoctor journal restore 000000000002 --yes --ttl 1h")
    shell.run("restored", "lockdoctor journal restore 000000000002 --yes -o json")
    shell.show("journal", "journal.jsonl")


def quarantine(shell: Shell) -> None:
    """Take a lock away for a time, and give it back; answer the question at a terminal."""
    lock = "/my-lock/price --force --how quarantine --quarantine-for 10m"
    shell.run("asked", f"lockdoctor revoke {lock}", typed="yes\n\n")
    shell.run("asked", f"lockdoctor revoke {lock}", typed="/my-lock/price\n")
    shell.run("undone", "lockdoctor revoke --undo 000000000001")
    shell.run("undone", "lockdoctor revoke --undo 000000000001 -o json")
    shell.show("undone", "journal.jsonl")


def treat(shell: Shell) -> None:
    """Let a check free what the configuration file allows; one finding is accepted."""
    Path("lockdoctor.toml").write_text(POLICY, encoding="utf-8")
    for form in ("nagios", "nagios", "table"):
        shell.run(form, f"lockdoctor check --treat -o {form}")
    shell.show("journal", "journal.jsonl")


def guard(shell: Shell) -> None:
    """Name what a command leaves in etcd; here it is another client, which takes no notice."""
    for name, line in {
        "text": "lockdoctor guard --prefix /my-lock/ --junit guard.xml -- true",
        "json": "lockdoctor guard --prefix /my-lock/ -o json -- true",
        "baseline": "lockdoctor guard --prefix /my-lock/ --baseline known --write-baseline -- true",
        "failed": "lockdoctor guard --prefix /other/ -- false",
    }.items():
        lock = b"/my-lock/" + name.encode()
        during = shell.clock.now() + 1.5
        shell.cluster.at(during, partial(queue_up, shell.cluster, lock))
        shell.cluster.at(during, partial(shell.cluster.session, 60))
        _run_guard(shell, name, line, lasts_s=0)
    shell.show("text", "guard.xml")
    shell.show("baseline", "known")

    def leak() -> None:
        lease = shell.cluster.grant(5)
        shell.cluster.put(f"/suite/orders/{lease:x}".encode(), lease_id=lease)

    for flags in ("--no-fail-on-expiry ", "--no-fail-on-expiry -o json ", "--junit guard.xml "):
        shell.cluster.at(shell.clock.now() + 1.5, leak)
        _run_guard(shell, "expired", f"lockdoctor guard --prefix /suite/ {flags}-- true", lasts_s=9)
    shell.show("expired", "guard.xml")
    shell.cluster.at(shell.clock.now() + 1.5, shell.cluster.change_leader)
    _run_guard(shell, "expired", "lockdoctor guard --prefix /suite/ -- true", lasts_s=9)
    _guard_with_unknown_writes(shell)

    def leak_plain_keys(count: int) -> None:
        for number in range(count):
            shell.cluster.put(b"/suite/ship/%d" % number, lease_id=shell.cluster.grant(5))

    for count in (1, 5):
        shell.cluster.at(shell.clock.now() + 1.5, partial(leak_plain_keys, count))
        line = "lockdoctor guard --prefix /suite/ -- true"
        _run_guard(shell, "expired", line, lasts_s=9)


def _guard_with_unknown_writes(shell: Shell) -> None:
    """Hide a command's writes: by a compaction, and then by a watch that delivers nothing."""
    line = "lockdoctor guard --prefix /suite/ --require-writes --junit guard.xml -- true"

    async def stay_silent(*_: object) -> AsyncIterator[None]:
        await shell.clock.sleep(3600)
        yield

    def write() -> None:
        shell.cluster.put(b"/suite/data")
        shell.cluster.session(60)

    shell.cluster.at(shell.clock.now() + 1.5, lambda: (write(), shell.cluster.compact()))
    _run_guard(shell, "unknown", line, lasts_s=3)
    shell.show("unknown", "guard.xml")
    shell.cluster.at(shell.clock.now() + 1.5, write)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EtcdCluster, "watch", stay_silent)
        _run_guard(shell, "unknown", line, lasts_s=3)
    shell.show("unknown", "guard.xml")


def _run_guard(shell: Shell, page: str, line: str, *, lasts_s: float) -> None:
    """Run `guard` with a command that takes this long on the fake clock."""
    ends_at = shell.clock.now() + lasts_s

    def poll(process: subprocess.Popen[bytes]) -> int | None:
        return process.wait() if shell.clock.now() >= ends_at else None

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(subprocess.Popen, "poll", poll)
        shell.run(page, line)


def mistyped(shell: Shell) -> None:
    """Name what does not exist: nothing is called gone that nobody has seen."""
    for word in (
        "0001a0bf2a10",
        "1a0bf2a10000e",
        "ffffffffffffffff",
        "feed",
        "--prefix my-lock/",
        "--prefix /my-lok/",
        "--prefix /my-lock/ 0001a0bf2a10",
    ):
        shell.run("revoke", f"lockdoctor revoke --verdict suspected-leak {word}")
    shell.run("show", "lockdoctor show 0001a0bf2a10")
    lock = "/my-lock/price --force --how quarantine --quarantine-for 1h --yes"
    shell.run("undo", f"lockdoctor revoke {lock}")
    shell.run("undo", "lockdoctor revoke --undo ''")
    shell.run("undo", "lockdoctor revoke --undo 0001")
    shell.run("undo", "lockdoctor revoke --undo 0000")


STORIES = (revoke, quarantine, treat, guard, mistyped)
