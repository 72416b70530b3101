"""Render the result of `selfcheck` as a table and as JSON."""

from collections.abc import Iterator, Sequence
from typing import TextIO

from rich.console import RenderableType
from rich.table import Table
from rich.text import Text

from lockdoctor.commands.selfcheck.rules import (
    CheckItem,
    CheckLevel,
    LocalFile,
    ScanStep,
    SelfCheck,
    Subject,
)
from lockdoctor.core.formatting import brief_name, count, printable, safe
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.output.json.values import Json, write_versioned
from lockdoctor.output.messages.remedies import alarm_text
from lockdoctor.output.messages.suggested_commands import role_commands
from lockdoctor.output.terminal.layout import NoWrapText, indented

_STEP_LABELS = {
    ScanStep.READ_KEYS: "read keys",
    ScanStep.READ_KEYS_OF_LEASES: "lease keys",
    ScanStep.LIST_LEASES: "list leases",
    ScanStep.READ_CLUSTER: "cluster info",
    ScanStep.READ_METRICS: "metrics",
}

LEVEL_STYLES = {CheckLevel.OK: "green", CheckLevel.NOTE: "yellow", CheckLevel.PROBLEM: "bold red"}

MAX_LABEL_WIDTH = 30


def subject_text(about: Subject) -> str:
    """Return the full name of what a check is about, as used in JSON."""
    match about:
        case ScanStep():
            return about.value
        case LocalFile(kind, location):
            return safe(f"{kind} {location}")
        case str():
            return safe(about)


def detail_text(item: CheckItem) -> str:
    """Describe the result of one check."""
    return alarm_text(item.detail) if isinstance(item.detail, ClusterAlarm) else safe(item.detail)


def selfcheck_parts(result: SelfCheck, prefixes: Sequence[bytes]) -> Iterator[RenderableType]:
    """Yield the table of checks, the outcome, and a least-privilege role for the prefixes."""
    yield _build_table(result.items)
    if problems := sum(check.level is CheckLevel.PROBLEM for check in result.items):
        label, text = ("FAILED", LEVEL_STYLES[CheckLevel.PROBLEM]), f"{count(problems, 'problem')}."
    elif any(step.stopped_by for step in result.data.steps):
        label, text = ("INCOMPLETE", LEVEL_STYLES[CheckLevel.NOTE]), "Some checks did not run."
    else:
        label, text = ("OK", LEVEL_STYLES[CheckLevel.OK]), "Everything that a scan needs works."
    yield Text.assemble("\n", label, f"  {text}")
    if prefixes:
        yield from _role_parts(result, prefixes)


def _build_table(checks: Sequence[CheckItem]) -> Table:
    table = Table(box=None, padding=(0, 2, 0, 0), pad_edge=False, header_style="bold")
    table.add_column("CHECK", max_width=MAX_LABEL_WIDTH, overflow="fold")
    table.add_column("STATUS", no_wrap=True)
    table.add_column("DETAIL", overflow="fold")
    previous = None
    for check in checks:
        label, detail = _table_label(check.subject), detail_text(check)
        if check.prefix is not None:
            detail = f"{brief_name(check.prefix) or 'all keys'}: {detail}"
        elif isinstance(check.subject, LocalFile):
            detail = f"{safe(check.subject.location)}: {detail}"
        status = Text(check.level.value, style=LEVEL_STYLES[check.level])
        # Consecutive rows about the same subject show its label only once.
        table.add_row(Text("" if label == previous else label), status, Text(detail))
        previous = label
    return table


def _table_label(about: Subject) -> str:
    """Return the short name of what a check is about, for the table's first column."""
    if isinstance(about, ScanStep):
        return _STEP_LABELS[about]
    return about.kind if isinstance(about, LocalFile) else subject_text(about)


def _role_parts(result: SelfCheck, prefixes: Sequence[bytes]) -> Iterator[RenderableType]:
    """Yield the etcdctl commands that create a least-privilege user for scanning the prefixes."""
    yield Text("\n  If auth is enabled, create a least-privilege user for scans:")
    yield from (NoWrapText(f"    {line}") for line in role_commands(prefixes))
    if result.restricts_lease_list:
        yield indented(
            "This etcd version lists leases only for users who can read every leased key, so that"
            " role cannot find session leaks."
        )


def write_json(result: SelfCheck, prefixes: Sequence[bytes], out: TextIO) -> None:
    """Write the result of `selfcheck` as one JSON document."""
    document = {
        "has_problem": result.has_problem,
        "remarks": [_item_json(item) for item in result.items],
        "smallest_role": role_commands(prefixes),
    }
    write_versioned(document, out)


def _item_json(item: CheckItem) -> Json:
    return {
        "about": subject_text(item.subject),
        "prefix": None if item.prefix is None else printable(item.prefix),
        "state": item.level.value,
        "text": detail_text(item),
    }
