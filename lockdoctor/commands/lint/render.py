"""Renders a lint report as text, CI annotations, JSON or SARIF, and reads SARIF baselines."""

import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any, TextIO
from urllib.parse import quote

from rich.console import RenderableType
from rich.text import Text

from lockdoctor import __version__
from lockdoctor.core.formatting import safe
from lockdoctor.errors import ConfigError
from lockdoctor.files.inputs import LINT_BASELINE, read_text
from lockdoctor.lint.baseline import fingerprint_findings
from lockdoctor.lint.findings import (
    SESSION_LEAK_RULES,
    LintReport,
    LintRule,
    Place,
    Severity,
    Violation,
)
from lockdoctor.lint.messages import (
    ROLE_LABELS,
    describe_gaps,
    format_fix,
    format_message,
    format_summary,
)
from lockdoctor.output.json.values import Json, Streamed, write_list, write_streamed
from lockdoctor.output.terminal.layout import LabeledText, NoWrapText
from lockdoctor.output.verdict_docs import LINT_DOC_PATHS, load_explanations

_LEAK_RULES = SESSION_LEAK_RULES | {LintRule.LEASE_NOT_REVOKED, LintRule.KEEP_ALIVE_NOT_STOPPED}
_STYLES = {Severity.ERROR: "bold red", Severity.WARNING: "bold yellow", Severity.NOTE: "bold cyan"}


def render_lint_report(report: LintReport, *, wraps: bool = False) -> Iterator[RenderableType]:
    """
    Yield the text report: findings in the file:line:column form, leaks first, then the summary.

    Args:
        wraps: Whether to wrap messages at words. In a pipe, editors expect one line for each.
    """
    findings = sorted(report.findings, key=lambda finding: finding.rule not in _LEAK_RULES)
    for finding in findings:
        yield from _render_finding(finding, wraps=wraps)
        yield Text()
    for place, text in describe_gaps(report):
        yield (Text if wraps else NoWrapText)(f"{safe(place.file)}:{place.line}: {text}")
    yield Text(format_summary(report))
    if report.not_followed and not report.has_notes:
        yield Text("To list what is not followed, add --notes.", "dim")
    if findings:
        errors = (finding for finding in findings if finding.severity is Severity.ERROR)
        rule = next(errors, findings[0]).rule.value
        yield Text(f"For an explanation and an example fix: lockdoctor explain {rule}", "dim")


def _render_finding(finding: Violation, *, wraps: bool) -> Iterator[RenderableType]:
    """Yield a finding's message, its underlined source line, the fix and related locations."""
    place = finding.place
    severity = (f"{finding.severity.value}: ", _STYLES[finding.severity])
    where = f"{safe(place.file)}:{place.line}:{place.column}: "
    message, rule = format_message(finding), f"[{finding.rule.value}]"
    if wraps:  # the path gets a line of its own, so that it stays in one piece to click on
        yield NoWrapText.assemble(where, severity, (rule, "dim"))
        yield LabeledText(" ", message)
    else:
        yield NoWrapText.assemble(where, severity, f"{message} ", (rule, "dim"))
    before, after = finding.source[: place.column - 1], finding.source[place.column - 1 :]
    margin = " " * len(str(place.line))
    lead = safe(before.expandtabs(4))
    yield NoWrapText(f" {place.line} | {lead}{safe(after.expandtabs(4))}")
    yield NoWrapText.assemble(f" {margin} | {' ' * len(lead)}", ("^" * finding.width, "bold red"))
    label = f" {margin} = fix: "
    # Wrapped Go would not compile, so code gets lines of its own.
    fix = safe(finding.fix.text) if finding.fix.code else format_fix(finding)
    yield LabeledText(label, fix) if wraps else NoWrapText(label + fix)
    yield from (NoWrapText(f" {margin}   {safe(line)}") for line in finding.fix.code)
    for related in finding.related:
        file = "line " if related.place.file == place.file else f"{safe(related.place.file)}:"
        yield NoWrapText(
            f" {margin} = {file}{related.place.line}: {ROLE_LABELS[related.role]}", "dim"
        )


_LEVELS = {Severity.ERROR: "error", Severity.WARNING: "warning", Severity.NOTE: "notice"}


def write_annotations(report: LintReport, out: TextIO) -> None:
    """Write a workflow command per finding, which GitHub, Gitea and Forgejo show inline."""
    for finding in report.findings:
        place = finding.place
        path = _escape(safe(os.path.relpath(place.file)), "%:,")
        properties = f"file={path},line={place.line},col={place.column},title={finding.rule.value}"
        text = _escape(f"{format_message(finding)} {format_fix(finding)}")
        out.write(f"::{_LEVELS[finding.severity]} {properties}::{text}\n")
    not_followed = {gap.place for gap in report.not_followed}
    for place, text in describe_gaps(report):
        path = _escape(safe(os.path.relpath(place.file)), "%:,")
        level = "notice" if place in not_followed else "error"
        out.write(f"::{level} file={path},line={place.line}::{_escape(text)}\n")
    out.write(f"{format_summary(report)}\n")


