"""Suggested commands, pasted into real shells."""

import base64
import json
import os
import shutil
import subprocess
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.cli.main import main
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.user_flags import NO_USER_FLAGS, UserFlags
from lockdoctor.output.messages.steps import Step
from lockdoctor.output.messages.suggested_commands import (
    build_command,
    lock_prefix,
    release_command,
    scan_command,
    show_command,
)
from lockdoctor.output.terminal.blocks import NumberedSteps
from tests.golden.record.machine import machine
from tests.support.commands.incident import put, revoke_steps
from tests.support.effort import examples
from tests.support.factories.output import page
from tests.support.factories.reports import a_key, a_lock_report, a_verdict
from tests.support.fakes.cluster import FakeClock, FakeCluster

PIECES = [
    *(bytes([byte]) for byte in b"a/-'\"|\\\n\t *?~=!#;&<>{},[]`\x1b\x7f\xff"),
    *(b"$HOME", b"$(echo x)", b"=ls", b"--yes", "锁".encode(), "\u202e".encode(), b"\\x7c"),
]
WORDS = st.lists(st.sampled_from(PIECES), min_size=1, max_size=5).map(b"".join)

HOSTILE = [
    *(b"/jobs/orders", b"/my-lock/", b"/a|b", b"-x", b"--yes", b'it\'s "a"', b"/a\nb", b"/g/*"),
    *(b"/\xff", b"a\0b", b"", b"feed", b"/l/revoke-cert-1", "/锁".encode()),
]


def paste(shell, lines):
    """Return the arguments that a shell passes to lockdoctor for each line that it accepts."""
    program = shutil.which(shell)
    if program is None:
        pytest.skip(f"needs {shell}")
    script = "lockdoctor() { printf '%s\\0' \"$@\" ''; }\n" + "\n".join(lines) + "\n"
    with TemporaryDirectory() as directory:
        done = subprocess.run(
            [program, "-f", "-c", script] if shell == "zsh" else [program, "-c", script],
            capture_output=True,
            check=False,
            cwd=directory,
            env={"PATH": os.defpath, "HOME": directory, "LC_ALL": "C.UTF-8"},
        )
        assert not os.listdir(directory)  # noqa: PTH208
    return [call.split(b"\0") for call in done.stdout.split(b"\0\0")[:-1]]


@pytest.mark.parametrize("shell", ["bash", "zsh"])
@examples(40)
@given(st.lists(WORDS, min_size=10, max_size=30))
def test_shell_passes_the_exact_bytes(shell, words):
    lines = [
        build_command(
            "show", UserFlags(("--config", os.fsdecode(word))), [word], {"--prefix": word}
        )
        for word in words
    ]

    assert all(line.isprintable() and "|" not in line for line in lines)
    for word, call in zip(words, paste(shell, lines), strict=True):
        flags = [b"--prefix", word, b"--config", word]
        arguments = [*flags, b"--", word] if word.startswith(b"-") else [word, *flags]
        assert call == [b"show", *arguments]


@pytest.mark.parametrize("shell", ["bash", "zsh"])
@examples(20)
@given(st.lists(WORDS, min_size=5, max_size=15), st.integers(20, 80))
def test_numbered_step_passes_the_same_bytes_when_broken_with_backslashes(shell, words, width):
    lines = [
        build_command(
            "show", UserFlags(("--config", os.fsdecode(word))), [word], {"--prefix": word}
        )
        for word in words
    ]

    screens = [page([NumberedSteps([Step("Look", line)])], width) for line in lines]

    broken = [screen[screen.index("lockdoctor") :] for screen in screens]
    assert paste(shell, broken) == paste(shell, lines)


@pytest.fixture
def cluster():
    cluster = FakeCluster(FakeClock())
    cluster.latency_s = 0.0
    return cluster


@pytest.fixture
def json_of(cluster, tmp_path, capfd):
    """Yield a function that runs lockdoctor against the cluster and returns its JSON."""

    def json_of(name, *arguments):
        words = [os.fsdecode(word) for word in (name, "-o", "json", *arguments)]
        main(words)
        out, err = capfd.readouterr()
        assert out, err
        return json.loads(out)

    with machine(tmp_path, cluster.clock, cluster):
        yield json_of


def hold(cluster, name):
    """Acquire a mutex, and return it as a scan would."""
    lease = cluster.session(15)
    key = a_key(b"%b/%x" % (name, lease), lease_id=lease)
    cluster.put(key.key, b"", lease)
    (lock,) = group_into_locks([key], b"", Policy())
    return lock


def verdicts(document):
    return {base64.b64decode(lock["name_base64"]): lock["verdict"] for lock in document["locks"]}


@pytest.mark.parametrize("name", HOSTILE)
def test_a_pasted_command_selects_only_its_lock(cluster, json_of, name):
    lock = hold(cluster, name)
    hold(cluster, name + b"-archive" if name[-1:] != b"/" else name[:-1] + b"-archive/")
    cluster.put(name or b"data", b"the data that the lock guards")
    report = replace(a_lock_report(lock, a_verdict(lock=lock)), max_hold_s=1.0)
    limited = UserFlags(limits=("--max-hold", "1s"))
    lines = (
        show_command(lock, NO_USER_FLAGS),
        scan_command([lock_prefix(lock)], NO_USER_FLAGS),
        release_command(report, limited),
    )
    show, scan, revoke = paste("bash", lines)

    assert list(verdicts(json_of(*show))) == list(verdicts(json_of(*scan))) == [name]
    (target,) = json_of(revoke[0], "--dry-run", *revoke[1:])["plan"]["targets"]
    assert [base64.b64decode(held["key_base64"]) for held in target["holds"]] == [lock.holder.key]


def test_single_key_is_freed_by_its_name(incident):
    put(incident, "/jobs/a")

    (command,) = revoke_steps(incident.run("scan /jobs/ --kind lock"))
    incident.run(command, typed="/jobs/a\n")

    assert command == "lockdoctor revoke /jobs/a --kind lock"
    assert not incident.cluster.key_names
