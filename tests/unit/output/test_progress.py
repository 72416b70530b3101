"""The progress bar, which is drawn only on a terminal."""

import io
import re
from itertools import groupby

import pytest

from lockdoctor.core.interfaces import ScanProgress
from lockdoctor.output.progress import display_progress


@pytest.fixture(autouse=True)
def _a_capable_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "100")


def _plain(text: str) -> str:
    return re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", text)


def _drawn(*steps: tuple[float, float]) -> str:
    err = io.StringIO()
    with display_progress(err, is_terminal=True, window_s=60.0, hint="[Enter] ends it") as bar:
        for elapsed_s, total_s in steps:
            bar.update(ScanProgress(elapsed_s=elapsed_s, total_s=total_s))
    return err.getvalue()


def test_bar_shows_elapsed_and_total_time_and_is_erased() -> None:
    drawn = _drawn((5.0, 42.4), (41.0, 42.4))

    assert "5s of about 42s (60s max) [Enter] ends it" in _plain(drawn)
    assert "41s of about 42s (60s max) [Enter] ends it" in _plain(drawn)
    assert drawn.rstrip().endswith("\x1b[2K")


def _totals(*steps: tuple[float, float]) -> list[str]:
    """Return each total that the bar shows, once."""
    shown = re.findall(r"\ds(?: of|,) (.*?)(?: \(60s max\))? \[Enter", _plain(_drawn(*steps)))
    return [total for total, _ in groupby(shown)]


def test_estimate_that_keeps_growing_is_raised_once_and_then_gives_way_to_the_window() -> None:
    steps = [(float(at), max(10.0, at + 3.0)) for at in range(63)]

    assert _totals(*steps) == ["about 10s", "about 17s", "at most 60s", "finishing"]


def test_estimate_settles_at_first_ignores_jitter_and_may_fall() -> None:
    steps = (0.0, 3.0), (1.0, 40.0), (10.0, 41.5), (15.0, 39.0), (20.0, 25.0), (26.0, 26.0)

    assert _totals(*steps) == ["about 3s", "about 40s", "about 25s"]


def test_bar_never_moves_backward() -> None:
    drawn = _plain(_drawn((10.0, 40.0), (30.0, 40.0), (31.0, 60.0), (59.0, 60.0), (62.0, 60.0)))
    lengths = [len(bar) for bar in re.findall(r"TTLs (━*)╺", drawn)]

    assert lengths[:3] == [3, 9, 9]


def test_nothing_is_written_without_a_terminal() -> None:
    err = io.StringIO()
    with display_progress(err, is_terminal=False) as bar:
        assert bar is None

    assert err.getvalue() == ""
