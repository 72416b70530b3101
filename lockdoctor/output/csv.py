"""
Write reports and other rows as CSV (RFC 4180) that is safe to open in a spreadsheet.

Text is escaped reversibly by `printable`. A leading `=`, `+`, `-` or `@` is hex-escaped as well,
because a spreadsheet would run the cell as a formula. These characters are also escaped after a
separator such as `;`, because a spreadsheet may split lines on something other than the comma.
"""

import csv
import enum
import io
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, TextIO

from msgspec.structs import asdict

from lockdoctor.core.formatting import printable
from lockdoctor.core.model.verdict import Verdict
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.json.values import lease_id_json, round_to_ms
from lockdoctor.output.lock_facts import LockFacts
from lockdoctor.output.status import verdict_status

_FORMULA_START = re.compile("(?:^|(?<=[;,|\"']))[=+@\\-\uff0b\uff0d\uff1d\uff20]")
"""
Matches a character that could start a spreadsheet formula, including the full-width forms.

Source: OWASP, "CSV Injection".
"""

_NON_ASCII = re.compile("[^\\x00-\\x7f]")


def write_rows(columns: Iterable[str], rows: Iterable[Mapping[str, Any]], out: TextIO) -> None:
    """Write a CSV header and one line per row, hex-escaping what the stream cannot encode."""
    text = io.StringIO(newline="")
    writer = csv.writer(text)
    writer.writerow(names := tuple(columns))
    writer.writerows([_format_cell(row[name]) for name in names] for row in rows)
    encoding = getattr(out, "encoding", None) or "utf-8"
    out.write(
        _NON_ASCII.sub(lambda match: _escape_if_unencodable(match[0], encoding), text.getvalue())
    )


def _format_cell(value: Any) -> Any:
    """Convert a value to a CSV cell. Numbers are unchanged, and text cannot become a formula."""
    if isinstance(value, tuple | list):  # a space-separated list
        return " ".join(str(_format_cell(item)).replace(" ", r"\x20") for item in value)
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, str | bytes):
        text = printable(value if isinstance(value, bytes) else value.encode("utf-8", "replace"))
        return _FORMULA_START.sub(lambda match: _hex_escape(match[0]), text)
    return value


def _escape_if_unencodable(char: str, encoding: str) -> str:
    """Return a character unchanged, or hex-escaped if the encoding cannot represent it."""
    return char if char.encode(encoding, "ignore") else _hex_escape(char)


def _hex_escape(text: str) -> str:
    return "".join(rf"\x{byte:02x}" for byte in text.encode())


COLUMNS = (
    *("lock", "verdict", "severity", "confidence", "accepted", "other_findings"),
    *("recipe", "kind", "key", "lease", "granted_ttl_s", "renewals"),
    *("held_at_least_s", "held_at_most_s", "waiters", "gave_up"),
    *LockFacts.__struct_fields__,
)


def write_report(report: Report, out: TextIO) -> None:
    """Write a report as CSV: a row per lock, worst first, then a row per finding without a lock."""
    write_rows(COLUMNS, _report_rows(report), out)


def _report_rows(report: Report) -> Iterator[dict[str, Any]]:
    empty_row = dict.fromkeys(COLUMNS)
    for lock in report.all_locks:
        yield empty_row | _verdict_cells(lock.verdict) | _lock_cells(lock)
    for finding in report.located_findings:
        if finding.lock is None:
            leases = list(map(lease_id_json, finding.verdict.leases))
            yield empty_row | _verdict_cells(finding.verdict) | {"lease": leases}


def _verdict_cells(verdict: Verdict) -> dict[str, Any]:
    return {
        "verdict": verdict.kind,
        "status": verdict_status(verdict),
        "severity": verdict.severity.name.lower(),
        "confidence": verdict.confidence,
        "accepted": verdict.accepted is not None,
    }


def _lock_cells(report: LockReport) -> dict[str, Any]:
    lock, age, activity = report.lock, report.age, report.activity
    holder, trace = lock.holder, report.holder_trace
    return {
        "lock": lock.name,
        "other_findings": [verdict.kind for verdict in report.verdicts[1:] if verdict.is_finding],
        "recipe": lock.recipe.value,
        "kind": lock.kind,
        "key": holder.key if holder else None,
        "lease": lease_id_json(holder.lease_id) if holder else None,
        "granted_ttl_s": trace.granted_ttl_s if trace else None,
        "renewals": trace.renewals if trace else None,
        "held_at_least_s": round_to_ms(age.at_least_s if age else None),
        "held_at_most_s": round_to_ms(age.at_most_s if age else None),
        "waiters": len(lock.waiters),
        "gave_up": activity.gave_up if activity.watched_s else None,
        **asdict(LockFacts.of(report)),
    }
