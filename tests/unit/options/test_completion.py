"""Shell completion for bash, zsh and fish."""

import io
import os
import subprocess
import sys
from contextlib import redirect_stdout
from pathlib import Path
from unittest.mock import patch

import pytest

from lockdoctor.cli.main import COMMANDS, main
from lockdoctor.options.completion import SHELLS
from tests.support.paths import ROOT
from tests.support.terminal import on_terminal, program

LOADED = "import sys; from lockdoctor.cli.main import main; status = main([]); "
PROGRAM = LOADED + "print(*sys.modules, file=sys.stderr); sys.exit(status)"
SLOW = {"grpc", "rich", "etcd3", "lockdoctor.etcd", "sqlite3"}

TOML = """
[clusters.production]
endpoints = ["https://10.0.0.1:2379"]
[clusters.staging]
endpoints = ["127.0.0.1:2379"]
"""


@pytest.fixture(autouse=True)
def _isolated_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run in a directory without a config file."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setenv("PYTHONPATH", str(ROOT))


def ask(**environ: str) -> tuple[list[str], set[str]]:
    """Return the completions, and the modules that were loaded for them."""
    plain = {name: value for name, value in os.environ.items() if not name.startswith("COVERAGE_")}
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        env=plain | environ,
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert "Traceback" not in done.stderr
    return done.stdout.split(), set(done.stderr.split())


def as_bash(line: str) -> dict[str, str]:
    """Return the variables that typer's bash script sets to complete the last word of `line`."""
    count = len(line.split(" ")) - 1
    return {"_LOCKDOCTOR_COMPLETE": "complete_bash", "COMP_WORDS": line, "COMP_CWORD": f"{count}"}


def bash(line: str) -> list[str]:
    """Complete the last word of a line."""
    with patch.dict(os.environ, as_bash(line)), redirect_stdout(io.StringIO()) as out:
        assert main([]) == 0
    return out.getvalue().split()


@pytest.mark.parametrize(
    "words", ["", "history ", "explain ", "revoke --how ", "check --cluster ", "help con"]
)
def test_completion_imports_nothing_slow(words: str) -> None:
    Path("lockdoctor.toml").write_text(TOML)

    completions, loaded = ask(**as_bash(f"lockdoctor {words}"))

    assert completions
    assert "lockdoctor.cli.main" in loaded
    assert not SLOW & loaded


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("lockdoctor ", list(COMMANDS)),
        ("lockdoctor sc", ["scan", "schema"]),
        ("lockdoctor --vers", ["--version"]),
        ("lockdoctor history ", ["runs", "show", "changes", "prune", "export", "copy"]),
        ("lockdoctor journal ", ["list", "show", "restore"]),
        ("lockdoctor journal --format ", ["table", "json", "csv"]),
        ("lockdoctor scan --crit", ["--critical-hold"]),
        ("lockdoctor explain session-not", ["session-not-closed"]),
        ("lockdoctor explain leaked", ["leaked-lock", "leaked-session", "leaked"]),
        ("lockdoctor revoke --verdict susp", ["suspect", "suspected-leak"]),
        ("lockdoctor revoke --how ", ["revoke", "release", "quarantine"]),
        ("lockdoctor scan --format ", ["table", "json", "csv"]),
        ("lockdoctor scan --format=j", ["json"]),
        ("lockdoctor check --format ", ["nagios", "json", "prometheus", "table"]),
        ("lockdoctor show --format t", ["table"]),
        ("lockdoctor scan --prefix /a --window 9 --kind ", ["lock", "election", "registration"]),
        ("lockdoctor explain nothing-like-it", []),
        ("lockdoctor help con", ["connection"]),
        ("lockdoctor help sel", ["selfcheck"]),
    ],
)
def test_bash_completes_commands_options_and_values(line: str, expected: list[str]) -> None:
    assert bash(line) == expected


def test_bash_completes_clusters_from_config_file(tmp_path: Path) -> None:
    Path("lockdoctor.toml").write_text(TOML)
    other = tmp_path / "other.toml"
    other.write_text("[clusters.elsewhere]\n")

    assert bash("lockdoctor scan --cluster ") == ["production", "staging"]
    assert bash("lockdoctor check --prefix /a --cluster st") == ["staging"]
    assert bash(f"lockdoctor show --config {other} --cluster ") == ["elsewhere"]


