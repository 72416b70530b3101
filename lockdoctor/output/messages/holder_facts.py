"""Say what the holder of a Go mutex is doing: its fact, and its stack."""

from collections.abc import Sequence

from lockdoctor.core.evidence.go_names import strip_qualifiers
from lockdoctor.core.evidence.holder_state import HolderFact, HolderState
from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.core.formatting import format_hold_time, safe, shorten_middle
from lockdoctor.core.report.code_list import MAX_STACK_FRAMES

MAX_NAME_WIDTH = 40
"""A function's or file's name comes from the holder's binary, and can have any length."""

_OPENINGS = {
    HolderFact.SESSION_DROPPED: ("Session dropped", ". In"),
    HolderFact.MUTEX_DROPPED: ("Mutex dropped", ". In"),
    HolderFact.WAITS_FOR_LOCK: ("Waiting for another lock", " in"),
    HolderFact.RAN: ("Ran during the scan", ", now in"),
    HolderFact.WAITING: ("Waiting for {}", " in"),
    None: ("", "In"),
}
"""Each fact, and the words between it and a stack."""


def describe_holder_state(state: HolderState | None, max_frames: int = MAX_STACK_FRAMES) -> str:
    """
    Word a hold's fact and stack, safe to print; "" if it has neither, which proves nothing.

    For example: Waiting for 14m+ in send (probe.go:45) < preheat (ovens.go:57).
    """
    if state is None:
        return ""
    fact, link = _OPENINGS[state.fact]
    text = fact.format(format_hold_time(state.waited_s))
    if frames := state.stack[:max_frames]:
        text += f"{link} {format_stack(frames)}"
    if state.has_running_children:
        text += ", but goroutines that it started are running"
    return f"{text}." if text else ""


def format_stack(frames: Sequence[Frame]) -> str:
    """Format calls, innermost first: send (probe.go:45) < preheat (ovens.go:57)."""
    return " < ".join(map(_format_frame, frames))


def _format_frame(frame: Frame) -> str:
    function, place = (
        shorten_middle(safe(name), MAX_NAME_WIDTH)
        for name in (strip_qualifiers(frame.function) or frame.function, frame.place)
    )
    return f"{function} ({place})" if place else function
