"""Writes the locks of a report as comma-separated values."""

from __future__ import annotations

import csv
import enum
import io
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, TextIO

from lockdoctor.analysis.findings import LockReport
from lockdoctor.analysis.report import Report
from lockdoctor.formatting import printable
from lockdoctor.model.verdict import Verdict
from lockdoctor.output.json_values import lease, rounded

# Writes rows as RFC 4180 has them, with names that can be read back.
#
# A name is as `printable` writes it. Besides, a `=`, `+`, `-` or `@` at its beginning is `\x3d` and
# so on, because a spreadsheet would run the name as a formula. The same holds after a separator: a
# spreadsheet can split a line at another one than the comma.


_FORMULA = re.compile("(?:^|(?<=[;,|\"']))[=+@\\-\uff0b\uff0d\uff1d\uff20]")
"""
The wide forms are formulas, too.

Source: CSV Injection, OWASP.
"""

_BEYOND_ASCII = re.compile("[^\\x00-\\x7f]")


def write_rows(columns: Iterable[str], rows: Iterable[Mapping[str, Any]], out: TextIO) -> None:
    """Write a line of column names, and one line per row."""
    text = io.StringIO(newline="")
    writer = csv.writer(text)
    writer.writerow(names := tuple(columns))
    writer.writerows([_field(row[name]) for name in names] for row in rows)
    encoding = getattr(out, "encoding", None) or "utf-8"
    out.write(_BEYOND_ASCII.sub(lambda found: _encodable(found[0], encoding), text.getvalue()))


def _field(value: Any) -> Any:
    """Return a number unchanged, and everything else as text without a formula."""
    if isinstance(value, tuple | list):  # names with a space between them
        return " ".join(str(_field(each)).replace(" ", r"\x20") for each in value)
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, str | bytes):
        text = printable(value if isinstance(value, bytes) else value.encode("utf-8", "replace"))
        return _FORMULA.sub(lambda found: _bytes(found[0]), text)
    return value


def _encodable(char: str, encoding: str) -> str:
    """Return a character, or its UTF-8 bytes where the stream cannot encode it."""
    return char if char.encode(encoding, "ignore") else _bytes(char)


def _bytes(text: str) -> str:
    return "".join(rf"\x{byte:02x}" for byte in text.encode())


# Writes the locks of a report as comma-separated values.


COLUMNS = (
    *("lock", "verdict", "severity", "confidence", "accepted", "other_findings"),
    *("recipe", "kind", "key", "lease", "granted_ttl_s", "renewals"),
    *("held_at_least_s", "held_at_most_s", "waiters", "gave_up"),
)


def write_report(report: Report, out: TextIO) -> None:
    """Write one row per lock, the worst first, then those of findings without one."""
    write_rows(COLUMNS, _rows(report), out)


def _rows(report: Report) -> Iterator[dict[str, Any]]:
    nothing = dict.fromkeys(COLUMNS)
    for lock in report.all_locks:
        yield nothing | _verdict(lock.verdict) | _lock(lock)
    for finding in report.located_findings:
        if finding.lock is None:
            yield nothing | _verdict(finding.verdict)


def _verdict(verdict: Verdict) -> dict[str, Any]:
    return {
        "verdict": verdict.kind,
        "severity": verdict.severity.name.lower(),
        "confidence": verdict.confidence,
        "accepted": verdict.accepted is not None,
        "lease": [lease(each) for each in verdict.leases],
    }


def _lock(report: LockReport) -> dict[str, Any]:
    lock, age, activity = report.lock, report.age, report.activity
    holder, trace = lock.holder, report.holder_trace
    return {
        "lock": lock.name,
        "other_findings": [each.kind for each in report.verdicts[1:] if each.is_finding],
        "recipe": lock.recipe.value,
        "kind": lock.kind,
        "key": holder.key if holder else None,
        "lease": lease(holder.lease_id) if holder else None,
        "granted_ttl_s": trace.granted_ttl_s if trace else None,
        "renewals": trace.renewals if trace else None,
        "held_at_least_s": rounded(age.at_least_s if age else None),
        "held_at_most_s": rounded(age.at_most_s if age else None),
        "waiters": len(lock.waiters),
        "gave_up": activity.gave_up if activity.watched_s else None,
    }
