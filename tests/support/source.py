"""Adds what --source shows to a report, as a scan does."""

from unittest import mock

from lockdoctor.source.by_identifier.isolation import ChildOutput
from lockdoctor.source.by_lint.evidence import add_lint_evidence
from lockdoctor.source.by_lint.owners import Owners
from lockdoctor.source.source_evidence import Source


def add_evidence(report, sessions):
    return add_lint_evidence(report, Owners(report, sessions))


def add_source(path, report, warn=print, **options):
    """Run the identifier search in this process, which is faster, and raises its errors."""
    source = Source(path, warn)
    with mock.patch(
        "lockdoctor.source.by_identifier.parsing.run_isolated",
        lambda work, _: ChildOutput([*work()]),
    ):
        return source.add_lists(source.add_evidence(report), **options)
