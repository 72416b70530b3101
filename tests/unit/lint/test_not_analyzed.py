"""Source that is too large, too complex or invalid is counted as such, never as clean."""

import json
import os
from pathlib import Path

import pytest

from lockdoctor.files.inputs import SOURCE
from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.source_files import Source
from lockdoctor.source.by_lint.loading import map_sessions
from tests.support.commands.scan import run_in_process
from tests.support.lint.go_module import HANDLE, caller, sources
from tests.support.lint.go_source import HEAD, OPEN, SIGNATURE, function

LEAK = HEAD + function("return g()")


def else_ifs(number):
    return HEAD + function(
        " else ".join(f"if x == {n} {{ g() }}" for n in range(number)) + "\nreturn nil"
    )


def many_paths(number):
    tests = "".join(f"if flag{n} {{ x = 1 }}\n" for n in range(number))
    return HEAD + function(f"{tests}{tests}return s.Close()")


def elifs(number):
    branches = "".join(f"    elif x == {n}:\n        g()\n" for n in range(number))
    return (
        "import etcd3\ndef f(c):\n    lock = c.lock('a')\n    if not lock.acquire():\n"
        f"        return\n{branches}"
    )


@pytest.mark.parametrize(
    ("name", "code", "small", "large"),
    [("a.go", else_ifs, 50, 500), ("a.go", many_paths, 3, 30), ("a.py", elifs, 20, 5000)],
    ids=["else if", "paths", "elif"],
)
def test_complex_code_is_counted_as_not_analyzed(name, code, small, large):
    assert not lint_sources([Source(name, code(small).encode())]).not_analyzed
    (gap,) = lint_sources([Source(name, code(large).encode())]).not_analyzed
    assert gap.place.file == name


@pytest.mark.parametrize("form", ["text", "github", "json", "sarif"])
def test_every_format_names_the_function_that_was_not_analyzed(form, tmp_path):
    (tmp_path / "a.go").write_text(else_ifs(500))

    assert (
        "f has too many branches" in run_in_process(["lint", str(tmp_path), "-o", form])["stdout"]
    )


def test_huge_file_is_refused_if_named_and_skipped_if_found(tmp_path):
    (tmp_path / "leak.go").write_text(LEAK)
    with (tmp_path / "huge.go").open("wb") as huge:
        huge.truncate(2 << 30)

    named = run_in_process(["lint", str(tmp_path / "huge.go")])
    document = json.loads(run_in_process(["lint", str(tmp_path), "-o", "json"])["stdout"])

    assert named["status"] == 2
    assert f"{SOURCE.max_bytes >> 20} MiB" in named["stderr"]
    assert [gap["at"] for gap in document["not_analyzed"]] == [f"{tmp_path / 'huge.go'}:1"]
    assert len(document["findings"]) == 1


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_windows_encodings_work_for_source_and_baseline(encoding, tmp_path):
    (tmp_path / "leak.go").write_text(LEAK, encoding, newline="\r\n")
    first = run_in_process(["lint", str(tmp_path), "-o", "sarif"])
    (tmp_path / "baseline").write_text(first["stdout"], encoding, newline="\r\n")

    second = run_in_process(["lint", str(tmp_path), "--baseline", str(tmp_path / "baseline")])

    assert (first["status"], second["status"]) == (1, 0)


def test_syntax_error_is_reported_and_rest_of_file_is_linted() -> None:
    go = f"{HEAD}func f() {{\n\tx = 1 2\n}}\n\n{SIGNATURE}{{\n{OPEN}\treturn nil\n}}\n"
    report = lint_sources([Source("a.go", go.encode()), Source("a.py", b"import etcd3\nx = = 1\n")])

    assert [(place.file, place.line) for place in report.syntax_errors] == [
        ("a.py", 2),
        ("a.go", 14),
    ]
    assert len(report.findings) == 1


PYTHON_LEAK = "def f(c):\n    lock = c.lock('a')\n    if lock.acquire():\n        return\n"
IMPORTED_LEAK = PYTHON_LEAK.replace("f(c)", "f()")
CLIENT = "import etcd3\nc = etcd3.client()\n"
ACQUIRE = """
    lk, err := locks.Acquire(ctx, sku)
    if err != nil {
        return err
    }
    if g() {
        return nil
    }
    return lk.Release()
"""


def module(helper=HANDLE, body=ACQUIRE):
    return {source.path: source.text for source in sources(helper, caller(body))}


