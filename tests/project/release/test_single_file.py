"""The bootstrap of the single-file build, tested with a stub in place of lockdoctor."""

import os
import subprocess
import sys
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

import pytest

from release.build_single_file import SERVES, _pack

PROGRAM = "import sys\ndef start(): sys.exit(f'{__file__} {sys.argv[1:]}')\n"


def packed(tmp_path: Path, suffix: str = EXTENSION_SUFFIXES[0]) -> Path:
    """Build a single file that prints where its program is, and its arguments."""
    program = tmp_path / "parts" / "lockdoctor/__main__.py"
    program.parent.mkdir(parents=True)
    program.write_text(PROGRAM)
    (tmp_path / "parts" / f"compiled{suffix}").touch()
    (tmp_path / "parts" / "compiled.cpython-27-vax-vms.so").touch()
    _pack(tmp_path / "parts", tmp_path / "lockdoctor.pyz")
    return tmp_path / "lockdoctor.pyz"


def start(file: Path, **environ: str) -> str:
    """Run the file with only these environment variables, and return its stderr."""
    command = [sys.executable, "-S", str(file), "scan"]  # without the lockdoctor of this checkout
    result = subprocess.run(command, env=environ, capture_output=True, text=True, check=False)
    assert (result.stdout, result.returncode) == ("", 1), result.stderr
    return result.stderr.strip()


def test_first_start_unpacks_to_the_cache_and_the_next_reuses_it(tmp_path: Path) -> None:
    file = packed(tmp_path)

    first = start(file, XDG_CACHE_HOME=str(tmp_path / "cache"))
    (directory,) = (tmp_path / "cache" / "lockdoctor").iterdir()
    (directory / "mark").touch()

    assert first == f"{directory}/lockdoctor/__main__.py ['scan']"
    assert start(file, XDG_CACHE_HOME=str(tmp_path / "cache")) == first
    assert (directory / "mark").exists()
    assert [library.suffixes[0] for library in directory.glob("compiled*")] == [
        f".{EXTENSION_SUFFIXES[0].split('.')[1]}"
    ]


@pytest.mark.parametrize("variable", ["HOME", "XDG_CACHE_HOME"])
def test_without_a_cache_it_runs_from_a_temporary_directory(tmp_path: Path, variable: str) -> None:
    """This happens in a container whose user has no home directory."""
    file = packed(tmp_path)
    (tmp_path / "temporary").mkdir()

    printed = start(file, TMPDIR=str(tmp_path / "temporary"), **{variable: os.devnull})

    assert printed.startswith(str(tmp_path / "temporary"))
    assert not list((tmp_path / "temporary").iterdir())


def test_unsupported_python_gets_a_one_line_error(tmp_path: Path) -> None:
    file = packed(tmp_path, suffix=".cpython-399-x86_64-linux-musl.so")

    assert start(file, HOME=str(tmp_path)) == (
        f"This file runs on {SERVES}. Install lockdoctor with pipx or pip instead."
    )
