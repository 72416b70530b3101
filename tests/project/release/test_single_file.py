"""The start of the single file, with a small program in the place of lockdoctor."""

from __future__ import annotations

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
    """Return what it prints, started with these variables alone."""
    command = [sys.executable, "-S", str(file), "scan"]  # without the lockdoctor of this checkout
    done = subprocess.run(command, env=environ, capture_output=True, text=True, check=False)
    assert (done.stdout, done.returncode) == ("", 1), done.stderr
    return done.stderr.strip()


def test_the_first_start_unpacks_and_the_next_one_uses_it(tmp_path: Path) -> None:
    """One folder in the cache, with the libraries for this Python alone."""
    file = packed(tmp_path)

    first = start(file, XDG_CACHE_HOME=str(tmp_path / "cache"))
    (folder,) = (tmp_path / "cache" / "lockdoctor").iterdir()
    (folder / "mark").touch()

    assert first == f"{folder}/lockdoctor/__main__.py ['scan']"
    assert start(file, XDG_CACHE_HOME=str(tmp_path / "cache")) == first
    assert (folder / "mark").exists()
    assert [each.suffixes[0] for each in folder.glob("compiled*")] == [
        f".{EXTENSION_SUFFIXES[0].split('.')[1]}"
    ]


@pytest.mark.parametrize("variable", ["HOME", "XDG_CACHE_HOME"])
def test_without_a_cache_it_runs_from_a_folder_that_it_deletes(
    tmp_path: Path, variable: str
) -> None:
    """As in a container whose user has no home."""
    file = packed(tmp_path)
    (tmp_path / "temporary").mkdir()

    printed = start(file, TMPDIR=str(tmp_path / "temporary"), **{variable: os.devnull})

    assert printed.startswith(str(tmp_path / "temporary"))
    assert not list((tmp_path / "temporary").iterdir())


def test_a_python_that_it_does_not_serve_gets_one_sentence(tmp_path: Path) -> None:
    """Such as one for musl, or a newer one."""
    file = packed(tmp_path, suffix=".cpython-399-x86_64-linux-musl.so")

    assert start(file, HOME=str(tmp_path)) == (
        f"This file runs on {SERVES}. Install lockdoctor with pipx or pip instead."
    )
