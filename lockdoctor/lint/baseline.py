"""Compares findings with those of an earlier run, by fingerprint."""

import hashlib
import os
from collections import Counter
from collections.abc import Iterator

from msgspec.structs import replace

from lockdoctor.lint.findings import LintReport, Violation


def fingerprint_findings(report: LintReport) -> Iterator[tuple[Violation, str]]:
    """
    Yield each finding with a fingerprint that survives unrelated edits, ignored findings last.

    The fingerprint hashes the rule, file, function and call, and a counter for duplicates. The path
    is relative to the working directory, so that another checkout yields the same fingerprints.
    """
    seen: Counter[tuple[str, ...]] = Counter()
    for finding in (*report.findings, *(ignored.finding for ignored in report.ignored)):
        path = os.path.relpath(finding.place.file).replace(os.sep, "/")
        parts = (finding.rule.value, path, finding.function, finding.call)
        text = "\0".join((*parts, str(seen[parts])))
        seen[parts] += 1
        yield finding, hashlib.sha256(os.fsencode(text)).hexdigest()[:16]


def apply_baseline(report: LintReport, baseline: frozenset[str]) -> LintReport:
    """Remove the findings whose fingerprints are in the baseline, and count those now fixed."""
    current = list(fingerprint_findings(report))
    gone = baseline - {fingerprint for _, fingerprint in current}
    # A fingerprint does not name its file, and that may be the one that was skipped.
    fixed = () if report.is_incomplete else gone
    is_known = [fingerprint in baseline for _, fingerprint in current]
    # The zip stops before the ignored findings, which come last.
    pairs = zip(report.findings, is_known, strict=False)
    new = tuple(finding for finding, is_old in pairs if not is_old)
    return replace(
        report, findings=new, baseline_count=len(report.findings) - len(new), fixed_count=len(fixed)
    )
