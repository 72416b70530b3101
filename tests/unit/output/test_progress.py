"""The progress bar, which is drawn only on a terminal."""

from __future__ import annotations

import io
import re

import pytest

from lockdoctor.interfaces import ScanProgress
from lockdoctor.output.progress import display_progress


@pytest.fixture(autouse=True)
def _a_capable_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "100")


def _plain(text: str) -> str:
    return re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", text)


def _drawn(*steps: tuple[float, float]) -> str:
    err = io.StringIO()
    with display_progress(err, is_terminal=True, hint="[Enter] ends it") as bar:
        for elapsed_s, total_s in steps:
            bar.update(ScanProgress(elapsed_s=elapsed_s, total_s=total_s))
    return err.getvalue()


def test_bar_shows_elapsed_and_total_time_and_is_erased() -> None:
    drawn = _drawn((5.0, 42.4), (41.0, 42.4))

    assert "5s of about 42s [Enter] ends it" in _plain(drawn)
    assert "41s of about 42s [Enter] ends it" in _plain(drawn)
    assert drawn.rstrip().endswith("\x1b[2K")


def test_bar_never_moves_backward() -> None:
    """Small changes to the estimate are hidden, and a large one slows the bar down."""
    shown = re.findall(
        r"(━*)\S* *\S*━* (\d+)s of about (\d+)s",
        _plain(
            _drawn(
                (0.0, 40.0), (10.0, 41.5), (20.0, 39.0), (30.0, 60.0), (59.0, 60.0), (62.0, 60.0)
            )
        ),
    )
    totals = [int(total) for *_, total in shown]
    lengths = [len(bar) for bar, *_ in shown]

    assert [total for n, total in enumerate(totals) if total != totals[n - 1]] == [40, 60, 62]
    assert lengths == sorted(lengths)


def test_nothing_is_written_without_a_terminal() -> None:
    err = io.StringIO()
    with display_progress(err, is_terminal=False) as bar:
        bar.update(ScanProgress(elapsed_s=1.0, total_s=2.0))

    assert err.getvalue() == ""
