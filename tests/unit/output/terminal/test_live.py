"""The live view that a scan shows on a terminal while it samples."""

import io

import pytest

from lockdoctor.core.interfaces import ReportViewer, ScanProgress
from lockdoctor.output.progress import display_progress
from lockdoctor.output.terminal.live import live_view
from lockdoctor.output.terminal.summary import scan_parts
from tests.support.factories.output import page
from tests.support.factories.reports import a_lock, a_lock_report, a_report


@pytest.mark.parametrize("height", [6, 12, 50])
def test_live_view_fits_the_terminal(height: int) -> None:
    """Lines that scroll off the screen cannot be redrawn."""
    quiet = [a_lock_report(a_lock(b"/my-lock/%02d" % n)) for n in range(40)]
    stuck = a_lock_report(a_lock(b"/my-lock/stuck", waiters=3))
    view = live_view(a_report(stuck, *quiet), width=140, height=height, color=False)
    lines = view.split("\n")

    assert len(lines) <= height - 3
    assert lines[1].startswith("/my-lock/stuck")


def test_columns_stay_put_while_a_family_grows() -> None:
    def heading(count: int) -> str:
        locks = (a_lock_report(a_lock(b"/t/%04d/billing" % number)) for number in range(count))
        view = live_view(a_report(*locks), width=80, height=24, color=False)
        return view.split("\n")[0]

    assert heading(13) == heading(50) == heading(200)


def test_live_view_matches_the_final_table() -> None:
    report = a_report(a_lock_report())
    view = live_view(report, width=80, height=24, color=False)

    assert page(scan_parts(report)).startswith(view)


def test_preview_is_drawn_above_the_progress_bar_and_erased_with_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("TERM", "xterm")
    err = io.StringIO()
    with display_progress(
        err, is_terminal=True, preview=lambda report: f"{len(report.all_locks)} so far"
    ) as bar:
        assert isinstance(bar, ReportViewer)
        bar.update(ScanProgress(elapsed_s=1.0, total_s=42.0))
        bar.show(a_report(a_lock_report()), ())
        drawn = err.getvalue()

    assert drawn.index("1 so far") < drawn.rindex("Sampling")
    assert err.getvalue().rstrip().endswith("\x1b[2K")
