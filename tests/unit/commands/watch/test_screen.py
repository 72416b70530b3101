"""Rendering of the `watch` screen, which must fit the terminal whatever the lock names are."""

import shlex
import subprocess
from functools import reduce

import pytest
from rich.cells import cell_len

from lockdoctor.commands.watch.keyboard import Key
from lockdoctor.commands.watch.screen import MIN_SIZE, render_frame, wrap_shell_command
from lockdoctor.commands.watch.state import Size, UiState, apply_event
from lockdoctor.core.report.user_flags import UserFlags
from tests.support.factories.live_states import a_live_state, an_event, every_event
from tests.support.factories.report_examples import HOSTILE, a_leak
from tests.support.factories.reports import NOON, a_report


@pytest.mark.parametrize(
    "pressed", [(), (Key.OPEN,), ("r",), (Key.OPEN, "r"), ("?",), ("p", "/", *"锁" * 90)]
)
@pytest.mark.parametrize("size", [MIN_SIZE, Size(61, 15), Size(80, 24), Size(170, 60)])
def test_every_screen_fills_terminal_without_overflow(size: Size, pressed: tuple[Key, ...]) -> None:
    """Every row must be drawn, or rows of the previous frame would remain."""
    for number in (0, 1, 40):
        report = a_report(*(a_leak(b"/%d" % name, waiters=40) for name in range(number)))
        live_state = a_live_state(report, *every_event(), error="etcd does not answer. " * 20)
        lines = render_frame(
            reduce(apply_event, pressed, apply_event(UiState(size=size), live_state)),
            NOON,
            color=False,
        )

        assert len(lines) == size.rows
        assert max(map(cell_len, lines)) <= size.columns


@pytest.mark.parametrize("name", HOSTILE, ids=lambda name: repr(name[:9]))
def test_hostile_name_is_escaped_in_every_view(name: bytes) -> None:
    live_state = a_live_state(a_report(a_leak(name)), an_event(lock=name))
    for pressed in ((), (Key.OPEN,), (Key.REVOKE,)):
        ui = reduce(apply_event, pressed, apply_event(UiState(size=Size(80, 24)), live_state))
        lines = render_frame(ui, NOON, color=False)

        assert all(line.isprintable() for line in lines)
        assert len(lines) == 24


def test_wrapped_command_is_still_valid_shell() -> None:
    args = ["lockdoctor", "revoke", "--prefix", "/a b/'c'", "--endpoints", "x" * 30, "32698f1c"]
    lines = wrap_shell_command(shlex.join(args), 40)

    assert len(lines) > 2
    assert all(len(line) <= 40 for line in lines)
    result = subprocess.run(
        ["sh", "-c", "printf '%s\n' " + "\n".join(lines)], check=True, stdout=subprocess.PIPE
    )
    assert result.stdout.decode().splitlines() == args


def test_long_list_draws_only_rows_near_selection() -> None:
    names = [b"/%04d" % number for number in range(1000)]
    ui = apply_event(UiState(size=Size(80, 24)), a_live_state(a_report(*map(a_leak, names))))
    text = "\n".join(render_frame(apply_event(ui, Key.LAST), NOON, color=False))

    assert "> /0999" in text
    assert "/0900" not in text


def test_command_too_long_for_screen_is_not_shown() -> None:
    """A truncated command could be copied and run. The full one is printed on exit."""
    given = UserFlags(lockdoctor=("--endpoints", "https://10.0.0.1:2379," * 40))
    ui = apply_event(UiState(size=Size(80, 24)), a_live_state(a_report(a_leak(), user_flags=given)))
    ui = apply_event(ui, Key.REVOKE)
    text = "\n".join(render_frame(ui, NOON, color=False))

    assert ui.command
    assert "10.0.0.1" in ui.command.command
    assert "10.0.0.1" not in text
