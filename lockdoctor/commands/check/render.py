"""Render `check -o table`: the status line, followed by the output of `scan`."""

from collections.abc import Iterator
from typing import TextIO

from msgspec.structs import replace
from rich.console import RenderableType
from rich.text import Text

from lockdoctor.commands.check.health import (
    AnyCheckResult,
    CheckOutcome,
    CheckResult,
    ClusterChecks,
    Health,
)
from lockdoctor.commands.check.summary import build_shown_report, cluster_line, status_line
from lockdoctor.output.terminal.layout import write_renderables
from lockdoctor.output.terminal.summary import scan_parts
from lockdoctor.remediation.messages import describe_unattended


def write_check(check: CheckOutcome, out: TextIO, *, width: int, color: bool) -> None:
    """Write the status line and the report. With several clusters, OK ones get no report."""
    write_renderables(_check_parts(check), out, width=width, color=color)


def _check_parts(check: CheckOutcome) -> Iterator[RenderableType]:
    yield Text(status_line(check), style="bold")
    if not isinstance(check, ClusterChecks):
        yield from _report_parts(check)
        return
    for name, result in check.worst_first:
        yield Text(f"\n{cluster_line(name, result)}", style="bold")
        if result.health is not Health.OK:
            yield from _report_parts(result)


def _report_parts(result: AnyCheckResult) -> Iterator[RenderableType]:
    """Yield the output of `scan` for one cluster, with the actions of --treat as notes."""
    if isinstance(result, CheckResult):
        treated = tuple(describe_unattended(result.remediation)) if result.remediation else ()
        yield Text("")
        report = build_shown_report(result)
        yield from scan_parts(replace(report, notes=(*treated, *report.notes)))
