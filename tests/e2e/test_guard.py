"""`lockdoctor guard` with a real etcd and real clients: statuses, reports, signals."""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest
from jsonschema import Draft202012Validator

from lockdoctor.cli.main import main
from lockdoctor.output.json.schemas import schema_text
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import NoGoError, build
from tests.support.lint.go_source import HEAD
from tests.support.lock_clients import eventually
from tests.support.paths import CLIENTS, ROOT

pytestmark = pytest.mark.etcd

LEAK = """
import os, sys
import lockdoctor.etcd.protos
import etcd3
host, port = os.environ["ETCD_ENDPOINTS"].split(":")
etcd3.client(host=host, port=int(port)).lock("orders", ttl=5).acquire()
sys.exit(int(sys.argv[1]))
"""
"""A script that acquires a python-etcd3 lock, never releases it, and exits with argv[1]."""


SERVICE = """
import json, os, subprocess, sys, urllib.request
program, folder = sys.argv[1:]
service = subprocess.Popen(
    [program, os.environ["ETCD_ENDPOINTS"], "/my-lock/orders"], stdout=subprocess.PIPE
)
open(f"{folder}/pid", "w").write(str(service.pid))
url = "http://" + json.loads(service.stdout.readline())["address"]
urllib.request.urlopen(f"{url}/order", timeout=20).close()
profile = urllib.request.urlopen(f"{url}/debug/pprof/goroutine?debug=2", timeout=20).read()
open(f"{folder}/orders", "wb").write(profile)
"""
"""A suite that starts a service, makes one request, saves its goroutines, and leaves it running."""


@pytest.fixture
def leak(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The command line of a Python program that leaks a lock. Append its exit status."""
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    (tmp_path / "leak.py").write_text(LEAK)
    return [sys.executable, str(tmp_path / "leak.py")]


def test_prefix_as_positional_argument_suggests_prefix_flag(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Other commands accept a prefix in that position."""
    assert main(["guard", "/my-lock/", "--", "true"]) == 2
    assert capsys.readouterr().err.endswith(" For a key prefix, use --prefix /my-lock/\n")


def test_guard_runs_without_the_lint_extra(etcd: EtcdServer) -> None:
    """Only --source needs tree-sitter, and then the error names the extra."""
    script = (
        "import sys; sys.modules['tree_sitter'] = None\n"
        "from lockdoctor.cli.main import main\n"
        "print([+main([*sys.argv[1:], *x, '--', 'true']) for x in ([], ['--source', '.'])])"
    )
    args = ["guard", "--endpoints", etcd.endpoint, "--prefix", "/my-lock/"]
    result = subprocess.run(
        [sys.executable, "-c", script, *args], capture_output=True, text=True, check=True, cwd=ROOT
    )

    assert result.stdout == "[0, 2]\n"
    assert "lint" in result.stderr


def leaky_function(name):
    return f"""func {name}(ctx context.Context, id string) {{
	s, _ := concurrency.NewSession(client)
	concurrency.NewMutex(s, "/locks/{name}/"+id).Lock(ctx)
}}
"""


LEAVES_A_LOCK = """
import json, os, sys, urllib.request
from base64 import b64encode
def call(path, **body):
    url = f"http://{os.environ['ETCD_ENDPOINTS']}/v3/{path}"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    return json.load(opener.open(url, json.dumps(body).encode()))
lease = int(call("lease/grant", TTL=600)["ID"])
call("kv/put", key=b64encode(f"/locks/pay/2/{lease:x}".encode()).decode(), lease=lease)
"""


@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("app.go", HEAD + leaky_function("refund") + leaky_function("pay")),
        ("App.java", 'class App { void pay(int n) { locks.acquire("/locks/pay/" + n); } }'),
    ],
    ids=["two functions can leak", "java"],
)
def test_leftover_lock_gets_the_functions_for_its_name(tmp_path, capfd, name, code):
    (tmp_path / name).write_text(code)
    flags = ["--start-etcd", "--window", "0", "--source", str(tmp_path)]

    assert main(["guard", *flags, "--", sys.executable, "-c", LEAVES_A_LOCK]) == 1

    output = capfd.readouterr().err
    assert re.findall(rf"{name}:\d+ +(\w+)", output) == ["pay"]
    assert "In other languages" not in output


