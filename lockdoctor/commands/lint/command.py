"""The `lint` command."""

import enum
import sys
from pathlib import Path

from lockdoctor.lint.baseline import apply_baseline
from lockdoctor.lint.findings import Severity
from lockdoctor.options.parsers import argument, choices, option, option_group
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.terminal import write_output, write_rendered
lazy from lockdoctor.commands.lint import render  # slow to import
lazy from lockdoctor.lint.linter import lint_paths  # slow to import

EXAMPLES = """\b
Examples:
  lockdoctor lint .
  lockdoctor lint -o sarif > lint.sarif
  lockdoctor lint --baseline lint.sarif
  lockdoctor lint --fail-on warning

\b
Exit status: 0 no findings, 1 findings, 2 bad usage,
3 code that could not be analyzed.
"""


class LintFormat(enum.StrEnum):
    """The formats of `lint`."""

    TEXT = "text"
    JSON = "json"
    SARIF = "sarif"
    GITHUB = "github"


@option_group
class LintFlags:
    """The options of `lint`."""

    paths: list[Path] = argument(
        "PATH",
        "Source files, or directories to search (default: the current directory).",
        [Path()],
    )
    format: str = option(
        "-o --format FORMAT",
        "Output format: text, json, sarif or github (default text).",
        LintFormat.TEXT,
        **choices(*LintFormat),
    )
    notes: bool = option(
        "--notes", "Also report often harmless patterns, such as Lock without a deadline."
    )
    baseline: Path | None = option(
        "--baseline FILE", "Report only findings that are not in this earlier SARIF output.", None
    )
    fail_on: str = option(
        "--fail-on SEVERITY",
        "Lowest severity that exits with 1: error, warning or note (default note).",
        Severity.NOTE,
        **choices(*Severity),
    )
    exit_zero: bool = option(
        "--exit-zero", "Exit with 0 even with findings or skipped code.", False
    )


def lint(flags: LintFlags) -> int:
    """
    Find leaked sessions and locks in source code.

    Analyzes Go code that uses etcd's client, and Python code that uses etcd3 or etcd3gw. It needs
    neither Go nor etcd, only the `lint` extra (in a checkout: pipx install --force --python
    python3.15 '.[lint]'). `lockdoctor explain RULE` shows an example and its fix. To suppress a
    finding, put `// lockdoctor: ignore[RULE] REASON` on or above its line.
    """
    baseline = None if flags.baseline is None else render.read_baseline(flags.baseline)
    report = lint_paths(flags.paths, notes=flags.notes)
    if baseline is not None:
        report = apply_baseline(report, baseline)
    if flags.format == LintFormat.TEXT:
        parts = render.render_lint_report(report, wraps=sys.stdout.isatty())
        write_rendered(parts, "the findings")
    else:
        writers = {"json": render.write_lint_json, "sarif": render.write_sarif}
        write = writers.get(flags.format, render.write_annotations)
        write_output("the findings", lambda out: write(report, out))
    if flags.exit_zero:
        return ExitStatus.NOTHING_FOUND
    if report.has_severity(Severity(flags.fail_on)):
        return ExitStatus.FINDINGS
    return ExitStatus.NOT_EXAMINED if report.is_incomplete else ExitStatus.NOTHING_FOUND
