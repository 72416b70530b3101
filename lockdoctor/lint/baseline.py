"""Compares findings with those of an earlier run, by stable identities."""

from __future__ import annotations

import hashlib
import os
from collections import Counter
from collections.abc import Iterator

from msgspec.structs import replace

from lockdoctor.lint.findings import Finding, LintReport


def fingerprints(report: LintReport) -> Iterator[tuple[Finding, str]]:
    """
    Yield each finding with its identity, the ignored ones last.

    It consists of the rule, the file, the function, the call, and a number among equals. The path
    is relative to the current folder, so that another checkout has the same ones.
    """
    seen: Counter[tuple[str, ...]] = Counter()
    for each in (*report.findings, *(ignored.finding for ignored in report.ignored)):
        path = os.path.relpath(each.place.file).replace(os.sep, "/")
        parts = (each.rule.value, path, each.function, each.call)
        text = "\0".join((*parts, str(seen[parts])))
        seen[parts] += 1
        yield each, hashlib.sha256(os.fsencode(text)).hexdigest()[:16]


def without_known(report: LintReport, known: frozenset[str]) -> LintReport:
    """Return a report without the findings that have known identities."""
    found = list(fingerprints(report))
    ended = known - {identity for _, identity in found}
    is_known = [identity in known for _, identity in found]
    new = tuple(f for f, old in zip(report.findings, is_known, strict=False) if not old)
    return replace(report, findings=new, known=len(report.findings) - len(new), ended=len(ended))
