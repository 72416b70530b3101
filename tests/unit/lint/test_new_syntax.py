"""lint finds a leak beside each piece of recent syntax, and nothing once the leak is fixed."""

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.findings import LintRule
from lockdoctor.lint.source_files import Source
from tests.support.lint.new_syntax import GO, PYTHON, fix

PROGRAMS = pytest.mark.parametrize(
    ("path", "program"),
    [
        pytest.param(path, program, id=f"{path} {name}")
        for path, programs in {"a.go": GO, "a.py": PYTHON}.items()
        for name, program in programs.items()
    ],
)


@PROGRAMS
def test_leak_is_found(path, program):
    report = lint_sources([Source(path, program.encode())])

    found = [(finding.function, finding.rule) for finding in report.findings]
    assert found == [("count", LintRule.LOCK_NOT_RELEASED)]
    assert report.syntax_errors == ()


@PROGRAMS
def test_fixed_program_is_checked_and_has_no_finding(path, program):
    report = lint_sources([Source(path, fix(program).encode())])

    assert (report.findings, report.syntax_errors, report.not_followed) == ((), (), ())
    assert report.checked_calls == report.lock_calls > 0
