"""--source against real Go programs: which line is named, and which programs are never blamed."""

import contextlib
import json
import re
import shutil
import sys
from random import Random
from urllib.request import ProxyHandler, build_opener

import pytest

from lockdoctor.processes.pprof.pprof_source import GOROUTINE_PATH
from tests.support.commands.scan import scan
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import SOURCES, build
from tests.support.lock_clients import LockClientProcess
from tests.support.processes import programs
from tests.support.processes.clients import LOCK, NO_WINDOW, screen, start_holder

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.go,
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("go"), reason="Linux and Go"),
]

CODE_KINDS = {"leaking-code", "still-running", "code-undecided"}


@pytest.fixture
def server(etcd_binary, tmp_path):
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as started:
        yield started


@contextlib.contextmanager
def running(program, server, locks):
    """Run a program until it holds its locks, and yield its --pprof and --pid flags."""
    with LockClientProcess([str(build(program)), server.endpoint], read=json.loads) as process:
        (info,) = process.wait_for("started")
        process.wait_for("locked", locks)
        yield f"--pprof={info['pprof']}", f"--pid={info['pid']}"


def line_of(path, text):
    lines = path.read_text().splitlines()
    return next(number for number, line in enumerate(lines, 1) if text in line)


def answers(scanned):
    """Return the one piece of evidence from the source for each lock under /app/."""
    by_lock = {}
    for lock in scanned.document["locks"]:
        facts = (fact for verdict in lock["verdicts"] for fact in verdict["evidence"])
        (answer,) = (fact for fact in facts if fact["kind"] in CODE_KINDS)
        by_lock[lock["name"].removeprefix("/app/")] = answer
    return by_lock


def outcomes(scanned):
    """Return for each lock why no line is named, or else the kind of answer and its function."""
    return {
        name: answer.get("why") or (answer["kind"], answer["function"])
        for name, answer in answers(scanned).items()
    }


def list_likely_leaks(scanned):
    return [
        lock["name"]
        for lock in scanned.document["locks"]
        if any(verdict["confidence"] == "likely" for verdict in lock["verdicts"])
    ]


def test_each_lock_of_one_process_is_traced_to_its_own_function(server, tmp_path):
    source = SOURCES / "tenants"
    edited = shutil.copytree(source, tmp_path / "edited")
    text = (source / "main.go").read_text()
    (edited / "main.go").write_text(text.replace("func leakTenant", "\nfunc leakTenant"))

    with running("tenants", server, locks=6) as (pprof, pid):
        both = scan(server.endpoint, b"/app/", pprof, pid, f"--source={SOURCES}")
        stacks, no_stacks, *mismatches = (
            scan(server.endpoint, b"/app/", NO_WINDOW, flag, f"--source={directory}")
            for directory in (SOURCES, edited, SOURCES / "handles")
            for flag in (pprof, pid)
        )
        job = screen(server.endpoint, "scan", "/app/job", NO_WINDOW, pprof, f"--source={source}")

    assert outcomes(both) == outcomes(stacks)
    assert outcomes(both) == {
        "tenant-a": ("leaking-code", "leakTenant"),
        "reserve": ("leaking-code", "reserve"),
        "leader": ("leaking-code", "lead"),
        "job": ("still-running", "withLock"),
        "busy": ("still-running", "withLock"),
        "deep": "no-stack",
    }
    assert answers(both)["tenant-a"]["line"] == line_of(source / "main.go", "// leakTenant")
    assert answers(both)["leader"]["may_be_for_life"]
    assert list_likely_leaks(both) == []  # three functions could have leaked the keyless sessions
    code, _, stack = job.partition("Stack: ")
    assert "withLock release is deferred" in code
    assert re.findall(r"(\w+) \(main.go:", stack) == ["sleep", "descend", "descend", "descend"]
    assert "Fix:" not in job

    assert set(outcomes(no_stacks).values()) == {"no-stack"}
    candidates = {
        name: [place["function"] for place in answer["candidates"]]
        for name, answer in answers(no_stacks).items()
    }
    assert (candidates["tenant-a"], candidates["job"]) == (["leakTenant"], [])
    for scanned in mismatches:
        assert set(outcomes(scanned).values()) == {"other-source"}


