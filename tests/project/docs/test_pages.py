"""Commands in README.md and docs/*.md parse, and links resolve."""

from pathlib import Path

import pytest

from lockdoctor.cli import main
from lockdoctor.cli.arguments import normalize
from lockdoctor.core.model.verdict import VerdictKind
from tests.project.docs.pages import PAGES, Page, anchor, arguments
from tests.support.paths import ROOT

COMMANDS = [
    pytest.param(words, id=f"{page.name}: {' '.join(words)}")
    for page in PAGES
    for words in Page(page).commands()
]
LINKS = [
    pytest.param(page, link, id=f"{page.name}: {link}")
    for page in PAGES
    for link in Page(page).links()
]


@pytest.mark.parametrize("words", COMMANDS)
def test_documented_command_parses(
    words: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))  # --install-completion writes there at once
    main._parse(normalize(words, main.COMMANDS | main.ALIASES, main.load_command).args)


@pytest.mark.parametrize(("page", "link"), LINKS)
def test_relative_link_resolves_to_a_file_and_heading(page: Path, link: str) -> None:
    name, _, heading = link.partition("#")
    target = (page.parent / name).resolve() if name else page

    assert target.exists()
    assert target.is_relative_to(ROOT)
    assert not heading or heading in Page(target).anchors()


@pytest.mark.parametrize("kind", VerdictKind, ids=lambda kind: str(kind.value))
def test_every_verdict_has_a_section_in_the_docs(kind: VerdictKind) -> None:
    _, _, section = (ROOT / "docs" / "verdicts.md").read_text().partition(f"\n## {kind.value}\n")

    assert section.lstrip().startswith("**Meaning.**")


@pytest.mark.parametrize(
    ("page", "heading"),
    [
        ("runbook.md", "etcd-has-raised-an-alarm"),
        ("runbook.md", "the-check-is-unknown"),
        ("runbook.md", "the-check-does-not-run"),
        ("guides/serve.md", "reloading"),
    ],
)
def test_link_of_a_released_alert_resolves(page: str, heading: str) -> None:
    assert heading in Page(ROOT / "docs" / page).anchors()


def test_arguments_extracts_only_lockdoctor_invocations() -> None:
    line = (
        "A=1 lockdoctor scan --prefix '/a b/' | jq . && sudo -u lockdoctor /x/lockdoctor demo  # x"
    )

    assert list(arguments(line)) == [["scan", "--prefix", "/a b/"], ["demo"]]
    assert list(arguments("useradd --system lockdoctor")) == []


def test_anchor_matches_github_heading_slugs() -> None:
    assert anchor("What to rely on: `--format json`") == "what-to-rely-on---format-json"
