"""How key presses and live states change the UI state of `watch`."""

from functools import reduce

from lockdoctor.commands.watch.keyboard import Key
from lockdoctor.commands.watch.state import MAX_EVENTS, Size, Sort, UiState, apply_event
from lockdoctor.core.report.findings import LockReport
from tests.support.factories.live_states import a_live_state, an_event
from tests.support.factories.report_examples import a_healthy_lock, a_leak
from tests.support.factories.reports import a_report

A, B, C = (a_leak(b"/a", waiters=1), a_leak(b"/b", waiters=3), a_healthy_lock(b"/c"))


def a_ui(*locks: LockReport) -> UiState:
    return apply_event(UiState(size=Size(80, 24)), a_live_state(a_report(*locks)))


def press(ui: UiState, *pressed: Key) -> UiState:
    return reduce(apply_event, pressed, ui)


def marked(ui: UiState) -> bytes | None:
    return ui.selected_lock.lock.name if ui.selected_lock else None


def test_selection_follows_worst_lock_until_user_moves_it() -> None:
    ui = a_ui(A, B, C)
    assert marked(ui) == b"/a"
    assert marked(apply_event(ui, a_live_state(a_report(B, A, C)))) == b"/b"

    moved = press(ui, Key.DOWN)
    assert marked(moved) == b"/b"
    assert marked(apply_event(moved, a_live_state(a_report(C, A, B)))) == b"/b"


def test_selection_keeps_its_row_when_lock_is_released() -> None:
    ui = press(a_ui(A, B, C), Key.DOWN)

    assert marked(apply_event(ui, a_live_state(a_report(A, C)))) == b"/c"
    assert marked(apply_event(ui, a_live_state(a_report()))) is None


def test_selection_stays_within_table_bounds() -> None:
    ui = a_ui(A, B, C)

    assert marked(press(ui, Key.UP)) == b"/a"
    assert marked(press(ui, Key.LAST)) == marked(press(ui, Key.PAGE_DOWN, Key.DOWN)) == b"/c"
    assert marked(press(a_ui(), *Key)) is None


def test_detail_view_stays_open_when_lock_is_released() -> None:
    ui = press(a_ui(A, B, C), Key.DOWN, Key.OPEN)
    free = apply_event(ui, a_live_state(a_report(A, C)))

    assert ui.is_open
    assert free.is_open
    assert marked(free) is None
    assert press(free, Key.REVOKE).command is None
    assert marked(press(ui, Key.DOWN)) == b"/c"
    assert not press(ui, Key.BACK).is_open


def test_pause_freezes_display_without_losing_events() -> None:
    ui = press(a_ui(A), Key.PAUSE)
    ui = apply_event(ui, a_live_state(a_report(B), an_event(number=1)))
    ui = apply_event(ui, a_live_state(a_report(C), an_event(number=2)))

    assert marked(ui) == b"/a"
    assert ui.shown.events == ()
    ui = press(ui, Key.PAUSE)
    assert marked(ui) == b"/c"
    assert [(fold.last.number, fold.count) for fold in ui.shown.events] == [(2, 2)]


def test_only_latest_events_are_kept() -> None:
    events = [an_event(lock=b"/%d" % number) for number in range(MAX_EVENTS + 5)]
    ui = apply_event(a_ui(), a_live_state(a_report(), *events))

    assert [fold.last for fold in ui.shown.events] == events[5:]


def test_sort_key_cycles_through_all_orders() -> None:
    ui, seen = a_ui(C, A, B), []
    for _ in Sort:
        seen.append((ui.sort, [lock.lock.name for lock in ui.locks]))
        ui = press(ui, Key.SORT)

    assert seen == [
        (Sort.WORST, [b"/c", b"/a", b"/b"]),
        (Sort.HELD, [b"/a", b"/b", b"/c"]),
        (Sort.WAITERS, [b"/b", b"/a", b"/c"]),
        (Sort.NAME, [b"/a", b"/b", b"/c"]),
    ]
    assert ui.sort is Sort.WORST


def test_revoke_command_stays_until_dismissed() -> None:
    """It must not change while the user copies it."""
    ui = press(a_ui(A, B), Key.REVOKE)
    assert ui.command
    assert "/a" in ui.command.label
    later = apply_event(ui, a_live_state(a_report(B)))

    assert later.command == ui.command
    assert press(later, Key.BACK).command is None


def test_healthy_lock_offers_show_instead_of_revoke() -> None:
    ui = press(a_ui(C), Key.REVOKE)

    assert ui.command
    assert ui.command.command == "lockdoctor show /c"


def names(ui):
    return [lock.lock.name for lock in ui.locks]


def test_filter_matches_name_status_and_lease():
    ui = a_ui(A, B, C)

    assert names(press(ui, *"//B")) == [b"/b"]
    assert names(press(ui, *"/active")) == [b"/c"]
    assert names(press(ui, *"/2c3d")) == [b"/a", b"/b"]
    assert marked(press(ui, *"/nothing")) is None


def test_shortcuts_are_text_while_a_filter_is_typed():
    ui = press(a_ui(A, B), *"/qprs?x", Key.ERASE)

    assert (ui.filter, ui.is_done, ui.is_paused, ui.command) == ("qprs?", False, False, None)
    assert press(ui, Key.OPEN, "q").is_done


def test_enter_keeps_the_filter_and_esc_clears_it():
    ui = press(a_ui(A, B), *"//b", Key.OPEN)
    assert (names(ui), ui.is_open) == ([b"/b"], False)

    opened = press(ui, Key.OPEN)
    assert marked(opened) == b"/b"
    assert names(press(opened, Key.BACK)) == [b"/b"]
    assert names(press(opened, Key.BACK, Key.BACK)) == [b"/a", b"/b"]


def test_help_closes_with_question_mark_or_esc():
    ui = press(a_ui(A), "?")

    assert ui.shows_help
    assert not press(ui, "?").shows_help
    assert not press(ui, Key.BACK).shows_help


def test_q_quits_from_any_view() -> None:
    assert press(a_ui(A), Key.QUIT).is_done
    assert press(a_ui(A), Key.OPEN, Key.REVOKE, Key.QUIT).is_done