def test_no_partial_dump_says_that_a_working_holder_has_returned(server, tmp_path):
    random = Random(7)  # noqa: S311  # no secret
    flags = (NO_WINDOW, f"--pprof-file={tmp_path / 'dump.txt'}", f"--source={SOURCES / 'tenants'}")

    def trace(*goroutines):
        (tmp_path / "dump.txt").write_bytes(b"\n\n".join(goroutines) + b"\n")
        locks = scan(server.endpoint, b"/app/", *flags).document["locks"]
        return {
            (lock["name"], fact["kind"])
            for lock in locks
            for verdict in lock["verdicts"]
            for fact in verdict["evidence"]
            if fact["kind"] in {"leaking-code", "still-running"}
        }

    with running("tenants", server, locks=6) as (pprof, _):
        url = f"http://{pprof.rpartition('=')[2].removeprefix('http://')}{GOROUTINE_PATH}?debug=2"
        dump = build_opener(ProxyHandler({})).open(url).read()
        goroutines = dump.strip().split(b"\n\n")
        others = [stack for stack in goroutines if not stack.startswith(b"goroutine 1 ")]
        whole, without_main = trace(*goroutines), trace(*others)
        partial = trace(*(stack for stack in others if b"etcd" in stack))
        text = screen(server.endpoint, "scan", "/app/job", *flags)
        for _ in range(8):
            partial |= trace(*random.sample(others, len(others) * 2 // 3))
            last = random.randrange(2, len(goroutines))
            cut = random.randrange(goroutines[last].index(b"\n"), goroutines[last].rindex(b"\n"))
            partial |= trace(*goroutines[:last], goroutines[last][:cut])

    assert {("/app/tenant-a", "leaking-code"), ("/app/job", "still-running")} <= whole
    assert ("/app/job", "still-running") in without_main
    assert ("/app/tenant-a", "leaking-code") not in without_main
    # The reverse can happen: a leak looks in use if the dump lacks its creator's newer session.
    assert {answer for answer in partial if "leaking-code" in answer} <= whole
    assert "Holder: dump.txt" in text
    assert "the dump is partial" in text
    assert "has returned" not in text


def test_only_the_call_that_leaked_other_sessions_makes_its_lock_a_likely_leak(server, monkeypatch):
    monkeypatch.setenv("GODEBUG", "tracebackancestors=1")
    with running("tenants", server, locks=6) as flags:
        scanned = scan(server.endpoint, b"/app/", *flags, f"--source={SOURCES / 'tenants'}")

    assert list_likely_leaks(scanned) == ["/app/reserve"]
    assert answers(scanned)["reserve"]["other_sessions"] == 2
    assert outcomes(scanned)["job"] == ("still-running", "withLock")


def test_sessions_that_outlive_their_function_on_purpose_are_never_blamed(server):
    with running("handles", server, locks=3) as flags:
        scanned = scan(server.endpoint, b"/app/", *flags, f"--source={SOURCES / 'handles'}")

    assert outcomes(scanned) == {
        "worker": "handed-on",
        "global": "handed-on",
        "wrapper": ("still-running", "useWrapper"),
    }
    assert not any(answer.get("candidates") for answer in answers(scanned).values())
    assert {finding["confidence"] for finding in scanned.document["findings"]} == {"possible"}


def test_reference_leak_gets_its_fix_without_pprof(server, monkeypatch):
    source = SOURCES / "reference"
    monkeypatch.chdir(SOURCES)
    with LockClientProcess([str(build("reference")), server.endpoint], read=json.loads) as process:
        process.wait_for("locked")
        text = screen(server.endpoint, "scan", LOCK, NO_WINDOW, "--local", f"--source={source}")

    assert text.count("Code:") == 1
    assert f"reference/main.go:{line_of(source / 'main.go', 'mutex.Lock')} main is probably" in text
    after_line = line_of(source / "main.go", "select {}") - 1
    assert f"add `session.Close()` after line {after_line}." in text
    assert "restart reference" in text


@pytest.mark.parametrize("program", [programs.current, programs.older])
def test_parked_holder_gets_one_code_line_and_keeps_its_status(program, server):
    source = SOURCES / "holder"
    with contextlib.ExitStack() as stack:
        holder = start_holder(stack, server.endpoint, "leak", program())
        flags = (f"--pprof=app={holder.pprof}", f"--pid={holder.pid}", f"--source={source}")
        text = screen(server.endpoint, "scan", LOCK, *flags)

    line = line_of(source / "main.go", "check(mutex.Lock")
    assert f"main.go:{line} leak is parked forever" in text
    assert (text.count("Code:"), text.count("Fix:")) == (1, 1)
    assert "leaked" not in text.replace("has leaked", "")
