"""The `watch` screen at different terminal sizes, and its events as lines."""

import io
from collections.abc import Callable
from functools import partial, reduce

from lockdoctor.commands.watch.keyboard import Key
from lockdoctor.commands.watch.runner import write_events
from lockdoctor.commands.watch.screen import render_frame
from lockdoctor.commands.watch.state import Size, UiState, apply_event
from lockdoctor.core.analysis.live_events import EventKind
from tests.support.factories.live_states import a_live_state, an_event, every_event
from tests.support.factories.report_examples import everything


def screen(columns: int, rows: int, *pressed: Key | str, error: str | None = None) -> str:
    """Render a screen with every panel filled, followed by a rule that shows its width."""
    repeated = (an_event(EventKind.GAVE_UP, number) for number in range(20, 33))
    live_state = a_live_state(everything(), *every_event(), *repeated, error=error)
    ui = reduce(apply_event, pressed, apply_event(UiState(size=Size(columns, rows)), live_state))
    lines = render_frame(ui, live_state.at, color=False)
    return "\n".join([*lines, "=" * columns, ""])


def events() -> str:
    out = io.StringIO()
    write_events(every_event(), out, as_json=False)
    write_events(every_event()[:3], out, as_json=True)
    return out.getvalue()


UNREACHABLE_ERROR = "Cannot reach etcd: 10.0.0.1:2379: connection refused."

PAGES: dict[str, Callable[[], str]] = {
    "watch/80x24": partial(screen, 80, 24),
    "watch/140x40": partial(screen, 140, 40),
    "watch/filter_80x24": partial(screen, 80, 24, *"/orders"),
    "watch/help_80x24": partial(screen, 80, 24, "?"),
    "watch/20x6": partial(screen, 20, 6),
    "watch/lock_80x24": partial(screen, 80, 24, Key.OPEN),
    "watch/lock_140x40": partial(screen, 140, 40, Key.OPEN),
    "watch/command_80x24": partial(screen, 80, 24, Key.REVOKE),
    "watch/paused_without_etcd": partial(screen, 80, 24, Key.PAUSE, error=UNREACHABLE_ERROR),
    "watch/events": events,
}
