"""Whatever `init` writes, the config reader accepts; whatever it refuses, it leaves as it was."""

import os
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.commands.init.changes import comment_out_doubts
from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.family import LEADER, Family, ReasonToAsk
from lockdoctor.commands.init.toml_text import format_beginning
from lockdoctor.config.file import Config, parse_config, read_config
from lockdoctor.config.toml_reader import parse_toml
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope
from lockdoctor.errors import ConfigError, FileRefusedError, OutputError
from lockdoctor.files.inputs import CONFIG, decode

PATH = Path("/etc/lockdoctor.toml")
TABLE = Family(subject=b"/leader", names=frozenset({b"/leader"}), table=LEADER, reason="A leader.")
NAMES = st.binary(min_size=1, max_size=30) | st.text(min_size=1, max_size=30).map(str.encode)


def parse(content: bytes) -> Config:
    return parse_config(parse_toml(PATH, decode(content, CONFIG)))


def add_table(path: Path, seen: bytes) -> None:
    file = ConfigFile(path=path, content=seen)
    file.require_changeable()
    file.write(file.compose([TABLE]))


@given(NAMES, st.sampled_from(ReasonToAsk))
def test_any_name_gives_one_rule_for_that_lock_and_a_comment_gives_none(name, doubt):
    family = Family(subject=name, names=frozenset({name}))
    question = replace(family, doubt=doubt, suggested_s=60.0, also_matches=(name,))

    def comment_out(content):
        file = ConfigFile(path=PATH, content=content)
        return comment_out_doubts([question], file, Policy())

    comments = comment_out(b"")
    content = ConfigFile(path=PATH, content=b"").compose([replace(family, table=LEADER)], comments)

    assert parse(content).tables == (ConfigTable(name, LEADER, scope=Scope.NAME),)
    assert (len(comments), comment_out(content)) == (1, [])


@given(st.lists(NAMES, unique=True, max_size=3), st.text(min_size=1, max_size=9))
def test_beginning_of_a_new_file_reads_back_as_it_was_given(prefixes, text):
    connection = {"endpoints": ("a:1", "b:2"), "cacert": "/ca.pem", "discovery_srv_name": text}
    connection |= {"insecure_transport": False, "dial_timeout_s": 0.25}
    config = parse(format_beginning(connection, Path("/h.db"), prefixes).encode())

    assert (config.connection, config.history) == (connection, Path("/h.db"))
    assert [table.prefix for table in config.tables] == prefixes


SETTINGS = st.sampled_from(
    [
        'kind = "lock"',
        'kind = "election"',
        'max_hold = "5m"',
        "  max_hold='5m' # ours",
        '"max_hold" = "5m"',
        'critical_hold = "20m"',
        'max_wait = "1m"',
        'cluster = "a"',
    ]
)
SUBJECTS = st.sampled_from(['[[lock]]\nname = "/l"', '[[lock]]\npattern = "/*"'])
TABLES = st.builds(
    lambda head, lines: "\n".join([head, *lines]), SUBJECTS, st.lists(SETTINGS, max_size=2)
)


@given(
    st.lists(TABLES, max_size=3),
    st.sampled_from(["\n", "\r\n", "\r"]),
    st.sampled_from([LEADER, {"max_hold_s": 600.0}, {"max_hold_s": 3600.0}]),
    st.sampled_from([None, "a"]),
)
def test_answer_is_refused_or_takes_effect_on_its_cluster_alone(tables, line_end, limits, cluster):
    content = "\n".join(["[clusters.a]", "[clusters.b]", *tables]).replace("\n", line_end).encode()
    try:
        before = parse(content)
    except ConfigError:
        return
    own = before.for_cluster(cluster or "").build_policy({}).settings_for(b"/l").tables
    table = Family(subject=b"/l", names=frozenset({b"/l"}), tables=own, table=limits)
    try:
        after = parse(ConfigFile(path=PATH, content=content, cluster=cluster).compose([table]))
    except FileRefusedError:
        assert tables
        return
    settings = after.for_cluster(cluster or "").build_policy({}).settings_for(b"/l")

    assert limits.items() <= settings.limits.items()
    assert cluster is None or after.for_cluster("b").tables == before.for_cluster("b").tables


@pytest.mark.parametrize(
    "existing",
    [
        b"",
        b"[notify]\n",
        b"[notify]  # no line break",
        b"\xef\xbb\xbf[notify]\r\n\r\n",
        b"#\r[notify]\r",
    ],
)
def test_appending_keeps_every_byte_the_mode_and_a_symlink(tmp_path, existing):
    file, link = tmp_path / "real.toml", tmp_path / "lockdoctor.toml"
    file.write_bytes(existing)
    file.chmod(0o640)
    link.symlink_to(file)
    add_table(link, existing)
    content = file.read_bytes()

    assert content.startswith(existing)
    assert (file.stat().st_mode & 0o777, link.is_symlink()) == (0o640, True)
    assert len(read_config(file).tables) == 1
    assert (
        len({line[len(line.rstrip(b"\r\n")) :] for line in content.splitlines(keepends=True)}) == 1
    )


@pytest.mark.parametrize(
    ("seen", "now", "reason"),
    [
        (*(b'lock = [{name = "/a", max_hold = "1m"}]\n',) * 2, "inline array"),
        (*("[notify]\n".encode("utf-16"),) * 2, "UTF-16"),
        (*(b"#" * (CONFIG.max_bytes - 9),) * 2, "4 MiB"),
        (b"", b"[notify]\n", "changed while"),
    ],
    ids=["inline tables", "UTF-16", "nearly too large", "edited meanwhile"],
)
def test_file_that_would_break_or_was_edited_is_left_alone(tmp_path, seen, now, reason):
    file = tmp_path / "lockdoctor.toml"
    file.write_bytes(now)
    with pytest.raises(FileRefusedError, match=reason):
        add_table(file, seen)

    assert file.read_bytes() == now


def test_tables_that_outgrow_the_size_limit_are_refused():
    with pytest.raises(FileRefusedError, match="4 MiB"):
        ConfigFile(path=PATH, content=b"#" * (CONFIG.max_bytes - 9)).compose([TABLE])


@pytest.mark.parametrize("path", [os.devnull, "/no/such/directory/lockdoctor.toml"])
def test_device_or_missing_directory_is_refused(path):
    with pytest.raises(FileRefusedError):
        add_table(Path(path), b"")


@pytest.mark.parametrize("existing", [b"[notify]\n", None])
def test_failed_write_leaves_no_partial_table_and_no_empty_file(tmp_path, monkeypatch, existing):
    def fail(_: int) -> None:
        raise OSError(28, "No space left on device")

    file = tmp_path / "lockdoctor.toml"
    if existing:
        file.write_bytes(existing)
    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(OutputError):
        add_table(file, existing or b"")

    assert (file.read_bytes() if file.exists() else None) == existing
