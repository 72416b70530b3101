"""Atomic writes of output files."""

import os
import stat
import subprocess
import sys
from pathlib import Path
from typing import TextIO

import pytest

from lockdoctor.errors import OutputError
from lockdoctor.files.safe_writes import TEXTFILE, write_file

OLD, NEW = "lockdoctor_up 0.0\n", "lockdoctor_up 1.0\n"


def write_metrics(out: TextIO) -> None:
    out.write(NEW)


def test_file_is_world_readable_regardless_of_umask(tmp_path: Path) -> None:
    """node_exporter runs as a different user than the check."""
    before = os.umask(0o077)
    try:
        write_file(tmp_path / "a.prom", TEXTFILE, write_metrics)
    finally:
        os.umask(before)

    assert (tmp_path / "a.prom").read_text() == NEW
    assert stat.S_IMODE((tmp_path / "a.prom").stat().st_mode) == 0o644


def test_replacing_a_file_leaves_no_temporary_file(tmp_path: Path) -> None:
    for _ in range(2):
        write_file(tmp_path / "a.prom", TEXTFILE, write_metrics)

    assert list(tmp_path.iterdir()) == [tmp_path / "a.prom"]


def test_readers_see_the_old_file_until_the_write_completes(tmp_path: Path) -> None:
    file = tmp_path / "a.prom"
    file.write_text(OLD)

    def write_and_inspect(out: TextIO) -> None:
        out.write("half")
        out.flush()
        assert file.read_text() == OLD
        assert [path.name for path in tmp_path.iterdir() if path.suffix == ".prom"] == ["a.prom"]

    write_file(file, TEXTFILE, write_and_inspect)
    assert file.read_text() == "half"


def test_failed_write_keeps_the_old_file_and_cleans_up(tmp_path: Path) -> None:
    file = tmp_path / "a.prom"
    file.write_text(OLD)

    def fail(out: TextIO) -> None:
        out.write("half")
        raise OSError(28, "No space left on device")

    with pytest.raises(OutputError, match=r"Cannot write .*a\.prom: No space left on device"):
        write_file(file, TEXTFILE, fail)
    assert list(tmp_path.iterdir()) == [tmp_path / "a.prom"]
    assert file.read_text() == OLD


def test_missing_directory_is_an_error(tmp_path: Path) -> None:
    """Creating it would hide a typo, and nothing would ever read the file."""
    with pytest.raises(OutputError, match=r"Cannot write .*gone/a\.prom: No such file"):
        write_file(tmp_path / "gone" / "a.prom", TEXTFILE, write_metrics)


def test_symlink_is_followed_and_kept(tmp_path: Path) -> None:
    (tmp_path / "real").mkdir()
    (tmp_path / "a.prom").symlink_to(tmp_path / "real" / "b.prom")

    write_file(tmp_path / "a.prom", TEXTFILE, write_metrics)

    assert (tmp_path / "a.prom").is_symlink()
    assert (tmp_path / "real" / "b.prom").read_text() == NEW


def test_symlink_loop_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "a.prom").symlink_to(tmp_path / "a.prom")

    with pytest.raises(OutputError, match="Cannot write"):
        write_file(tmp_path / "a.prom", TEXTFILE, write_metrics)


def test_device_is_written_to_not_replaced(tmp_path: Path) -> None:
    device = tmp_path / "null"
    device.symlink_to("/dev/null")

    write_file(device, TEXTFILE, write_metrics)

    assert stat.S_ISCHR(Path("/dev/null").stat().st_mode)


def test_unrelated_file_created_during_the_write_is_not_replaced(tmp_path: Path) -> None:
    file = tmp_path / "a.prom"

    def render(out: TextIO) -> None:
        write_metrics(out)
        file.write_text("my notes\n")

    with pytest.raises(OutputError, match=r"is not a lockdoctor textfile\. It was not changed"):
        write_file(file, TEXTFILE, render)
    assert [(path.name, path.read_text()) for path in tmp_path.iterdir()] == [
        ("a.prom", "my notes\n")
    ]


def test_dangling_symlink_creates_its_target_only_in_an_existing_directory(tmp_path: Path) -> None:
    link, lost = tmp_path / "a.prom", tmp_path / "b.prom"
    link.symlink_to(tmp_path / "new.prom")
    lost.symlink_to(tmp_path / "gone" / "new.prom")

    write_file(link, TEXTFILE, write_metrics)
    with pytest.raises(OutputError, match="No such file or directory"):
        write_file(lost, TEXTFILE, write_metrics)

    assert link.is_symlink()
    assert (tmp_path / "new.prom").read_text() == NEW
    assert not (tmp_path / "gone").exists()


STREAMS = [
    ("/dev/stdout", 1),
    ("/dev/stderr", 2),
    ("/proc/self/fd/1", 1),
    ("/dev/fd/2", 2),
    ("link", 1),
]
WRITER = f"""
import sys
from pathlib import Path
from lockdoctor.files.safe_writes import TEXTFILE, write_file
print("before")
write_file(Path(sys.argv[1]), TEXTFILE, lambda out: out.write({NEW!r}))
print("after")
"""


@pytest.mark.skipif(not Path("/proc/self/fd").exists(), reason="needs Linux's /proc")
@pytest.mark.parametrize(("place", "number"), STREAMS)
@pytest.mark.parametrize("is_file", [False, True])
def test_standard_streams_are_written_without_truncating_them(
    tmp_path: Path, place: str, number: int, *, is_file: bool
) -> None:
    if place == "link":
        (tmp_path / place).symlink_to("/dev/stdout")
        place = str(tmp_path / place)
    command = [sys.executable, "-c", WRITER, place]
    if is_file:
        (tmp_path / "notes").write_text("my notes\n")
        with (tmp_path / "notes").open("a") as notes:
            subprocess.run(command, stdout=notes, stderr=notes, check=True, timeout=60)
        assert sorted((tmp_path / "notes").read_text().splitlines(keepends=True)) == sorted(
            ["my notes\n", "before\n", NEW, "after\n"]
        )
        return
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    assert (done.stdout, done.stderr)[number - 1].count(NEW) == 1


def test_process_substitution_pipe_is_written_to() -> None:
    reader, writer = os.pipe()
    with os.fdopen(reader) as read:
        write_file(Path(f"/dev/fd/{writer}"), TEXTFILE, write_metrics)
        os.close(writer)
        assert read.read() == NEW
