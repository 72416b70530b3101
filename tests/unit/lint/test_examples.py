"""The page on the rules against reality: the bad example leaks, the good one does not."""

from __future__ import annotations

import json
import os
import subprocess

import pytest

from lockdoctor.lint.engine import Source, lint_sources
from lockdoctor.lint.findings import OPTIONAL, Rule
from lockdoctor.verdict_docs import RULES, explanations
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import NoGoError
from tests.support.lint.examples import Example, build_examples, examples

EXAMPLES = examples()
FUNCTIONS = [each for each in EXAMPLES if each.code.startswith("func ")]


def test_every_rule_has_its_section() -> None:
    """In the order of the rules, which is that of `lockdoctor explain`."""
    assert [each.verdict for each in explanations(RULES)] == [rule.value for rule in Rule]


@pytest.mark.parametrize("example", FUNCTIONS, ids=lambda each: str(each.name))
def test_the_linter_finds_the_bad_example_alone(example: Example) -> None:
    """With its own rule; the good example has no finding, but maybe a note of another rule."""
    is_optional = example.rule in set(OPTIONAL)
    report = lint_sources([Source("a.go", example.source.encode())], notes=is_optional)

    expected = {example.rule} if example.is_bad else set()
    found = {found.rule.value for found in report.findings}
    assert (found & {example.rule} if is_optional else found) == expected


@pytest.mark.etcd
@pytest.mark.go
def test_the_bad_examples_leak(etcd: EtcdServer) -> None:
    """Run against a real etcd: a lease, a key or work without the lock is left of the bad ones."""
    try:
        program = build_examples(FUNCTIONS)
    except NoGoError as error:
        if os.environ.get("CI"):
            raise
        pytest.skip(str(error))
    # Good examples that leaked in every run, and bad ones that leaked in none.
    leaking = {each.name for each in FUNCTIONS if not each.is_bad}
    clean = {each.name for each in FUNCTIONS if each.is_bad}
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
