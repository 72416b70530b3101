"""The password prompt, on a real terminal."""

import contextlib
import os
import pty
import select
import subprocess
import sys
import termios

import bcrypt
import pytest

pytestmark = pytest.mark.slow

WITHIN_S = 40.0

HASH = ("serve", "--hash-password")
SCAN = ("scan", "--endpoints", "http://127.0.0.1:1", "--user", "ops", "--prefix", "/l/")

# A signal that arrives just before a read does not interrupt it. Nor does one that another thread
# receives, which a test can arrange every time.
WITH_MISSED_SIGNAL = """
import signal, termios, threading, time
from lockdoctor.__main__ import start

def interrupt():
    while termios.tcgetattr(0)[3] & termios.ECHO:
        time.sleep(0.05)
    time.sleep(0.2)
    signal.raise_signal(signal.SIGINT)

threading.Thread(target=interrupt, daemon=True).start()
start()
"""


def run_and_type(arguments, *answers, redirect=""):
    """Answer each prompt, and check that echo is on again. Return status, stdout and screen."""
    controller, terminal = pty.openpty()
    script = f'exec "$0" "$@" <>{os.ttyname(terminal)} {redirect}'
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, controller)
        stack.callback(os.close, terminal)
        running = stack.enter_context(
            subprocess.Popen(
                ["sh", "-c", script, sys.executable, *arguments],
                stdout=subprocess.PIPE,
                stderr=terminal,
                env=os.environ | {"PYTHONUTF8": "1"},
                start_new_session=True,
            )
        )
        stack.callback(running.kill)
        screen = b""
        for number, answer in enumerate(answers, start=1):
            while screen.count(b": ") < number:
                assert select.select([controller], [], [], WITHIN_S)[0], screen
                screen += os.read(controller, 4096)
            os.write(controller, answer)
        stdout, _ = running.communicate(timeout=WITHIN_S)
        while select.select([controller], [], [], 0.1)[0] and (rest := os.read(controller, 4096)):
            screen += rest
        assert termios.tcgetattr(controller)[3] & termios.ECHO
        return running.returncode, stdout, screen


@pytest.mark.parametrize("redirect", ["", "2>/dev/null"])
def test_password_is_read_whole_and_not_shown(redirect):
    password = " pässword ".encode()
    line = password + b"\n"

    status, hashed, screen = run_and_type(
        ["-m", "lockdoctor", *HASH], line, line, redirect=redirect
    )

    assert (status, screen) == (0, b"Password: \r\nRepeat password: \r\n")
    assert bcrypt.checkpw(password, hashed.strip())


@pytest.mark.parametrize("words", [SCAN, HASH], ids=["scan", "serve"])
def test_signal_that_interrupts_no_read_still_ends_the_prompt(words):
    status, _, _ = run_and_type(["-c", WITH_MISSED_SIGNAL, *words])

    assert status == 130


@pytest.mark.parametrize(
    ("typed", "message"),
    [(b"\x04", b"No password was entered."), (b"\xe4\n", b"The password is not valid utf-8.")],
)
def test_unusable_answer_gets_a_clear_error(typed, message):
    status, _, screen = run_and_type(["-m", "lockdoctor", *SCAN], typed)

    assert status == 2
    assert b"\r\nlockdoctor: " + message in screen
