"""The screen: no line and no row more than the terminal has, whatever the names are."""

from __future__ import annotations

import shlex
import subprocess
from functools import reduce

import pytest
from rich.cells import cell_len

from lockdoctor.analysis.notes import UserFlags
from lockdoctor.watch.screen import MIN_SIZE, frame, shell_lines
from lockdoctor.watch.state import Key, Size, Ui, step
from tests.support.factories.live_states import a_picture, an_event, every_event
from tests.support.factories.report_examples import HOSTILE, a_leak, everything
from tests.support.factories.reports import NOON, a_report


@pytest.mark.parametrize(
    "pressed", [(), (Key.OPEN,), ("r",), (Key.OPEN, "r"), ("?",), ("p", "/", *"锁" * 90)]
)
@pytest.mark.parametrize("size", [MIN_SIZE, Size(61, 15), Size(80, 24), Size(170, 60)])
def test_every_screen_fits(size: Size, pressed: tuple[Key, ...]) -> None:
    """The rows are all used, so that no row of an earlier screen stays."""
    for number in (0, 1, 40):
        report = a_report(*(a_leak(b"/%d" % name, waiters=40) for name in range(number)))
        live_state = a_picture(report, *every_event(), error="etcd does not answer. " * 20)
        lines = frame(reduce(step, pressed, step(Ui(size=size), live_state)), NOON, color=False)

        assert len(lines) == size.rows
        assert max(map(cell_len, lines)) <= size.columns


@pytest.mark.parametrize("name", HOSTILE, ids=lambda name: repr(name[:9]))
def test_a_hostile_name_does_nothing(name: bytes) -> None:
    """In the table, on its page, in its events and in its command."""
    live_state = a_picture(a_report(a_leak(name)), an_event(lock=name))
    for pressed in ((), (Key.OPEN,), (Key.REVOKE,)):
        ui = reduce(step, pressed, step(Ui(size=Size(80, 24)), live_state))
        lines = frame(ui, NOON, color=False)

        assert all(line.isprintable() for line in lines)
        assert len(lines) == 24


def test_a_long_command_can_be_copied_from_several_lines() -> None:
    """A shell joins them again."""
    words = ["lockdoctor", "revoke", "--prefix", "/a b/'c'", "--endpoints", "x" * 30, "32698f1c"]
    lines = shell_lines(shlex.join(words), 40)

    assert len(lines) > 2
    assert all(len(line) <= 40 for line in lines)
    shown = subprocess.run(
        ["sh", "-c", "printf '%s\n' " + "\n".join(lines)], check=True, stdout=subprocess.PIPE
    )
    assert shown.stdout.decode().splitlines() == words


def test_only_what_is_seen_is_drawn() -> None:
    """Of 1,000 locks, those around the marked one."""
    names = [b"/%04d" % number for number in range(1000)]
    ui = step(Ui(size=Size(80, 24)), a_picture(a_report(*map(a_leak, names))))
    text = "\n".join(frame(step(ui, Key.LAST), NOON, color=False))

    assert "> /0999" in text
    assert "/0900" not in text


def test_the_screen_of_an_old_terminal_has_only_its_characters() -> None:
    """Where lines and bars cannot be encoded."""
    ui = step(Ui(size=Size(80, 24)), a_picture(everything()))
    for pressed in (Key.DOWN, Key.OPEN):
        ui = step(ui, pressed)
        assert "\n".join(frame(ui, NOON, color=False, encoding="ascii")).isascii()


def test_no_part_of_a_long_command_is_shown() -> None:
    """It could be copied and run; the whole one is printed at the end."""
    given = UserFlags(lockdoctor=("--endpoints", "https://10.0.0.1:2379," * 40))
    ui = step(Ui(size=Size(80, 24)), a_picture(a_report(a_leak(), given=given)))
    ui = step(ui, Key.REVOKE)
    text = "\n".join(frame(ui, NOON, color=False))

    assert ui.command
    assert "10.0.0.1" in ui.command.command
    assert "10.0.0.1" not in text
