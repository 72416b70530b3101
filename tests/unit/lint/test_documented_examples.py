"""The examples in docs/reference/lint-rules.md: each bad one leaks, and each good one does not."""

import json
import os
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.findings import OPTIONAL_RULES, LintRule
from lockdoctor.lint.source_files import Source
from lockdoctor.output.verdict_docs import LINT_DOC_PATHS, load_explanations
from tests.project.docs.pages import FENCED
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import NoGoError
from tests.support.lint.examples import Example, build_examples, examples
from tests.support.paths import ROOT

EXAMPLES = examples()
FUNCTIONS = [example for example in EXAMPLES if example.code.startswith("func ")]
FIXES = [example for example in FUNCTIONS if not example.is_bad]


def test_docs_have_a_section_per_rule_in_order() -> None:
    assert [section.heading for section in load_explanations(LINT_DOC_PATHS)] == [
        rule.value for rule in LintRule
    ]


@pytest.mark.parametrize("example", FUNCTIONS, ids=lambda example: str(example.name))
def test_only_bad_example_triggers_its_rule(example: Example) -> None:
    is_optional = example.rule in set(OPTIONAL_RULES)
    report = lint_sources([Source("a.go", example.source.encode())], notes=is_optional)

    expected = {example.rule} if example.is_bad else set()
    rules = {finding.rule.value for finding in report.findings}
    assert (rules & {example.rule} if is_optional else rules) == expected


@pytest.mark.parametrize("example", FIXES, ids=lambda example: str(example.name))
def test_fix_of_a_rule_leaves_only_the_note_that_the_docs_mention(example: Example) -> None:
    """Watching the session takes more lines than most fixes, so only its own rule shows it."""
    report = lint_sources([Source("a.go", example.source.encode())], notes=True)

    assert {finding.rule for finding in report.findings} <= {LintRule.LOST_LOCK_NOT_WATCHED}
    assert not report.syntax_errors


def list_fixed_examples() -> Iterator[Any]:
    """Yield the docs' code as source files: every Python snippet, and Go outside the rules."""
    for page in sorted((ROOT / "docs").rglob("*.md")):
        for number, (language, code) in enumerate(FENCED.findall(page.read_text())):
            name = f"{page.stem}/{number}"
            if language == "python":
                yield pytest.param(Source("a.py", f"import etcd3\n{code}".encode()), id=name)
            elif page.stem != "lint-rules" and code.startswith("func ") and "// never" not in code:
                yield pytest.param(
                    Source("a.go", Example("", False, code).source.encode()), id=name
                )


@pytest.mark.parametrize("source", list(list_fixed_examples()))
def test_fixed_example_has_no_findings_even_with_notes(source: Source) -> None:
    report = lint_sources([source], notes=True)

    assert [(finding.rule.value, finding.source) for finding in report.findings] == []
    assert not report.syntax_errors


@pytest.mark.etcd
@pytest.mark.go
def test_only_bad_examples_leak_on_real_etcd(etcd: EtcdServer) -> None:
    """A bad example leaves a lease or a key behind, or keeps working without the lock."""
    try:
        program = build_examples(FUNCTIONS)
    except NoGoError as error:
        if os.environ.get("CI"):
            raise
        pytest.skip(str(error))
    # Good examples that leaked in every run, and bad ones that leaked in none.
    leaking = {example.name for example in FIXES}
    clean = {example.name for example in FUNCTIONS if example.is_bad}
    for patience in (1, 2, 4):  # a busy machine can stop an example for seconds
        done = subprocess.run(
            [program, etcd.endpoint, str(patience)],
            capture_output=True,
            text=True,
            timeout=60 * patience,
            check=True,
        )
        left = json.loads(done.stdout)
        leaking &= left.keys()
        clean -= left.keys()
        if not leaking and not clean:
            break

    assert not {name: left[name] for name in leaking}
    assert not clean