@pytest.mark.parametrize(
    ("files", "source"),
    [
        (["Orders.java"], "."),
        (["Orders.java"], "Orders.java"),
        (["orders.ts", "build.py"], "."),
    ],
)
def test_source_in_another_language_is_noted_only_if_a_leftover_gets_no_code(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], files: list[str], source: str
) -> None:
    for name in files:
        (tmp_path / name).touch()
    args = ["guard", "--start-etcd", "--window", "0", "--source", str(tmp_path / source), "--"]

    assert main([*args, "true"]) == 0
    assert "--source" not in capfd.readouterr().err
    assert main([*args, sys.executable, "-c", LEAVES_A_LOCK]) == 1
    assert capfd.readouterr().err.count("In other languages") == 1


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_baseline_with_bom_and_crlf_is_read(
    etcd: EtcdServer, tmp_path: Path, capfd: pytest.CaptureFixture[str], encoding: str
) -> None:
    (tmp_path / "known").write_text("1 lock /my-lock/a\r\n", encoding=encoding)
    args = ["guard", "--endpoints", etcd.endpoint, "--prefix", "/my-lock/"]

    assert main([*args, "--baseline", str(tmp_path / "known"), "--", "true"]) == 0
    assert "Unused baseline entry: 1 lock /my-lock/a\n" in capfd.readouterr().err


