"""The TOML that `init` writes means what it should, and is only ever appended."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.config.file import read_config
from lockdoctor.errors import FileRefusedError, OutputError
from lockdoctor.init.config_text import (
    LEADER,
    LockTable,
    append_tables,
    format_table,
    format_undecided,
)
from lockdoctor.init.families import Family
from lockdoctor.init.proposals import Doubt, Proposal
from lockdoctor.locks.policy import Rule, Scope

TABLE = format_table(LockTable(Family(subject=b"/leader"), LEADER, "A leader."))
NAMES = st.binary(min_size=1, max_size=30) | st.text(min_size=1, max_size=30).map(str.encode)


@given(NAMES, st.sampled_from(Doubt))
def test_any_name_gives_one_rule_for_that_lock_and_a_comment_gives_none(
    name: bytes, doubt: Doubt
) -> None:
    family = Family(subject=name)
    proposal = Proposal(family=family, limit_s=60.0, doubt=doubt, other=name)
    (comment,) = format_undecided([proposal], b"")
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "lockdoctor.toml"
        append_tables(path, b"", comment + format_table(LockTable(family, LEADER, "A leader.")))

        assert read_config(path).rules == (Rule(name, LEADER, scope=Scope.NAME),)
        assert list(format_undecided([proposal], path.read_bytes())) == []


@pytest.mark.parametrize(
    "existing",
    [b"", b"[notify]\n", b"[notify]  # no line break", b"\xef\xbb\xbf[notify]\r\n\r\n"],
)
def test_appending_keeps_every_byte_the_mode_and_a_symlink(tmp_path: Path, existing: bytes) -> None:
    file, link = tmp_path / "real.toml", tmp_path / "lockdoctor.toml"
    file.write_bytes(existing)
    file.chmod(0o640)
    link.symlink_to(file)
    append_tables(link, existing, TABLE)

    assert file.read_bytes().startswith(existing)
    assert (file.stat().st_mode & 0o777, link.is_symlink()) == (0o640, True)
    assert len(read_config(file).rules) == 1
    assert file.read_bytes().count(b"\r\n") in {0, file.read_bytes().count(b"\n")}


@pytest.mark.parametrize(
    ("seen", "now"),
    [
        (b'lock = [{name = "/a", max_hold = "1m"}]\n',) * 2,
        ("[notify]\n".encode("utf-16"),) * 2,
        (b"", b"[notify]\n"),
    ],
    ids=["inline tables", "UTF-16", "edited meanwhile"],
)
def test_file_that_would_break_or_was_edited_is_left_alone(
    tmp_path: Path, seen: bytes, now: bytes
) -> None:
    file = tmp_path / "lockdoctor.toml"
    file.write_bytes(now)
    with pytest.raises(FileRefusedError):
        append_tables(file, seen, TABLE)

    assert file.read_bytes() == now


@pytest.mark.parametrize("path", [os.devnull, "/no/such/directory/lockdoctor.toml"])
def test_device_or_missing_directory_is_refused(path: str) -> None:
    with pytest.raises(FileRefusedError):
        append_tables(Path(path), b"", TABLE)


def test_failed_write_leaves_no_partial_table(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_: int) -> None:
        raise OSError(28, "No space left on device")

    file = tmp_path / "lockdoctor.toml"
    file.write_bytes(b"[notify]\n")
    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(OutputError):
        append_tables(file, b"[notify]\n", TABLE)

    assert file.read_bytes() == b"[notify]\n"
