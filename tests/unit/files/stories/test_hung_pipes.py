"""An input is a pipe whose writer hangs, as in --key <(vault read ...)."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.files.inputs import set_pipe_timeout
from tests.support.paths import ROOT

pytestmark = pytest.mark.timeout(60)

UNKNOWN = 3


@pytest.fixture
def check() -> Iterator[list[str]]:
    """The arguments of a check, whose endpoint refuses connections."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield [
            "check",
            "/l/",
            "--no-history",
            "--endpoints",
            f"127.0.0.1:{unused.getsockname()[1]}",
        ]


@pytest.fixture
def fifo(tmp_path: Path) -> Iterator[Path]:
    """A FIFO without a writer."""
    os.mkfifo(path := tmp_path / "fifo")
    yield path
    set_pipe_timeout(None)


@pytest.mark.parametrize(
    "flags",
    [
        f"--cert {os.devnull} --key",
        f"--key {os.devnull} --cert",
        "--cacert",
        "--user ci --password-file",
        "--config",
        "--etcd-log",
        "--pcap",
    ],
)
def test_check_is_unknown_at_its_timeout(
    check: list[str], flags: str, fifo: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert main([*check, "--timeout", "0.1s", *flags.split(), str(fifo)]) == UNKNOWN
    assert f"{fifo}: the pipe did not end within --timeout" in capfd.readouterr().out


def test_token_file_of_a_config_is_limited_too(
    check: list[str], fifo: Path, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    config = tmp_path / "lockdoctor.toml"
    config.write_text(f'[connection]\nauth_token_file = "{fifo}"\n')

    assert main([*check, "--timeout", "0.1s", "--config", str(config)]) == UNKNOWN
    assert f"{fifo}: the pipe did not end within --timeout" in capfd.readouterr().out


def test_sigterm_ends_a_check_that_waits_for_its_key(check: list[str], fifo: Path) -> None:
    flags = ["--timeout", "10m", "--cert", os.devnull, "--key", str(fifo)]
    command = [sys.executable, "-m", "lockdoctor", *check, *flags]
    with (
        subprocess.Popen(command, stdout=subprocess.PIPE, cwd=ROOT, text=True) as process,
        fifo.open("wb"),  # returns once the check has opened the pipe
    ):
        process.terminate()
        out, _ = process.communicate(timeout=30)

    assert out.startswith("LOCKDOCTOR UNKNOWN - Interrupted by a signal")
