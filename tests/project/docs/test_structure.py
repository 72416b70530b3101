"""The docs index is complete, and the English and Chinese READMEs match."""

import re
from pathlib import Path

import pytest

from tests.project.docs.pages import Page
from tests.support.paths import ROOT

ENGLISH = Page(ROOT / "README.md")
CHINESE = Page(ROOT / "docs" / "README.zh-CN.md")
COMMENT = re.compile(r"\s+# .*")


def test_index_links_every_page() -> None:
    index = Page(ROOT / "docs" / "README.md").links()
    pages = {str(page.relative_to(ROOT / "docs")) for page in (ROOT / "docs").rglob("*.md")}

    assert pages - {"README.md"} <= set(index)


@pytest.mark.parametrize("index", [ROOT / "docs" / "README.md", ENGLISH.path], ids=["docs", "root"])
def test_each_listed_page_has_the_title_of_its_link(index: Path) -> None:
    entries = dict(re.findall(r"^[-|] \[(.+?)\]\((.+?)\)", Page(index).prose, re.MULTILINE))
    entries.pop("All pages", None)
    titles = [Page(index.parent / link).prose.partition("\n")[0] for link in entries.values()]

    assert entries
    assert titles == [f"# {text}" for text in entries]


def test_both_readmes_have_the_same_heading_levels() -> None:

    def levels(page: Page) -> list[str]:
        return re.findall(r"^#+(?= )", page.prose, re.MULTILINE)

    assert levels(CHINESE) == levels(ENGLISH)


@pytest.mark.parametrize("language", ["sh", "console", "toml"])
def test_both_readmes_have_the_same_commands(language: str) -> None:
    """Only the comments are translated."""

    def lines(page: Page) -> list[str]:
        return [COMMENT.sub("", line) for b in page.blocks(language) for line in b.splitlines()]

    assert lines(CHINESE) == lines(ENGLISH)


def test_both_readmes_link_to_the_same_pages() -> None:

    def targets(page: Page) -> list[str]:
        paths = [(page.path.parent / link).resolve() for link in page.links()]
        return [p.name for p in paths if p not in {ENGLISH.path, CHINESE.path}]

    assert targets(CHINESE) == targets(ENGLISH)
