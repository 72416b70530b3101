"""The reader of input files: encodings, size limits, gzip and pipes."""

import ast
import codecs
import gzip
import os
import random
import tracemalloc

import pytest
from msgspec.structs import replace

from lockdoctor.errors import InputError, InputMissingError, InputTooLargeError
from lockdoctor.files import inputs as input_files
from lockdoctor.files.inputs import (
    CAPTURE,
    CONFIG,
    ETCD_LOG,
    GOROUTINE_DUMP,
    KIB,
    MIB,
    PASSWORD,
    InputKind,
    format_size,
    open_input,
    open_stream,
    read_bytes,
    read_lines,
    read_text,
)
from tests.support.paths import ROOT

KINDS = [value for value in vars(input_files).values() if isinstance(value, InputKind)]
WHOLE_KINDS = [kind for kind in KINDS if kind.per == "file"]
ENCODINGS = [
    (b"", "utf-8"),
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
]


@pytest.fixture
def file(tmp_path):
    return tmp_path / "input"


def lines_of(file, kind=ETCD_LOG):
    with open_input(file, kind) as opened:
        return list(read_lines(opened, file, kind))


@pytest.mark.parametrize(("mark", "encoding"), ENCODINGS)
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
def test_text_is_identical_across_encodings_newlines_and_gzip(file, mark, encoding, newline):
    rng = random.Random(1)  # noqa: S311
    lines = [
        "".join(rng.choices("a \t锁é🔒\u2028", k=rng.randrange(90))) + "\n" for _ in range(300)
    ]
    raw = mark + "".join(lines).replace("\n", newline).encode(encoding)
    file.write_bytes(raw)
    assert read_text(file, CONFIG) == "".join(lines)
    assert lines_of(file) == lines
    file.write_bytes(gzip.compress(raw[:101]) + gzip.compress(raw[101:]))
    assert read_text(file, GOROUTINE_DUMP) == "".join(lines)
    assert lines_of(file) == lines


def test_random_bytes_are_read_or_refused(file):
    rng = random.Random(2)  # noqa: S311
    starts = [b"", b"\xff", b"\xfe", b"\x1f", b"\x1f\x8b\x08\x00", *(mark for mark, _ in ENCODINGS)]
    outcomes = set()
    for _ in range(600):
        file.write_bytes(rng.choice(starts) + rng.randbytes(rng.choice([0, 1, 5, 40])))
        kind = rng.choice(KINDS)
        try:
            outcomes.add(type((read_text if kind.per == "file" else lines_of)(file, kind)))
        except InputError as error:
            outcomes.add(type(error))
    assert outcomes == {str, list, InputError}


@pytest.mark.parametrize("kind", WHOLE_KINDS, ids=lambda kind: kind.name)
def test_a_huge_file_is_refused_unread(file, kind):
    file.touch()
    os.truncate(file, 2 << 30)
    tracemalloc.start()
    try:
        with pytest.raises(InputTooLargeError, match=f"{kind.name} {file}: .* limit of"):
            read_text(file, kind)
        assert tracemalloc.get_traced_memory()[1] < MIB
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_the_limit_is_exact_and_applies_after_decompression(file, pack):
    kind = replace(GOROUTINE_DUMP, max_bytes=KIB)
    file.write_bytes(pack(b"x" * KIB))
    assert read_bytes(file, kind) == b"x" * KIB
    file.write_bytes(pack(b"x" * (KIB + 1)))
    with pytest.raises(InputTooLargeError):
        read_bytes(file, kind)


def test_an_endless_device_is_refused():
    with pytest.raises(InputTooLargeError, match="64 KiB"):
        read_text("/dev/zero", PASSWORD)


def test_a_long_line_is_truncated_and_the_next_one_is_kept(file):
    file.write_bytes(b"a\n" + b"x" * 5000 + b"\nb")
    assert lines_of(file, replace(ETCD_LOG, max_bytes=KIB)) == ["a\n", "x" * KIB, "b"]


def test_log_that_begins_with_nuls_is_still_utf8(file):
    """Rotation by copytruncate leaves them if the writer does not append."""
    file.write_bytes(b"\0" * 8 + b"first\nsecond\n")
    assert lines_of(file)[1:] == ["second\n"]