def _escape(text: str, special: str = "%") -> str:
    """
    Percent-encode the characters that would end a workflow command's property or message.

    Source: packages/core/src/command.ts in GitHub's actions/toolkit.
    """
    for char in special:
        text = text.replace(char, f"%{ord(char):02X}")
    return text


def write_lint_json(report: LintReport, out: TextIO) -> None:
    """Write the report as one JSON document, with one line per finding."""
    unread = [safe(f"{place.file}:{place.line}") for place in report.syntax_errors]
    counts = {
        "lock_calls": report.lock_calls,
        "checked_calls": report.checked_calls,
        "not_judged": len(report.not_followed),
        "not_read": len(report.syntax_errors),
    }
    gaps = {
        name: [
            {"at": safe(f"{gap.place.file}:{gap.place.line}"), "reason": safe(gap.reason)}
            for gap in listed
        ]
        for name, listed in (
            ("not_analyzed", report.not_analyzed),
            ("not_followed", report.not_followed),
        )
    }
    findings = map(_finding_json, report.findings)
    write_list("findings", findings, out, **counts, unread=unread, **gaps)


def _finding_json(finding: Violation) -> Json:
    return {
        "rule": finding.rule.value,
        "severity": finding.severity.value,
        "file": safe(finding.place.file),
        "line": finding.place.line,
        "column": finding.place.column,
        "message": format_message(finding),
        "fix": format_fix(finding),
        "related": [
            {
                "at": safe(f"{related.place.file}:{related.place.line}"),
                "message": ROLE_LABELS[related.role],
            }
            for related in finding.related
        ],
    }


SARIF_SCHEMA = "https://json.schemastore.org/sarif-2.1.0.json"
_FINGERPRINT_KEY = "lockdoctor/v1"


def write_sarif(report: LintReport, out: TextIO) -> None:
    """Write a SARIF 2.1.0 log with one line per finding. Ignored ones are marked as suppressed."""
    reasons = {id(ignored.finding): ignored.reason for ignored in report.ignored}
    results = (
        _sarif_result(finding, fingerprint, reasons.get(id(finding)))
        for finding, fingerprint in fingerprint_findings(report)
    )
    rules = [
        {
            "id": explanation.heading,
            "shortDescription": {"text": explanation.summary},
            "help": {"text": explanation.text, "markdown": explanation.text},
        }
        for explanation in load_explanations(LINT_DOC_PATHS)
    ]
    driver = {"name": "lockdoctor", "version": __version__, "rules": rules}
    notifications = [
        {"level": "warning", "message": {"text": text}, "locations": [_sarif_location(place)]}
        for place, text in describe_gaps(report)
    ]
    # Code scanning may discard the results of a failed run, so one with findings never fails.
    has_succeeded = bool(report.findings) or not report.is_incomplete
    invocation = {"executionSuccessful": has_succeeded, "toolExecutionNotifications": notifications}
    run = Streamed(
        tool={"driver": driver},
        invocations=[invocation],
        columnKind="unicodeCodePoints",
        results=results,
    )
    write_streamed(Streamed({"$schema": SARIF_SCHEMA}, version="2.1.0", runs=iter([run])), out)


def _sarif_result(finding: Violation, fingerprint: str, ignore_reason: str | None) -> Json:
    location = _sarif_location(finding.place)
    location["physicalLocation"]["region"]["endColumn"] = finding.place.column + finding.width
    result: Json = {
        "ruleId": finding.rule.value,
        "ruleIndex": list(LintRule).index(finding.rule),
        "level": finding.severity.value,
        "message": {"text": f"{format_message(finding)} {format_fix(finding)}"},
        "locations": [location],
        "relatedLocations": [
            {**_sarif_location(related.place), "message": {"text": ROLE_LABELS[related.role]}}
            for related in finding.related
        ],
        "partialFingerprints": {_FINGERPRINT_KEY: fingerprint},
    }
    if ignore_reason is not None:
        result["suppressions"] = [{"kind": "inSource", "justification": safe(ignore_reason)}]
    return result


def _sarif_location(place: Place) -> Json:
    path = os.path.relpath(place.file).replace(os.sep, "/")
    region = {"startLine": place.line, "startColumn": place.column}
    return {
        "physicalLocation": {
            "artifactLocation": {"uri": quote(os.fsencode(path))},
            "region": region,
        }
    }


def read_baseline(path: Path) -> frozenset[str]:
    """
    Return the fingerprints of the findings in an earlier run's SARIF file.

    Raises:
        ConfigError: The file cannot be read, or lockdoctor did not write it.
    """
    text = read_text(path, LINT_BASELINE)
    try:
        runs: Any = json.loads(text)["runs"]
        results = (result for run in runs for result in run["results"])
        return frozenset(str(result["partialFingerprints"][_FINGERPRINT_KEY]) for result in results)
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise ConfigError(
            f"Cannot read the lint baseline {path}: lockdoctor did not write it. Create one with"
            " `lockdoctor lint -o sarif > FILE`."
        ) from error
