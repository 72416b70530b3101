"""The output of `scan --details` at different terminal widths."""

import io
import re

import pytest
from msgspec.structs import replace

from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.output.terminal.layout import write_renderables
from lockdoctor.output.terminal.summary import View, scan_parts
from tests.support.factories.report_examples import (
    HOSTILE,
    a_deadlock,
    a_freed_lock,
    a_healthy_lock,
    a_leak,
    a_proven_leak,
    an_undetermined_lock,
    everything,
)
from tests.support.factories.reports import (
    a_lock,
    a_lock_report,
    a_report,
    a_trace,
    a_verdict,
)


def render(report: Report, width: int = 160, *, color: bool = False) -> str:
    out = io.StringIO()
    write_renderables(scan_parts(report, View(details=True)), out, width=width, color=color)
    return out.getvalue()


@pytest.mark.parametrize("width", [40, 80, 100, 131, 132, 160, 250])
def test_only_command_lines_exceed_the_terminal_width(width: int) -> None:
    """Commands are never wrapped, so that they can be copied."""
    lines = (render(everything(), width) + render(a_deadlock(), width)).splitlines()

    assert [
        line
        for line in lines
        if len(line) > width and not line.lstrip().startswith(("etcdctl", "lockdoctor "))
    ] == []


def test_color_adds_only_escape_sequences() -> None:
    colored = render(everything(), 80, color=True)

    assert "\x1b[" in colored
    stripped = "\n".join(
        line.rstrip() for line in re.sub(r"\x1b\[[0-9;]*m", "", colored).splitlines()
    )
    assert stripped + "\n" == render(everything(), 80)


def test_rendering_ignores_terminal_environment_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    before = render(everything(), 160)
    for name, value in (("TERM", "dumb"), ("FORCE_COLOR", "1"), ("COLUMNS", "20")):
        monkeypatch.setenv(name, value)

    assert render(everything(), 160) == before


@pytest.mark.parametrize("width", [80, 160])
@pytest.mark.parametrize("name", HOSTILE)
def test_hostile_names_are_escaped_and_bounded_in_length(name: bytes, width: int) -> None:
    for report in (a_report(a_leak(b"/my-lock/" + name)), a_deadlock(name, b"/my-lock/" + name)):
        text = render(report, width)

        assert all(line.isprintable() for line in text.splitlines())
        prose = [line for line in text.splitlines() if "lockdoctor " not in line]
        assert len("".join(prose)) < 8_000


@pytest.mark.parametrize("what", [b"[red]", b"[/]", b"[link=x]", b":smiley:"])
def test_markup_in_names_is_printed_literally(what: bytes) -> None:
    assert what.decode() in render(a_report(a_leak(b"/my-lock/" + what)))


def test_large_report_details_the_worst_locks_and_counts_the_rest() -> None:
    fine = [a_healthy_lock(b"/my-lock/%04d" % n, lease_id=n + 1) for n in range(200)]
    text = render(a_report(a_proven_leak(), *fine, an_undetermined_lock()), 80)

    assert "/my-lock/orders: leaked (verdict leaked-lock, confidence proven)" in text
    assert "… and 182 more locks; --all lists them" in text


def test_each_sample_is_listed_with_its_time() -> None:
    trace = a_trace((0.0, 41), (1.0, 40), (2.0, 59), (3.0, 58))

    assert "12:00:00 41s  12:00:01 40s  12:00:02 59s^ 12:00:03 58s" in render(
        a_report(a_lock_report(trace=trace))
    )


def test_single_sample_shows_no_age_or_history() -> None:
    lock = a_lock_report(age=HoldAge(at_least_s=0.0), trace=a_trace((0.0, 44)))
    heading, row, *_ = render(a_report(lock, window_s=0.0, watched_s=0.01), 80).splitlines()

    assert dict(zip(heading.split(), row.split(), strict=True))["HELD"] == "-"
    assert "HISTORY" not in heading


def test_verdict_on_a_waiter_names_the_waiter() -> None:
    lock = a_lock(waiters=1)
    verdict = a_verdict(VerdictKind.BLOCKED_QUEUE, lock=lock, key=lock.waiters[0].key)

    assert "Waiter: /my-lock/orders/a1" in render(a_report(a_lock_report(lock, verdict)))
    assert "Waiter:" not in render(a_report(a_lock_report(lock)))


def test_lock_with_expired_lease_shows_no_lease_or_ttl() -> None:
    lock = replace(a_freed_lock(), is_released=True)

    assert render(a_report(lock), 80).splitlines()[1].split()[1:4] == ["expiring", "-", "-"]
