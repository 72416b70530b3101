"""A config file that is a pipe, such as --config <(vault read ...)."""

import os
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.config.file import read_config


def test_timeout_holds_while_the_pipe_is_silent(capfd):
    reader, writer = os.pipe()
    with os.fdopen(reader), os.fdopen(writer, "w"):
        status = main(["check", "/l/", "--config", f"/dev/fd/{reader}", "--timeout", "0.2s"])

    assert status == 3
    assert "did not end within --timeout" in capfd.readouterr().out


@pytest.mark.parametrize(("content", "warnings"), [(b"", 1), (b'[[prefix]]\nprefix = "/l/"\n', 0)])
def test_empty_pipe_gets_a_warning(content, warnings):
    reader, writer = os.pipe()
    os.write(writer, content)
    os.close(writer)
    with os.fdopen(reader):
        assert len(read_config(Path(f"/dev/fd/{reader}")).warnings) == warnings
