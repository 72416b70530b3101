"""A suggested command starts lockdoctor even if it is not in PATH, as under sudo."""

import shlex
import subprocess
import sys

import pytest

from lockdoctor.runtime.program import name_program


@pytest.fixture
def script(tmp_path, monkeypatch):
    """The path by which lockdoctor was started, which is not in PATH."""
    path = tmp_path / "my bin" / "lockdoctor"
    path.parent.mkdir()
    path.touch(0o755)
    monkeypatch.setattr(sys, "argv", [str(path)])
    monkeypatch.setenv("PATH", "/nonexistent")
    return path


def test_screen_has_the_path_and_json_does_not(incident, script):
    incident.lock("/jobs/a")

    assert f"'{script}' revoke /jobs/a" in incident.run("show /jobs/a")
    assert str(script) not in incident.run("show /jobs/a --json")
    assert f"'{script}' init /jobs/a/" in incident.run("revoke /jobs/a", "/jobs/a\n")


def test_program_in_path_is_only_named(script, monkeypatch):
    monkeypatch.setenv("PATH", str(script.parent))

    assert name_program() == "lockdoctor"


def test_module_is_started_through_its_interpreter(script, monkeypatch):
    monkeypatch.setattr(sys, "argv", [str(script / "__main__.py")])

    assert shlex.split(name_program()) == [sys.executable, "-m", "lockdoctor"]


@pytest.mark.parametrize(("options", "kept"), [("-I", ["-I"]), ("-Es", ["-E", "-s"]), ("-B", [])])
def test_module_is_started_as_isolated_as_this_process(options, kept):
    code = "from lockdoctor.runtime.program import find_program; print(*find_program()[1:])"

    words = subprocess.check_output([sys.executable, options, "-c", code], text=True).split()

    assert words == [*kept, "-m", "lockdoctor"]
