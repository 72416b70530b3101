"""No command modifies a file that lockdoctor did not create, whichever option names it."""

import contextlib
import os
import pwd
import re
import sqlite3
import stat
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TextIO

import pytest

from lockdoctor.cli.main import main
from lockdoctor.commands.check.health import AnyCheckResult, FailedCheck
from lockdoctor.commands.check.json_output import write_check_json
from lockdoctor.commands.check.nagios import write_nagios
from lockdoctor.commands.check.prometheus import write_prometheus
from lockdoctor.commands.revoke.json_output import write_plan_file
from lockdoctor.config.file import find_config
from lockdoctor.files.safe_writes import state_directory
from lockdoctor.history.database.queries import APPLICATION_ID
from lockdoctor.output.html.page import PageOrigin, write_html_report
from lockdoctor.output.svg import render_svg
from lockdoctor.remediation.journal_file import FileJournal
from lockdoctor.remediation.plan.model import RevokePlan
from tests.support.effort import pairs
from tests.support.factories.history import a_run, load_prior_runs_at, stored
from tests.support.factories.reports import NOON, a_report, an_intent
from tests.support.history.files import somebody_else, store_and_die

NO_ETCD = ("--endpoints", "127.0.0.1:1", "--dial-timeout", "100ms")
"""Flags for a closed port. A run that tries to connect has accepted the file."""

REMEDIATION_CONFIG = (
    '[[prefix]]\nprefix = "/a"\nmax_hold = "1m"\ntreat = "release"\ntreat_min_held = "1m"\n'
)

COMMANDS = {
    "scan --history {}": 2,
    "show /a --history {}": 2,
    "scan /a --no-history --html {}": 2,
    "show /a --no-history --html {}": 2,
    "show /a --no-history --svg {}": 2,
    "revoke --prefix /a --history {}": 2,
    "revoke --prefix /a --no-history --plan {}": 2,
    "revoke --prefix /a --no-history --yes --journal {}": 2,
    "revoke --undo 5f0c --journal {}": 2,
    "check --prefix /a --history {}": 3,
    "check --prefix /a --no-history --textfile {}": 3,
    "check --prefix /a --no-history --output nagios={}": 3,
    "check --prefix /a --no-history --output json={}": 3,
    "check --prefix /a --no-history --output table={}": 3,
    "check --prefix /a --no-history --output prometheus={}": 3,
    "check --config {config} --no-history --treat --journal {}": 3,
    "guard --start-etcd --junit {} -- true": 2,
    "guard --start-etcd --baseline {} --write-baseline -- true": 2,
    "history runs --history {}": 2,
    "history prune --history {}": 2,
    "history show /a --history {}": 2,
    "history export --history {}": 2,
    "fleet --history {}": 2,
    "fleet --html {}": 2,
    "journal list --journal {}": 2,
    "journal show 5f0c --journal {}": 2,
    "journal restore 5f0c --yes --journal {}": 2,
}


def with_text(text: bytes) -> Callable[[Path], object]:
    return lambda path: path.write_bytes(text)


def another_database(path: Path, *, application: int = 0, is_wal: bool = True) -> None:
    with contextlib.closing(sqlite3.connect(path)) as connection:
        connection.execute(f"PRAGMA application_id = {application}")
        connection.execute("CREATE TABLE run (id INTEGER PRIMARY KEY)")
        connection.execute("PRAGMA user_version = 1")
        connection.execute(f"PRAGMA journal_mode = {'WAL' if is_wal else 'DELETE'}")
        connection.commit()


def a_database_without_tables(path: Path) -> None:
    with contextlib.closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA user_version = 3")


def a_link_to_notes(path: Path) -> None:
    notes = path.with_name("notes.txt")
    notes.write_text("my notes\n")
    path.symlink_to(notes)


FOREIGN = {
    "notes": with_text(b"these are my notes\n" * 100),
    "hosts": lambda path: path.write_bytes(Path("/etc/hosts").read_bytes()),
    "zeros": with_text(bytes(8192)),
    "json": with_text(b'{"schema_version": 1, "name": "x"}'),
    "toml": with_text(REMEDIATION_CONFIG.encode()),
    "magic": with_text(b"SQLite format 3\0"),
    "database": another_database,
    "named database": lambda path: another_database(path, application=7, is_wal=False),
    "no tables": a_database_without_tables,
    "folder": Path.mkdir,
    "pipe": os.mkfifo,
    "device": lambda path: path.symlink_to("/dev/zero"),
    "link": a_link_to_notes,
    "blank lines": with_text(b"\n\nnotes\n"),
    "other metrics": with_text(b"# HELP lockdoctor_up Up.\nlockdoctor_up 1.0\nnode_load1 0.1\n"),
}


