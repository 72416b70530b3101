"""`serve --hash-password` and usage errors."""

import io
import sys
from pathlib import Path

import bcrypt
import pytest

from lockdoctor.cli.main import main


def test_hash_password_reads_piped_stdin(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "stdin", io.StringIO("correct horse\n"))

    assert main(["serve", "--hash-password"]) == 0

    assert bcrypt.checkpw(b"correct horse", capsys.readouterr().out.strip().encode())


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (["/x", "--listen", "9817"], "Write --listen 127.0.0.1:9817\n"),
        (["/x", "--listen", "http://10.0.0.5:80/"], "Write --listen 10.0.0.5:80\n"),
        (["/x", "--listen", "here"], "Write --listen 127.0.0.1:9817\n"),
        (["/x", "--public-url", "https://ops@x/"], "is not a URL. Write it like https://ops."),
        (["/x", "--listen", "127.0.0.1:99999"], "not HOST:PORT"),
        (["/x", "--listen", "192.0.2.1:9817"], "Cannot listen on 192.0.2.1:9817: "),
        (["/x", "--web-config", "none.yml"], "Cannot read the web config none.yml"),
        (["/x", "--config", "x" * 300], "Cannot read the config file xxx"),
        (["/x", "--all-clusters"], "Add a [clusters.NAME]"),
        (["/x", "--all-clusters", "--endpoints", "a"], "--endpoints applies to one cluster"),
        (["/x", "--all-clusters", "--discovery-srv", "a"], "--discovery-srv applies to one"),
        ([], "No prefix given"),
    ],
)
def test_usage_error_exits_2_with_reason(
    words: list[str],
    reason: str,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))

    assert main(["serve", "--no-history", *words]) == 2

    assert reason in capsys.readouterr().err
