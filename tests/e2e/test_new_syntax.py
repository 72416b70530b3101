"""The programs with recent syntax, on which lint and --source are tested, are valid."""

import os
import shutil
import subprocess

import pytest

from tests.support.go_programs import SOURCES
from tests.support.lint.new_syntax import GO, JAVA, PYTHON, fix


def needs(program):
    return pytest.mark.skipif(
        not shutil.which(program) and not os.environ.get("CI"), reason=f"needs {program}"
    )


def write(path, text):
    path.parent.mkdir()
    path.write_text(text)
    return str(path)


def run(directory, *command):
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    return done.returncode, done.stderr


@pytest.mark.parametrize("name", PYTHON)
def test_python_compiles_the_program(name):
    for program in (PYTHON[name], fix(PYTHON[name])):
        assert "count" in compile(program, name, "exec").co_names


@pytest.mark.go
@needs("go")
def test_go_compiles_every_program(tmp_path):
    for file in ("go.mod", "go.sum"):
        shutil.copy(SOURCES / "examples" / file, tmp_path)
    for number, program in enumerate([*GO.values(), *map(fix, GO.values())]):
        write(tmp_path / f"sample{number}" / "a.go", program)

    assert run(tmp_path, "go", "mod", "edit", "-go=1.27") == (0, "")
    status, errors = run(tmp_path, "go", "build", "-trimpath", "./...")
    assert status == 0, errors


@needs("javac")
def test_javac_compiles_every_program(tmp_path):
    # The programs have the same classes, so each gets a package. A compact source file has none.
    paths = [
        write(
            tmp_path / f"sample{number}" / "Shelf.java",
            program if "void main()" in program else f"package sample{number};\n{program}",
        )
        for number, program in enumerate(JAVA.values())
    ]

    assert run(tmp_path, "javac", "--release", "25", *paths) == (0, "")