UNREADABLE = {
    "python syntax": {"a.py": f"future import etcd3\n{PYTHON_LEAK}"},
    "python syntax, imported client": {
        "a.py": f"future from db import c\n{IMPORTED_LEAK}",
        "db.py": CLIENT,
    },
    "python syntax on the way to the client": {
        "a.py": f"from clients import c\n{IMPORTED_LEAK}",
        "clients.py": "future from db import c\n",
        "db.py": CLIENT,
    },
    "python nesting": {"a.py": f"import etcd3\nx = {'-' * 100_000}1\n{PYTHON_LEAK}"},
    "python number": {"a.py": f"import etcd3\n(0x{'f' * 5000}).to_bytes(9)\n{PYTHON_LEAK}"},
    "go syntax": {"a.go": LEAK.replace("s, err :=", "s, err ?= try").replace("(c)", " c")},
    "go syntax at the call of a helper": module(body=ACQUIRE.replace("(ctx, sku)", "(ctx; sku")),
    "go branches": {"a.go": else_ifs(500)},
    "utf-16 without a byte order mark": {"a.go": LEAK.encode("utf-16-le")},
    "utf-32": {"a.py": f"import etcd3\n{PYTHON_LEAK}".encode("utf-32")},
    "size": {"a.go": LEAK + " " * SOURCE.max_bytes},
}
"""By cause: a source whose leak lint cannot see."""


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_bytes(text if isinstance(text, bytes) else text.encode())


def run_lint(*words):
    result = run_in_process(["lint", *words])
    return result["status"], result["stdout"]


@pytest.fixture
def in_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.usefixtures("in_checkout")
class TestWholeRun:
    @pytest.mark.parametrize("cause", UNREADABLE)
    def test_unread_code_does_not_pass(self, cause):
        write(UNREADABLE[cause])
        warnings = []

        status, text = run_lint()
        map_sessions(Path(), warnings.append)

        assert (status, "No findings" in text) == (3, False)
        assert [warning.partition(" (")[0] for warning in warnings] == [
            "Could not analyze 1 file of --source"
        ]

    def test_every_format_says_that_the_run_is_incomplete(self):
        write(UNREADABLE["python syntax"])

        statuses, (github, document, sarif) = zip(
            *(run_lint("-o", form) for form in ("github", "json", "sarif")), strict=True
        )

        assert statuses == (3, 3, 3)
        assert github.startswith("::error file=a.py,line=1::")
        assert "No findings" not in github
        assert json.loads(document)["unread"] == ["a.py:1"]
        assert not json.loads(sarif)["runs"][0]["invocations"][0]["executionSuccessful"]

    @pytest.mark.parametrize(
        ("words", "status"),
        [([], 1), (["--fail-on", "error"], 3), (["--exit-zero"], 0), (["b.py"], 1)],
    )
    def test_only_findings_and_exit_zero_outrank_unread_code(self, words, status):
        write(UNREADABLE["python syntax"] | {"b.py": f"import etcd3\n{PYTHON_LEAK}"})

        assert run_lint(*words)[0] == status

    def test_named_file_in_an_unknown_encoding_does_not_pass(self):
        write(UNREADABLE["utf-32"])

        assert run_lint("a.py")[0] == 3

    def test_broken_helper_counts_although_only_its_caller_is_linted(self):
        write(module())
        assert run_lint("app")[0] == 1
        write(module(HANDLE.replace("m.Lock(ctx)", "m.Lock ctx")))

        status, text = run_lint("app")

        assert (status, text.partition(":")[0]) == (3, "locks/locks.go")

    @pytest.mark.skipif(os.geteuid() == 0, reason="root can read everything")
    @pytest.mark.parametrize("path", [".", "app"])
    def test_helper_that_may_not_be_read_ends_the_run(self, path):
        write(module())
        Path("locks/locks.go").chmod(0)

        assert run_lint(path)[0] == 2

    def test_finding_in_an_unread_file_is_not_called_fixed(self):
        write({"a.py": f"import etcd3\n{PYTHON_LEAK}"})
        Path("baseline").write_text(run_lint("-o", "sarif")[1])
        write(UNREADABLE["python syntax"])

        status, text = run_lint("--baseline", "baseline")

        assert (status, "fixed" in text) == (3, False)

    def test_broken_files_that_cannot_hide_a_leak_pass(self):
        write(
            {
                "a.go": HEAD + function("return s.Close()"),
                "a_test.go": HEAD + "func {",
                "._a.go": b"\0\5\x16\7",
                "templates/page.go": "package {{ .Name }}",
                "db.py": CLIENT,
                "old.py": "print 'hello'",
            }
        )

        assert run_lint()[0] == 0

    @pytest.mark.parametrize("encoding", ["gbk", "latin-1", "ascii"])
    def test_python_with_a_coding_comment_and_an_invalid_escape_is_read(self, encoding):
        text = f"# coding: {encoding}\nimport etcd3\nTITLE = '\\d é 锁'\n{PYTHON_LEAK}"
        write({"a.py": text.encode(encoding, errors="replace")})

        result = run_in_process(["lint"])

        assert (result["status"], result["stderr"]) == (1, "")
