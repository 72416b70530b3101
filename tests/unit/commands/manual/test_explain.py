"""`lockdoctor explain`, which reads its text from docs/verdicts.md."""

import ast
import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.commands.manual.explain import SYNONYMS
from lockdoctor.core.model.verdict import Confidence, Severity, VerdictKind
from lockdoctor.output.lock_facts import FACT_COLUMNS
from lockdoctor.output.status import STATUS_KINDS
from lockdoctor.output.verdict_docs import VERDICT_DOC_PATHS, load_explanations
from tests.project.docs.pages import Page
from tests.support.paths import ROOT

PAGE = Page(ROOT / "docs" / "verdicts.md")


def test_every_verdict_is_explained_within_80_columns(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    for kind in VerdictKind:
        assert main(["explain", kind.value]) == 0
        out = capsys.readouterr().out

        assert out.startswith(f"{kind.value}\n\nMeaning.")
        assert max(map(len, out.splitlines())) <= 80
    assert {explanation.heading for explanation in load_explanations()} == {
        kind.value for kind in VerdictKind
    }


def test_fix_includes_unwrapped_code_example(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    main(["explain", "leaked-lock"])
    out = capsys.readouterr().out

    assert "    defer session.Close() // revokes the lease and releases the lock" in out
    assert "lock.refresh()" in out


def test_no_argument_lists_all_verdicts_without_markdown(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["explain"]) == 0
    out = capsys.readouterr().out

    assert all(kind.value in out for kind in VerdictKind)
    assert all(explanation.summary.endswith(".") for explanation in load_explanations())
    assert "**" not in out
    assert "](" not in out


def test_unknown_term_is_usage_error_with_suggestion(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explain", "leeked-lock"]) == 2
    assert capsys.readouterr().err == (
        "lockdoctor: 'leeked-lock' is not a status, verdict, column or lint rule."
        " Did you mean leaked-lock?\n"
    )


def explained(capsys, *words):
    assert main(["explain", *words, "-o", "json"]) == 0, words
    document = json.loads(capsys.readouterr().out)
    return [item["term"] for item in document["terms"]], {
        item["verdict"] for item in document["verdicts"]
    }


def test_status_is_explained_with_its_verdicts(capsys):
    for status, kinds in STATUS_KINDS.items():
        terms, verdicts = explained(capsys, status)
        assert verdicts == {kind.value for kind in kinds}
        assert terms == ([] if status in verdicts else [status])


def test_every_column_of_the_lock_table_is_explained(capsys):
    source = (ROOT / "lockdoctor/output/terminal/table.py").read_text()
    titles = set(re.findall(r'[cC]olumn\("([A-Z ]+)"', source))
    titles |= {column.heading.upper() for column in FACT_COLUMNS}
    assert {"TTL HISTORY", "WAITERS"} <= titles
    for title in titles | {"DELETES", "ROLE", "WAITER", "WAITING"}:
        terms, _ = explained(capsys, *title.split())
        assert len(terms) == 1


def test_severities_confidences_and_synonyms_are_explained(capsys):
    words = [level.name for level in Severity] + [level.value for level in Confidence]
    for word in (
        *words,
        *SYNONYMS,
        "NOTE",
        "RESOLVED",
        "ENDED",
        "FIXED",
        "PARTIAL",
        "Held:",
        "(accepted)",
        "leaked_lock",
    ):
        assert any(explained(capsys, word)), word


@pytest.mark.parametrize("word", ["hold", "family", "quarantine"])
def test_word_that_reports_and_plans_use_has_its_own_entry(word, capsys):
    assert explained(capsys, word) == ([word], set())


def test_packaged_doc_is_searched_before_checkout() -> None:
    packaged, in_checkout = VERDICT_DOC_PATHS

    assert packaged.parent.name == "lockdoctor"
    assert in_checkout == ROOT / "docs" / "verdicts.md"
    assert not packaged.exists()


def test_python_examples_parse() -> None:
    examples = PAGE.blocks("python")

    assert examples
    for example in examples:
        ast.parse(example)


@pytest.mark.go
@pytest.mark.skipif(not shutil.which("gofmt"), reason="gofmt is not in PATH; install Go")
def test_go_examples_pass_gofmt(tmp_path: Path) -> None:
    examples = PAGE.blocks("go")

    assert examples
    for number, example in enumerate(examples):
        body = example if re.match(r"func ", example) else f"func f() {{\n{_indented(example)}}}\n"
        file = tmp_path / f"{number}.go"
        file.write_text(f"package p\n\n{body}")
        result = subprocess.run(["gofmt", "-l", file], capture_output=True, text=True, check=False)
        assert (result.returncode, result.stdout, result.stderr) == (0, "", "")


def _indented(code: str) -> str:
    return "".join(f"\t{line}\n" if line else "\n" for line in code.splitlines())
