"""Say what the holder of a Go mutex is doing: its fact, and its stack."""

import re
import textwrap
from collections.abc import Mapping, Sequence
from itertools import zip_longest

from lockdoctor.core.evidence.go_names import strip_qualifiers
from lockdoctor.core.evidence.holder_state import MIN_SHOWN_WAIT_S, HolderFact, HolderState
from lockdoctor.core.evidence.process_data import Frame, SessionState
from lockdoctor.core.evidence.waits import WAITS_FOR_GOROUTINES
from lockdoctor.core.formatting import count, duration, format_hold_time, safe, shorten_middle
from lockdoctor.core.report.code_list import MAX_STACK_FRAMES
from lockdoctor.core.report.findings import LockReport

MAX_NAME_WIDTH = 40
"""A function's or file's name comes from the holder's binary, and can have any length."""

LINE_WIDTH = 98
"""A line at 100 columns. A narrower terminal wraps it, so that it shows the same facts."""

MAX_LINES = 2
"""What a holder's facts may take under a row, or in a question."""

MAX_GROUPS = 2
"""How many groups of the goroutines that a holder started are named there."""

_CLOSURE = re.compile(r"(?:\.(?:func)?\d+)+$")

_OPENINGS: Mapping[HolderFact | None, str] = {
    HolderFact.SESSION_DROPPED: "Session dropped",
    HolderFact.MUTEX_DROPPED: "Mutex dropped",
    HolderFact.WAITS_FOR_LOCK: "Waiting for another lock",
    HolderFact.WAITING: "Waiting",
}


def describe_holder_state(state: HolderState | None, max_frames: int = MAX_STACK_FRAMES) -> str:
    """
    Word a hold's facts in two lines, safe to print; "" if it has none, which proves nothing.

    For example: Waiting 14m+ for an HTTP reply in send (probe.go:45) < preheat (ovens.go:57).
    """
    if state is None:
        return ""
    frames = _drop_closures(state.stack)
    # The goroutines that it started say more than its outer calls. They get a line if they fit.
    texts = [
        link.join(
            filter(None, (_describe_own(state, frames[:depth]), _describe_started(state, groups)))
        )
        for groups in range(MAX_GROUPS, 0, -1)
        for link in "\n "
        for depth in range(max_frames, 0, -1) or [0]
    ]
    return next((text for text in texts if len(wrap_lines(text)) <= MAX_LINES), texts[-1])


def describe_holder_in_full(state: HolderState) -> str:
    """Word a hold's facts with every call, and every goroutine that it started."""
    started = _describe_started(state, len(state.started))
    return f"{_describe_own(state, state.stack)}\n{started}".rstrip()


def explain_missing_state(lock: LockReport, *, has_source: bool) -> str:
    """Say why memory shows nothing of a holder, if that is known."""
    if lock.holder_state or lock.session_state is not SessionState.TOO_NEW:
        return ""
    text = "Memory cannot show a leak yet: Go has not collected garbage since its session began."
    return text if has_source else f"{text} --source looks for one in the code."


def wrap_lines(text: str, max_lines: int | None = None) -> list[str]:
    """Return the lines that a text takes at 100 columns, or as much as fits in `max_lines`."""
    wrapper = textwrap.TextWrapper(LINE_WIDTH, break_long_words=False, break_on_hyphens=False)
    wrapper.max_lines, wrapper.placeholder = max_lines, " …"
    parts = text.splitlines() if max_lines is None else [text]
    return [*wrapper.wrap(part) for part in parts][:max_lines]


def _drop_closures(frames: Sequence[Frame]) -> list[Frame]:
    """Leave out each closure that its own function has called, except where the goroutine is."""
    return [
        *frames[:1],
        *(
            frame
            for frame, caller in zip_longest(frames[1:], frames[2:])
            if not (caller and frame.function.startswith(f"{caller.function}."))
        ),
    ]


def _describe_own(state: HolderState, frames: Sequence[Frame]) -> str:
    ago = f"{duration(max(1.0, round(state.age_s)))} ago" if state.age_s else ""
    words = [_OPENINGS.get(state.fact, "")]
    if state.fact is HolderFact.RAN:
        words, ago = [f"Ran {ago or 'during the scan'}{', now' if frames else ''}"], ""
    elif state.fact is HolderFact.WAITING and state.waited_s >= MIN_SHOWN_WAIT_S:
        words.append(format_hold_time(state.waited_s))
    words += state.wait, f"in {format_stack(frames)}" if frames else ""
    text = " ".join(filter(None, words)) + (f", as of {ago}" if ago else "")
    sentences = [f"{text[0].upper()}{text[1:]}." if text else ""]
    if state.timer_s is not None and (state.timer_s >= 1 or state.fact is HolderFact.WAITING):
        sentences.append(f"A timer is due in {duration(max(1.0, round(state.timer_s)))}.")
    elif state.wait in WAITS_FOR_GOROUTINES and not state.started:
        sentences.append("Others may do the work.")  # such as a pool, or those whose parent ended
    return " ".join(filter(None, sentences))


def _describe_started(state: HolderState, max_groups: int) -> str:
    """Say what the goroutines that a holder started are doing; "" without any."""
    phrases: list[str] = []
    for number, wait, stack, has_run in state.started[:max_groups]:
        words = [f"{number:,}" if phrases else count(number, "goroutine")]
        if has_run:
            words.append("that ran," if stack else "that ran")
        elif wait and not (phrases and state.started[0].wait):  # the verb is said once
            words.append("that wait" if number > 1 else "that waits")
        # Most are function literals, and the line says which.
        frames = [frame._replace(function=_CLOSURE.sub("", frame.function)) for frame in stack]
        words += wait, f"in {format_stack(frames)}" if stack else ""
        phrases.append(" ".join(filter(None, words)))
    more = sum(group.goroutines for group in state.started[max_groups:])
    if phrases and (more or state.has_more_started):
        phrases.append("more" if state.has_more_started else f"{more:,} more")
    return f"It started {', and '.join(phrases)}." if phrases else ""


def format_stack(frames: Sequence[Frame]) -> str:
    """Format calls, innermost first: send (probe.go:45) < preheat (ovens.go:57)."""
    return " < ".join(map(_format_frame, frames))


def _format_frame(frame: Frame) -> str:
    function, place = (
        shorten_middle(safe(name), MAX_NAME_WIDTH)
        for name in (strip_qualifiers(frame.function) or frame.function, frame.place)
    )
    return f"{function} ({place})" if place else function
