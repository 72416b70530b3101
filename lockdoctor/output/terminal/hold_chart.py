"""Draw a bar chart that compares a lock's current hold with its previous holds."""

from collections.abc import Iterator

from lockdoctor.core.evidence.holds import EarlierHolds
from lockdoctor.core.formatting import duration

_PARTIAL_BLOCKS = "▏▎▍▌▋▊▉█"
"""Block characters from one eighth of a column to a full column wide."""

_CURRENT_LABEL = "current"

_LABEL_WIDTH, _TEXT_WIDTH = 12, 18


def hold_chart_title(previous: EarlierHolds) -> str:
    """Return the heading of the hold chart, which names the unit if it is revisions."""
    unit = "" if _has_times(previous) else ", in revisions (etcd stores no times)"
    return f"Hold times{unit}"


def draw_hold_chart(previous: EarlierHolds, width: int) -> Iterator[str]:
    """Yield a bar for the current hold, then one for each of the latest previous holds."""
    in_seconds = _has_times(previous)
    current = previous.this_at_least_s if in_seconds else previous.this_at_least
    previous_lengths = [
        (hold.at_most_s or 0) if in_seconds else hold.writes_at_most for hold in previous.latest
    ]
    longest = max(current, *previous_lengths, 1)
    columns = width - _LABEL_WIDTH - _TEXT_WIDTH
    bars = [(_CURRENT_LABEL, current), *(("previous", length) for length in previous_lengths)]
    for label, length in bars:
        text = duration(length) if in_seconds else f"{length:,}"
        text += "+" if label == _CURRENT_LABEL else " max"
        yield f"  {label:<{_LABEL_WIDTH - 2}}{_draw_bar(length / longest * columns)} {text}"


def _has_times(previous: EarlierHolds) -> bool:
    """Return whether the previous holds are known in seconds, and not only in revisions."""
    return all(hold.at_most_s is not None for hold in previous.latest)


def _draw_bar(columns: float) -> str:
    """Draw a horizontal bar that is `columns` wide, and at least an eighth of a column."""
    eighths = max(1, round(columns * 8))
    whole, part = divmod(eighths, 8)
    return "█" * whole + (_PARTIAL_BLOCKS[part - 1] if part else "")