def test_huge_baseline_is_refused(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    with (tmp_path / "known").open("wb") as file:
        file.truncate(2**31)

    assert main(["guard", "--start-etcd", "--baseline", file.name, "--", "true"]) == 2
    assert "64 MiB" in capfd.readouterr().err


def test_leaked_lock_fails_guard_unless_in_the_baseline(
    leak: list[str], tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    junit, known = tmp_path / "guard.xml", tmp_path / "known"
    base = ["guard", "--start-etcd", "--baseline", str(known)]

    assert main([*base, "--write-baseline", "--", *leak, "0"]) == 0
    assert known.read_text().splitlines()[2:] == ["1 lock /locks/orders"]
    assert main([*base, "--", *leak, "0"]) == 0

    capfd.readouterr()
    args = ["guard", "--start-etcd", "-o", "json", "--junit", str(junit), "--", *leak]
    assert main([*args, "0"]) == 1
    document = json.loads(capfd.readouterr().out)
    Draft202012Validator(json.loads(schema_text("guard"))).validate(document)
    (leftover,) = document["leftovers"]
    assert (leftover["kind"], leftover["lock"], leftover["renewed"]) == (
        "lock",
        "/locks/orders",
        False,
    )
    (case,) = ET.parse(junit).getroot().iter("testcase")  # noqa: S314  # our own
    assert [child.get("type") for child in case] == ["lock"]


def test_failed_command_keeps_its_status_and_leak_is_reported(
    leak: list[str], capfd: pytest.CaptureFixture[str]
) -> None:
    assert main(["guard", "--start-etcd", "--", *leak, "7"]) == 7
    assert "/locks/orders" in capfd.readouterr().err


def test_command_without_writes_fails_only_with_require_writes(
    etcd: EtcdServer, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """A test run with cached results never touches etcd, and so proves nothing."""
    junit = tmp_path / "guard.xml"
    args = ["guard", "--endpoints", etcd.endpoint, "--prefix", "/my-lock/", "--junit", str(junit)]

    assert main([*args, "--", "true"]) == 0
    assert "The command wrote no keys under /my-lock/." in capfd.readouterr().err
    assert "<error " not in junit.read_text()
    assert main([*args, "--require-writes", "--", "true"]) == 3
    assert '<error message="The command wrote no keys' in junit.read_text()


@pytest.mark.parametrize(
    "args",
    [
        ["--start-etcd", "--", "no-such-program"],
        ["--start-etcd", "--", "go test ./..."],
        ["--start-etcd", "--endpoints", "127.0.0.1:1", "--", "true"],
        ["--start-etcd", "--write-baseline", "--", "true"],
        ["--start-etcd", "--baseline", "no-such-file", "--", "true"],
        ["--start-etcd", "--source", "no-such-directory", "--", "true"],
        ["--start-etcd", "--junit", __file__, "--", "true"],
        ["--", "true"],
        ["--start-etcd"],
    ],
)
def test_bad_usage_exits_2(args: list[str]) -> None:
    assert main(["guard", *args]) == 2


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_signal_is_forwarded_once_and_etcd_is_cleaned_up_even_on_sigkill(
    number: signal.Signals, tmp_path: Path
) -> None:
    script = (
        'trap "echo caught; seen=1" INT TERM; echo $$ $ETCD_ENDPOINTS;'
        ' until [ "$seen" ]; do sleep 0.1; done; sleep 0.3; exit 5'
    )
    with subprocess.Popen(
        [sys.executable, "-m", "lockdoctor", "guard", "--start-etcd", "--", "sh", "-c", script],
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        cwd=ROOT,
        env=os.environ | {"TMPDIR": str(tmp_path)},
        text=True,
    ) as guard:
        assert guard.stdout is not None
        group, address = guard.stdout.readline().split()
        host, port = address.split(":")
        guard.send_signal(number)
        if number is signal.SIGKILL:
            assert guard.wait() == -signal.SIGKILL
            os.killpg(int(group), signal.SIGKILL)  # guard never stops the command's processes
        else:
            assert guard.stdout.read() == "caught\n"
            assert guard.wait() == 5
    with contextlib.suppress(ProcessLookupError):
        os.killpg(int(group), signal.SIGKILL)

    def refuses() -> bool:
        with socket.socket() as client:
            return client.connect_ex((host, int(port))) != 0

    eventually(refuses, within_s=10)
    eventually(lambda: not list(tmp_path.iterdir()), within_s=10)


def test_second_signal_kills_a_command_that_ignores_the_first() -> None:
    script = 'trap "echo caught" TERM; echo ready; while :; do sleep 0.1; done'
    with subprocess.Popen(
        [sys.executable, "-m", "lockdoctor", "guard", "--start-etcd", "--", "sh", "-c", script],
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        cwd=ROOT,
        text=True,
    ) as guard:
        assert guard.stdout is not None
        for line in ("ready\n", "caught\n"):
            assert guard.stdout.readline() == line
            guard.send_signal(signal.SIGTERM)
        assert guard.wait() == 128 + signal.SIGKILL


@pytest.mark.go
@pytest.mark.slow
@pytest.mark.timeout(600)
def test_passing_go_test_that_leaks_fails_guard_with_its_source_line(
    capfd: pytest.CaptureFixture[str],
) -> None:
    if shutil.which("go") is None:
        (pytest.fail if os.environ.get("CI") else pytest.skip)("go is not in PATH")
    story = CLIENTS / "story"
    args = ["go", "test", "-C", str(story), "-trimpath", "-count=1", "-vet=off", "."]

    assert main(["guard", "--start-etcd", "--source", str(story), "-o", "json", "--", *args]) == 1

    document = json.loads(capfd.readouterr().out)
    assert document["command_status"] == 0
    assert [(leftover["kind"], leftover["lock"]) for leftover in document["leftovers"]] == [
        ("lock", "/guard/orders")
    ]
    (code,) = document["code"]
    source = (story / "orders.go").read_text().splitlines()
    assert "concurrency.NewSession" in source[code["line"] - 1]


@pytest.mark.go
@pytest.mark.slow
@pytest.mark.timeout(600)
def test_running_service_is_reported_as_renewing_and_is_not_stopped(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    try:
        program = build("story")
    except NoGoError as error:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(str(error))
    args = ["guard", "--start-etcd", "--pprof-file", str(tmp_path / "orders"), "-o", "json"]
    command = [sys.executable, "-c", SERVICE, str(program), str(tmp_path)]
    try:
        assert main([*args, "--", *command]) == 1
    finally:
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)  # fails if it was stopped

    document = json.loads(capfd.readouterr().out)
    Draft202012Validator(json.loads(schema_text("guard"))).validate(document)
    (leftover,) = document["leftovers"]
    assert (leftover["lock"], leftover["renewed"]) == ("/my-lock/orders", True)
    assert leftover["opener"]["process"] == "orders"


@pytest.fixture
def junit(tmp_path: Path) -> Path:
    """The JUnit file of an earlier run that passed."""
    path = tmp_path / "guard.xml"
    path.write_text('<testsuites name="lockdoctor guard"><testcase name="passed" /></testsuites>')
    return path


def read_error(junit: Path) -> str:
    (error,) = ET.parse(junit).getroot().iter("error")  # noqa: S314  # our own
    return error.attrib["message"]


def test_unreachable_etcd_replaces_an_earlier_junit_file_with_an_error(junit: Path) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        args = ["guard", f"--endpoints=127.0.0.1:{closed.getsockname()[1]}", "--prefix=/g/"]

        assert main([*args, "--junit", str(junit), "--", "true"]) == 3

    assert read_error(junit).startswith("Cannot reach etcd")


@pytest.mark.parametrize(
    ("args", "status", "cause"),
    [
        (["--", "true"], 3, "no-such-etcd"),
        (["--", "no-such-program"], 2, "no-such-program"),
        (["--windw", "5s", "--", "true"], 2, "--windw"),
        (["--window", "soon", "--", "true"], 2, "--window"),
        (["--baseline"], 2, "--baseline"),
        (["--baseline", "no-such\x1bfile", "--", "true"], 2, "baseline"),
    ],
)
def test_run_that_cannot_start_replaces_an_earlier_junit_file_with_an_error(
    args: list[str], status: int, cause: str, junit: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LOCKDOCTOR_ETCD", "no-such-etcd")

    assert main(["guard", "--start-etcd", "--junit", str(junit), *args]) == status
    assert cause in read_error(junit)


def test_usage_error_finds_the_junit_file_after_an_unknown_option(junit: Path) -> None:
    assert main(["guard", "--windw", "5s", f"--junit={junit}", "--", "true"]) == 2
    assert "--windw" in read_error(junit)


def test_usage_error_leaves_the_commands_junit_file_and_foreign_files(junit: Path) -> None:
    foreign = junit.with_name("notes.xml")
    foreign.write_text("<notes/>")
    before = junit.read_text()

    assert main(["guard", "--windw", "--", "suite", "--junit", str(junit)]) == 2
    assert main(["guard", "--windw", "--junit", str(foreign), "--", "true"]) == 2

    assert (junit.read_text(), foreign.read_text()) == (before, "<notes/>")


def test_signal_replaces_an_earlier_junit_file_with_an_error(etcd: EtcdServer, junit: Path) -> None:
    args = ["guard", "--endpoints", etcd.endpoint, "--prefix=/g/", "--junit", str(junit)]
    command = [sys.executable, "-m", "lockdoctor", *args, "--", "sh", "-c", "kill $PPID; exec cat"]

    with subprocess.Popen(command, stdin=subprocess.PIPE, cwd=ROOT) as guard:
        assert guard.wait() == 128 + signal.SIGTERM

    assert read_error(junit).startswith("Interrupted")


def test_junit_file_has_an_error_while_the_command_runs_in_case_of_sigkill(
    etcd: EtcdServer, junit: Path
) -> None:
    args = ["guard", "--endpoints", etcd.endpoint, "--prefix=/g/", "--junit", str(junit)]

    assert main([*args, "--", "grep", "-q", "<error ", str(junit)]) == 0
    assert "<error " not in junit.read_text()


def test_junit_stream_gets_one_document(
    etcd: EtcdServer, capfd: pytest.CaptureFixture[str]
) -> None:
    args = ["guard", "--endpoints", etcd.endpoint, "--prefix=/g/", "--junit", "/dev/stdout"]

    assert main([*args, "--", "true"]) == 0
    assert capfd.readouterr().out.count("<testsuites ") == 1


def test_junit_file_has_etcds_error_if_the_command_fails_too(
    etcd_binary: Path, tmp_path: Path, junit: Path
) -> None:
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server:
        args = ["guard", "--endpoints", server.endpoint, "--prefix=/g/", "--junit", str(junit)]

        assert main([*args, "--", "sh", "-c", f"kill -KILL {server.pid}; exit 7"]) == 7

    assert read_error(junit).startswith("Cannot reach etcd")