@pytest.mark.parametrize("text", [None, "[clusters", "[clusters]\nx = 1\n", "[unknown]\n", "\xff"])
def test_unreadable_config_completes_no_clusters(text: str | None) -> None:
    if text is not None:
        Path("lockdoctor.toml").write_text(text, encoding="latin-1")

    assert bash("lockdoctor scan --cluster ") == []
    assert bash("lockdoctor scan --config /no/such.toml --cluster ") == []


def test_zsh_and_fish_complete_without_slow_imports() -> None:
    """Descriptions are omitted because they would import rich."""
    words, loaded = ask(
        _LOCKDOCTOR_COMPLETE="complete_zsh", _TYPER_COMPLETE_ARGS="lockdoctor scan --form"
    )
    assert any('"--format"' in word for word in words)
    assert not SLOW & loaded

    words, loaded = ask(
        _LOCKDOCTOR_COMPLETE="complete_fish",
        _TYPER_COMPLETE_FISH_ACTION="get-args",
        _TYPER_COMPLETE_ARGS="lockdoctor s",
    )
    assert words == ["scan", "show", "serve", "selfcheck", "schema"]
    assert not SLOW & loaded


@pytest.mark.parametrize("instruction", ["complete_bash", "nonsense", "complete_tcsh"])
def test_invalid_completion_request_fails_with_empty_stdout(
    instruction: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("_LOCKDOCTOR_COMPLETE", instruction)

    assert main([]) != 0
    assert capsys.readouterr().out == ""


@pytest.fixture
def _lockdoctor_in_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Put this environment's lockdoctor on PATH."""
    file = tmp_path / "lockdoctor"
    file.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m lockdoctor "$@"\n')
    file.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")


BASH = """
set -e
eval "$(lockdoctor --show-completion)"
complete -p lockdoctor
COMP_WORDS=(lockdoctor explain dead)
COMP_CWORD=2
_lockdoctor_completion lockdoctor
echo "${COMPREPLY[@]}"
"""
FISH = "lockdoctor --show-completion | source; complete -C 'lockdoctor explain dead'"


@pytest.mark.slow
@pytest.mark.usefixtures("_lockdoctor_in_path")
@pytest.mark.parametrize(
    ("shell", "lines"),
    [
        (("bash", "--norc"), BASH),
        (("bash", "--norc"), BASH.replace("--show-completion", "completion bash")),
        (("fish", "--no-config"), FISH),
    ],
)
def test_completion_script_works_in_bash_and_fish(shell: tuple[str, ...], lines: str) -> None:
    done = subprocess.run(
        [program(shell[0]), *shell[1:], "-c", lines],
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )

    assert done.stdout.splitlines()[-1] == "deadlock"


@pytest.mark.parametrize("shell", SHELLS)
def test_completion_command_prints_the_script_of_the_named_shell(
    shell: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["completion", shell]) == 0

    script = capsys.readouterr().out
    assert f"_LOCKDOCTOR_COMPLETE=complete_{shell}" in script
    assert ("compinit" in script) == (shell == "zsh")


COMPINIT = "autoload -Uz compinit; compinit -u -D"
SCRIPT = 'eval "$(lockdoctor completion zsh)"'


@pytest.mark.slow
@pytest.mark.usefixtures("_lockdoctor_in_path")
@pytest.mark.parametrize("lines", [(COMPINIT, SCRIPT), (SCRIPT, COMPINIT), (SCRIPT,)])
def test_completion_script_works_in_zsh_regardless_of_compinit(
    lines: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ZDOTDIR", str(tmp_path))
    (tmp_path / ".zshrc").write_text("\n".join((*lines, "PS1='> '", "")))

    printed = on_terminal(
        [program("zsh"), "-d", "-i"],
        {b"> ": b"lockdoctor explain dead\t", b"explain deadlock": b"\x15exit\n"},
    )

    assert "explain deadlock" in printed
    assert "compdef" not in printed


def test_install_completion_writes_script_to_home(tmp_path: Path) -> None:
    done = subprocess.run(
        ["bash", "--norc", "-c", f'"{sys.executable}" -m lockdoctor --install-completion; exit $?'],
        env=os.environ | {"HOME": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    assert (done.returncode, done.stderr) == (0, "")
    assert (tmp_path / ".bash_completions" / "lockdoctor.sh").is_file()