def snapshot(directory: Path) -> dict[str, tuple[object, ...]]:
    """Return the metadata and content of each file in a directory, without following links."""
    files: dict[str, tuple[object, ...]] = {}
    for path in sorted(directory.rglob("*")):
        status = path.lstat()
        content = path.read_bytes() if stat.S_ISREG(status.st_mode) else b""
        link = str(path.readlink()) if path.is_symlink() else ""
        owner = (status.st_mode, status.st_uid, status.st_gid)
        files[str(path)] = (*owner, status.st_ino, status.st_mtime_ns, content, link)
    return files


@pytest.fixture(autouse=True)
def _isolated_directories(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Isolate the tests from the user's own configuration and state."""
    config = tmp_path / "config"
    config.mkdir()
    monkeypatch.setenv("XDG_CONFIG_HOME", str(config))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (config / "treats.toml").write_text(REMEDIATION_CONFIG)
    (config / "treats.toml").chmod(0o644)


@pytest.fixture
def config(tmp_path: Path) -> Path:
    return tmp_path / "config" / "treats.toml"


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    directory = tmp_path / "place"
    directory.mkdir()
    return directory


def run_on_path(command: str, path: Path, config: Path | str = "") -> int:
    words = [word.format(path, config=config) for word in command.split()]
    needs_etcd = words[0] in {"scan", "show", "revoke", "check"} or "restore" in words
    where = ["--prefix", "/a"] if words[0] == "scan" else []
    return main([*words, *where, *(NO_ETCD if needs_etcd else ())])


def refusal(path: Path, printed: tuple[str, str]) -> bool:
    """Return whether the output is a one-line refusal that names the file and what to do."""
    output = "".join(printed).strip()
    return (
        output.count("\n") == 0
        and str(path) in output
        and "not a lockdoctor " in output
        and "It was not changed. Use another file with --" in output
    )


@pytest.mark.parametrize("present", ["nothing", "an empty file"])
@pytest.mark.parametrize("ending", ["-wal", "-shm", "-journal"])
@pytest.mark.parametrize("command", ["scan --history {}", "check --prefix /a --history {}"])
def test_history_is_not_created_where_sqlite_would_delete_a_file(
    command: str, ending: str, present: str, directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """SQLite takes over any -wal, -shm or -journal file next to a database."""
    path = directory / "new"
    if present == "an empty file":
        path.touch()
    notes = directory / f"new{ending}"
    notes.write_text("these are my notes\n" * 100)
    before = snapshot(directory)

    status = run_on_path(command, path, "")

    assert status == COMMANDS[command]
    output = "".join(capsys.readouterr())
    assert f"Cannot write {path}: That would change {notes}, which is not lockdoctor's." in output
    assert snapshot(directory) == before


def test_history_is_created_next_to_leftover_wal_and_shm_files(directory: Path) -> None:
    path = directory / "new"
    store_and_die(path)
    path.unlink()
    assert len(snapshot(directory)) == 2

    stored(path, a_run())

    assert load_prior_runs_at(path, NOON + 300).runs == 1


@pytest.mark.parametrize(("command", "what"), pairs(COMMANDS, FOREIGN))
def test_foreign_file_is_refused_and_left_unchanged(
    command: str, what: str, directory: Path, config: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = directory / "file"
    FOREIGN[what](path)
    before = snapshot(directory)

    assert run_on_path(command, path, config) == COMMANDS[command]

    assert refusal(path, capsys.readouterr())
    assert snapshot(directory) == before
    assert not (directory.parent / "state").exists()


@pytest.mark.parametrize("command", COMMANDS)
def test_foreign_file_is_refused_for_an_unprivileged_user(
    command: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with somebody_else() as directory:
        monkeypatch.setenv("XDG_STATE_HOME", str(directory / "state"))
        monkeypatch.setenv("XDG_CONFIG_HOME", str(directory))
        own_config = directory / "treats.toml"
        own_config.write_text(REMEDIATION_CONFIG)
        for name, mode in (("file", 0o600), ("read-only", 0o400)):
            path = directory / name
            path.write_text("my notes\n")
            path.chmod(mode)
            before = snapshot(directory)

            assert run_on_path(command, path, own_config) == COMMANDS[command]

            assert refusal(path, capsys.readouterr())
            assert snapshot(directory) == before


def a_plan(path: Path) -> None:
    plan = RevokePlan(
        made_at=NOON, cluster_id=1, raft_term=2, prefixes=(), quarantine_s=60, targets=()
    )
    with path.open("w") as out:
        write_plan_file(plan, out)


def a_page(path: Path) -> None:
    with path.open("w") as out:
        write_html_report(a_report(), PageOrigin(command="lockdoctor scan"), out)


def a_failed_check(write: Callable[[AnyCheckResult, TextIO], None]) -> Callable[[Path], None]:
    def make(path: Path) -> None:
        with path.open("w") as out:
            write(FailedCheck(at=NOON, took_s=0.1, reason="x"), out)

    return make


OWN_FILES: dict[str, Callable[[Path], object]] = {
    "--history": lambda path: stored(path, a_run()),
    "--journal": lambda path: FileJournal(path).write(an_intent()),
    "--plan": a_plan,
    "--textfile": a_failed_check(partial(write_prometheus, labels={})),
    "--output nagios": a_failed_check(write_nagios),
    "--output json": a_failed_check(write_check_json),
    "--html": a_page,
    "--svg": lambda path: path.write_text(render_svg([])),
}
EQUIVALENT_OPTIONS = {"--output table": "--output nagios", "--output prometheus": "--textfile"}


def option_of(command: str) -> str:
    option = command.replace("={}", "").replace(" {}", "").rpartition("--")[2]
    return EQUIVALENT_OPTIONS.get(f"--{option}", f"--{option}")


@pytest.mark.parametrize(("command", "other"), pairs(COMMANDS, OWN_FILES))
def test_lockdoctor_file_of_another_kind_is_refused(
    command: str, other: str, directory: Path, config: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = directory / "file"
    OWN_FILES[other](path)
    before = snapshot(directory)

    status = run_on_path(command, path, config)

    is_refused = refusal(path, capsys.readouterr())
    assert is_refused == (option_of(command) != other)
    if is_refused:
        assert status == COMMANDS[command]
        assert snapshot(directory) == before


@pytest.mark.parametrize(
    "command", [command for command in COMMANDS if "runs" not in command and "list" not in command]
)
def test_missing_directory_is_reported_and_not_created(
    command: str, directory: Path, config: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = directory / "nope" / "x"
    is_reading = command.startswith(("history", "journal show", "fleet --history"))

    status = run_on_path(command, path, config)

    output = "".join(capsys.readouterr()).strip()
    assert output.count("\n") == 0
    assert (is_reading and str(path) in output) or "No such file or directory" in output
    assert status == (3 if is_reading else COMMANDS[command])
    assert not list(directory.iterdir())


@pytest.mark.parametrize("variable", ["LOCKDOCTOR_HISTORY", "LOCKDOCTOR_JOURNAL"])
def test_foreign_file_named_by_environment_variable_is_refused(
    variable: str,
    directory: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    path = directory / "file"
    path.write_text("my notes\n")
    monkeypatch.setenv(variable, str(path))
    before = snapshot(directory)
    commands = {
        "LOCKDOCTOR_HISTORY": ("scan", 2),
        "LOCKDOCTOR_JOURNAL": ("revoke --prefix /a --no-history --yes", 2),
    }
    command, status = commands[variable]

    assert run_on_path(command, path) == status
    assert refusal(path, capsys.readouterr())
    assert snapshot(directory) == before


@pytest.mark.parametrize("command", ["scan /a", "show /a", "revoke --prefix /a", "check"])
def test_swapped_history_and_config_are_refused(
    command: str, directory: Path, config: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    history = directory / "history.sqlite3"
    stored(history, a_run())
    before = snapshot(directory), snapshot(config.parent)

    for words in (["--history", config], ["--history", config, "--config", history]):
        status = main([*command.split(), *map(str, words), *NO_ETCD])
        assert status == (3 if command == "check" else 2)
        assert "".join(capsys.readouterr()).strip().count("\n") == 0
        assert (snapshot(directory), snapshot(config.parent)) == before
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("LOCKDOCTOR_CONFIG", str(config))
            assert main([*command.split(), "--history", str(config), *NO_ETCD]) == status
            assert refusal(config, capsys.readouterr())
        assert (snapshot(directory), snapshot(config.parent)) == before


def test_check_still_writes_the_textfile_when_another_output_is_refused(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Monitoring learns from the textfile that the check is down."""
    notes, textfile = directory / "notes.txt", directory / "a.prom"
    notes.write_text("my notes\n")

    command = f"check --prefix /a --no-history --textfile {textfile} --output json={{}}"
    assert run_on_path(command, notes) == 3

    assert refusal(notes, capsys.readouterr())
    assert re.search(r"\nlockdoctor_up\{cluster=.*\} 0.0\n", textfile.read_text())
    assert notes.read_text() == "my notes\n"


def killed_during_creation(path: Path) -> None:
    """Simulate an earlier release killed at startup, with the application ID only in the WAL."""
    other = path.with_name("other")
    with contextlib.closing(sqlite3.connect(other, isolation_level=None)) as connection:
        connection.execute("PRAGMA auto_vacuum = INCREMENTAL")
        connection.execute("PRAGMA journal_mode = WAL")
        connection.execute(f"PRAGMA application_id = {APPLICATION_ID}")
        for ending in ("", "-wal"):
            Path(f"{path}{ending}").write_bytes(Path(f"{other}{ending}").read_bytes())
    other.unlink()


def without_application_id(path: Path) -> None:
    stored(path, a_run())
    with contextlib.closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA application_id = 0")


@pytest.mark.parametrize(
    ("make", "runs"), [(killed_during_creation, 0), (without_application_id, 1), (Path.touch, 0)]
)
def test_history_without_application_id_is_adopted(
    make: Callable[[Path], object], runs: int, directory: Path
) -> None:
    path = directory / "history.sqlite3"
    make(path)

    assert load_prior_runs_at(path, NOON + 300).runs == runs
    assert path.read_bytes()[68:72] == APPLICATION_ID.to_bytes(4, "big")


def test_symlinks_to_own_files_are_followed_and_kept(directory: Path) -> None:
    links = directory / "links"
    links.mkdir()
    for option in ("--history", "--journal"):
        OWN_FILES[option](directory / option)
        (links / option).symlink_to(directory / option)
    (links / "dangling").symlink_to(directory / "new")

    for link in (links / "--history", links / "dangling"):
        stored(link, a_run(NOON + 300))
    journal = FileJournal(links / "--journal")
    with journal.lock_exclusively():
        journal.write(an_intent("next"))

    assert all(child.is_symlink() for child in links.iterdir())
    assert len(list(links.iterdir())) == 3
    assert load_prior_runs_at(directory / "--history", NOON + 600).runs == 2
    assert load_prior_runs_at(directory / "new", NOON + 600).runs == 1
    assert len(FileJournal(directory / "--journal").entries()) == 2


def test_unwritable_journal_is_reported_before_connecting_to_etcd(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with somebody_else() as directory:
        monkeypatch.setenv("XDG_CONFIG_HOME", str(directory))
        journal = directory / "journal.jsonl"
        FileJournal(journal).write(an_intent())
        journal.chmod(0o400)
        empty = directory / "read-only"
        empty.mkdir(0o500)
        for path in (journal, empty / "journal.jsonl"):
            for words in ("--prefix /a --no-history --yes", "--undo 5f0c"):
                assert run_on_path(f"revoke {words} --journal {{}}", path) == 3
                assert capsys.readouterr().err == (
                    f"lockdoctor: Cannot write the journal {path}: Permission denied."
                    " Fix that, or choose another file with --journal.\n"
                )
        empty.chmod(0o700)


def test_user_without_a_home_or_an_account_gets_no_traceback(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("HOME", raising=False)
    monkeypatch.setattr(os, "geteuid", lambda: 54321)
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)

    assert find_config(None, {}) is None
    assert state_directory({}) == Path("/.local/state/lockdoctor")
    assert state_directory({"XDG_STATE_HOME": "/state"}) == Path("/state/lockdoctor")
    assert state_directory({"HOME": "/home/a"}) == Path("/home/a/.local/state/lockdoctor")
