"""Writes a report as an HTML file."""

from pathlib import Path

from lockdoctor.core.report.report import Report
from lockdoctor.output.html.page import PageOrigin, write_html_report

COMMAND = "lockdoctor scan /my-lock/ --html orders.html"


def write_page(directory: Path, report: Report, subject: bytes | None = None) -> Path:
    path = directory / "page.html"
    with path.open("w", encoding="utf-8") as out:
        write_html_report(report, PageOrigin(command=COMMAND, subject=subject), out)
    return path
