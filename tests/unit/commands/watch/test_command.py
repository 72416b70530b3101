"""Terminal handling of `lockdoctor watch`. The end-to-end tests run the whole command."""

import os
import pty
import termios
from pathlib import Path

import pytest

from lockdoctor.commands.watch.runner import _EventPrinter
from lockdoctor.commands.watch.terminal import ENTER_FULL_SCREEN, LEAVE_FULL_SCREEN, Terminal
from tests.support.fakes.cluster import FakeCluster
from tests.support.scan.continuous_scans import observed


def read_until(terminal: int, end: str) -> str:
    """Read from the terminal until the output ends with `end`."""
    printed = ""
    while not printed.endswith(end):
        printed += os.read(terminal, 65536).decode()
    return printed


def test_crash_restores_terminal() -> None:
    controller_fd, tty_fd = pty.openpty()
    name = os.ttyname(tty_fd)
    before = termios.tcgetattr(tty_fd)
    with Path(name).open() as typed, Path(name).open("w") as out:
        terminal = Terminal(typed, out)
        with pytest.raises(ZeroDivisionError), terminal.full_screen():
            raise ZeroDivisionError

        assert termios.tcgetattr(tty_fd) == before
    assert read_until(controller_fd, LEAVE_FULL_SCREEN).startswith(ENTER_FULL_SCREEN)
    os.close(controller_fd)
    os.close(tty_fd)


def test_only_changed_lines_are_redrawn_and_input_is_unbuffered() -> None:
    """Redrawing a line would clear the user's mouse selection."""
    controller_fd, tty_fd = pty.openpty()
    name = os.ttyname(tty_fd)
    with Path(name).open() as typed, Path(name).open("w") as out:
        terminal = Terminal(typed, out)
        with terminal.full_screen():
            terminal.show(["one", "two", "three"])
            read_until(controller_fd, "three")
            terminal.show(["one", "2", "three"])

            assert read_until(controller_fd, "K2") == "\x1b[2;1H\x1b[K2"
            os.write(controller_fd, b"\x1b[A")
            assert terminal.read_input() == b"\x1b[A"
    os.close(controller_fd)
    os.close(tty_fd)


@pytest.mark.parametrize("has_login", [True, False])
def test_piped_output_says_if_a_login_through_a_proxy_hides_the_events(capsys, has_login) -> None:
    def connect(cluster: FakeCluster) -> None:
        cluster.is_grpc_proxy, cluster.has_login = True, has_login

    printer = _EventPrinter(as_json=False)
    for live_state in observed(connect, 30.0):
        printer.print_update(live_state)

    assert capsys.readouterr().err.count("grpc-proxy") == has_login
