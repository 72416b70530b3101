"""Source that is too large, too complex or invalid is counted as such, never as clean."""

import json

import pytest

from lockdoctor.files.inputs import SOURCE
from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.source_files import Source
from tests.support.commands.scan import run_in_process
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
