"""The outcome of a change says what the file has gained."""

from pathlib import Path

import pytest

from lockdoctor.commands.init.changes import write_change
from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.family import LEADER, Family
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits

LIMIT, WARNING = Limits(max_hold_s=600.0), Limits(suspect_after_s=120.0)
LOCK, REGISTRATION = Limits(kind=Kind.LOCK), Limits(kind=Kind.REGISTRATION)


@pytest.mark.parametrize(
    ("settings", "prefixes", "comments", "added"),
    [
        ([LIMIT, LIMIT | LOCK, *[WARNING] * 3], (), [], "2 limits and 3 warnings"),
        ([LIMIT | WARNING], (), [], "1 limit and 1 warning"),
        ([LOCK, WARNING | LOCK], (), [], "1 warning and 1 lock declaration"),
        ([LEADER, REGISTRATION], (), [], "1 leader declaration and 1 registration declaration"),
        ([LIMIT], (b"/a/", b"/b/"), ["# x\n"], "1 limit, 2 prefixes and 1 commented-out table"),
    ],
)
def test_outcome_counts_each_kind_of_setting(tmp_path, settings, prefixes, comments, added):
    file = ConfigFile(path=tmp_path / "lockdoctor.toml", content=b"", added_prefixes=prefixes)
    names = (b"/a/%d" % number for number in range(len(settings)))
    tables = [
        Family(subject=name, names=frozenset({name}), table=table)
        for name, table in zip(names, settings, strict=True)
    ]

    outcome = write_change(file, tables, comments, None)

    assert outcome.splitlines()[0] == f"Created {file.name} with {added}."


@pytest.mark.parametrize("is_new", [True, False])
def test_only_a_new_file_needs_a_restart_of_serve(tmp_path, monkeypatch, is_new):
    monkeypatch.chdir(tmp_path)
    path, content = Path("my locks.toml"), b"" if is_new else b"# ours\n"
    if content:
        path.write_bytes(content)
    file = ConfigFile(path=path, content=content, added_prefixes=(b"/a/",))

    _, *advice = write_change(file, [], [], None).splitlines()

    restart = "If `serve` is running, restart it with this file as its --config."
    assert advice == ([restart] if is_new else [])