def test_lines_of_a_pipe_arrive_before_it_closes():
    source, sink = os.pipe()
    with open(source, "rb") as opened, open(sink, "wb", buffering=0) as writer:  # noqa: PTH123
        writer.write(b"first\n")
        lines = read_lines(opened, "-", ETCD_LOG)
        assert next(lines) == "first\n"
        lines.close()
        assert not opened.closed


def test_an_error_names_the_line_and_keeps_the_content_secret(file):
    file.write_bytes(b"one\nsecret\xe9\n")
    with pytest.raises(InputError, match="line 2 is not UTF-8") as raised:
        read_text(file, PASSWORD)
    assert raised.value.__context__ is None
    assert read_text(file, GOROUTINE_DUMP) == "one\nsecret\ufffd\n"


def test_missing_and_unreadable_files_raise_different_errors(file):
    with pytest.raises(InputMissingError):
        read_bytes(file, CONFIG)
    with pytest.raises(InputError, match="is a directory"):
        read_bytes(file.parent, CONFIG)


def test_truncated_gzip_is_reported_while_streaming(file):
    file.write_bytes(gzip.compress(b"x" * 100)[:-9])
    with (
        pytest.raises(InputError, match="truncated"),
        open_input(file, CAPTURE) as opened,
        open_stream(opened, file, CAPTURE) as stream,
    ):
        stream.read(200)


def test_the_docs_list_exactly_these_limits():
    def row(kind):
        per = "" if kind.per == "file" else f" per {kind.per}"
        allowed = ("yes" if flag else "no" for flag in (kind.allows_gzip, kind.allows_stdin))
        return f"| {kind.name} | {format_size(kind.max_bytes)}{per} | {' | '.join(allowed)} |"

    section = (ROOT / "docs/reference/limitations.md").read_text().partition("## Input files")[2]
    lines = section.partition("\n## ")[0].splitlines()
    assert [line for line in lines if line.startswith("|")][2:] == list(map(row, KINDS))


NOT_USER_INPUT = {
    "files/inputs.py": "the reader itself",
    "files/safe_writes.py": "writes outputs",
    "output/verdict_docs.py": "package data",
    "etcd/protos.py": "package data of etcd3",
    "history/database/queries.py": "package data",
    "core/locks/recipes/registry.py": "package data",
    "output/json/evidence_schemas.py": "package data",
    "output/html/page.py": "package data",
    "output/json/schemas.py": "package data",
    "commands/serve/app.py": "package data",
    "etcd/local_server.py": "the demo's etcd binary and its log",
    "etcd/wal.py": "the write-ahead log of guard's own etcd",
    "history/database/paths.py": "the headers of SQLite's files",
    "remediation/journal_file.py": "opens the journal under a lock, and passes it to the reader",
    "processes/local/containers.py": "a namespace in /proc",
    "processes/local/memory.py": "the memory of a process",
    "processes/local/liveness.py": "/proc",
    "processes/local/procfs.py": "/proc",
    "runtime/system.py": "the kernel's boot ID",
    "runtime/http_client.py": "opens a URL",
    "runtime/terminal.py": "/dev/null",
    "commands/watch/terminal.py": "/dev/null",
}


def test_modules_read_user_input_only_through_input_files():
    def is_read(call):
        if isinstance(call.func, ast.Name):
            return call.func.id == "open"
        name, owner = getattr(call.func, "attr", ""), getattr(call.func, "value", None)
        if getattr(owner, "id", "") in {"input_files", "os"}:
            return False
        has_arguments = bool(call.args or call.keywords)
        return name in {"read_text", "read_bytes"} or (name == "open" and has_arguments)

    package = ROOT / "lockdoctor"
    readers = {
        str(path.relative_to(package))
        for path in package.rglob("*.py")
        for node in ast.walk(ast.parse(path.read_bytes()))
        if isinstance(node, ast.Call) and is_read(node)
    }
    assert readers - NOT_USER_INPUT.keys() == set()


def test_streaming_ten_times_the_lines_takes_no_more_memory(file):
    def peak_bytes(count):
        file.write_bytes(gzip.compress(b"a line of an etcd log\n" * count))
        tracemalloc.start()
        try:
            with open_input(file, ETCD_LOG) as opened:
                assert sum(1 for _ in read_lines(opened, file, ETCD_LOG)) == count
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    assert peak_bytes(100_000) < 2 * peak_bytes(10_000)
