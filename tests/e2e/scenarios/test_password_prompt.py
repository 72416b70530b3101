"""The password prompt, on a real terminal."""

import shlex
import time

import bcrypt
import pytest

from tests.support.commands.scan import PROGRAM
from tests.support.terminal import ForegroundProcess

pytestmark = pytest.mark.slow

WITHIN_S = 40.0

HASH = ("serve", "--hash-password")
SCAN = ("scan", "--endpoints", "http://127.0.0.1:1", "--user", "ops", "--prefix", "/l/")


def run_and_type(command, *answers):
    """Answer each prompt, and check that the terminal is restored. Return status and screen."""
    with ForegroundProcess(command, environ={"PYTHONUTF8": "1"}) as running:
        for number, answer in enumerate(answers, start=1):
            until = time.monotonic() + WITHIN_S
            while running.printed.count(b": ") < number:  # `wait_for` would discard any echo
                assert time.monotonic() < until, running.printed
                running.printed += running.read_for(0.1)
            running.type(answer)
        screen = running.read_to_end(within_s=WITHIN_S).encode()
        return running.ended(), screen


@pytest.mark.parametrize("redirect", ["", "2>/dev/null"])
def test_password_is_read_whole_and_not_shown(redirect, tmp_path):
    password = " pässword ".encode()
    line = password + b"\n"
    hashed = tmp_path / "hash"
    redirected = ["sh", "-c", f'exec "$@" >"$0" {redirect}', str(hashed)]

    status, screen = run_and_type([*redirected, *PROGRAM, *HASH], line, line)

    assert (status, screen) == (0, b"Password: \r\nRepeat password: \r\n")
    assert bcrypt.checkpw(password, hashed.read_bytes().strip())


def test_ctrl_z_at_the_prompt_does_not_reveal_the_password():
    environ = {"PS1": "shell> ", "HISTFILE": "/dev/null", "LC_ALL": "C"}
    with ForegroundProcess(["bash", "--norc", "-i"], environ=environ) as shell:
        shell.wait_for("shell> ")
        shell.type(f"{shlex.join([*PROGRAM, *HASH])}\n".encode())
        shell.wait_for("Password: ")
        shell.type(b"\x1a")  # Ctrl-Z
        shell.type(b"secret\n")
        until = time.monotonic() + WITHIN_S
        while b"Repeat password: " not in shell.printed:
            assert time.monotonic() < until, shell.printed
            shell.printed += shell.read_for(0.1)

        assert shell.printed == b"\r\nRepeat password: "
        shell.type(b"secret\n")
        shell.wait_for("$2b$")


@pytest.mark.parametrize("words", [SCAN, HASH], ids=["scan", "serve"])
def test_ctrl_c_ends_the_prompt(words):
    status, screen = run_and_type([*PROGRAM, *words], b"\x03")

    assert status == 130
    assert b"Traceback" not in screen


@pytest.mark.parametrize(
    ("typed", "message"),
    [(b"\x04", b"No password was entered."), (b"\xe4\n", b"The password is not valid utf-8.")],
)
def test_unusable_answer_gets_a_clear_error(typed, message):
    status, screen = run_and_type([*PROGRAM, *SCAN], typed)

    assert status == 2
    assert b"lockdoctor: " + message in screen
