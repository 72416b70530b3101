"""Extracts commands, links and headings from the Markdown documentation."""

import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path, PurePath

from tests.support.paths import ROOT

PAGES = (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")))
OPERATING = ROOT / "docs" / "operating"

FENCED = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
SPAN = re.compile(r"`([^`]+)`")
LINK = re.compile(r"\]\(([^)\s]+)\)")
HEADING = re.compile(r"^#+ (.+)$", re.MULTILINE)
SHELL_OPERATORS = set("();<>|&")


@dataclass(frozen=True)
class Page:
    """A Markdown page."""

    path: Path

    @property
    def prose(self) -> str:
        """The text without its code blocks."""
        return FENCED.sub("", self.path.read_text(encoding="utf-8"))

    def blocks(self, language: str) -> list[str]:
        """Return the code blocks in the given language."""
        fenced = FENCED.findall(self.path.read_text(encoding="utf-8"))
        return [block for marked, block in fenced if marked == language]

    def commands(self) -> list[list[str]]:
        """Return the arguments of each `lockdoctor` command, inline or in a code block."""
        spans = [" ".join(span.split()) for span in SPAN.findall(self.prose)]
        lines = [span for span in spans if span.startswith("lockdoctor ")]
        return [words for line in lines for words in arguments(line)] + self.examples()

    def examples(self) -> list[list[str]]:
        """Return the arguments of each `lockdoctor` command in a code block."""
        typed = [line[2:] for line in _lines(self.blocks("console")) if line.startswith("$ ")]
        return [words for line in typed + _lines(self.blocks("sh")) for words in arguments(line)]

    def links(self) -> list[str]:
        """Return the relative links."""
        targets = LINK.findall(SPAN.sub("", self.prose))
        return [link for link in targets if not link.startswith(("http://", "https://"))]

    def anchors(self) -> set[str]:
        """Return the link targets: headings, and explicit HTML anchors."""
        headings = {anchor(heading) for heading in HEADING.findall(self.prose)}
        return headings | set(re.findall(r'<a id="([^"]+)">', self.prose))


def arguments(line: str) -> Iterator[list[str]]:
    """Yield the arguments of each `lockdoctor` invocation in a shell line."""
    line = line.replace('"$(command -v lockdoctor)"', "lockdoctor")
    lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    command: list[str] = []
    for word in (*lexer, ";"):
        if not set(word) <= SHELL_OPERATORS:
            command.append(word)
            continue
        yield from _lockdoctor_arguments(command)
        command = []


def anchor(heading: str) -> str:
    """Return GitHub's anchor for a heading: lowercase, no punctuation, hyphens for spaces."""
    return re.sub(r"[^\w\- ]", "", heading.strip().lower()).replace(" ", "-")


def _lockdoctor_arguments(command: list[str]) -> Iterator[list[str]]:
    words = [PurePath(word).name for word in command if "=" not in word or word.startswith("-")]
    if words and words[0] in {"lockdoctor", "sudo"}:
        program = len(command) - 1 - [PurePath(w).name for w in command][::-1].index("lockdoctor")
        yield command[program + 1 :]


def _lines(blocks: list[str]) -> list[str]:
    return [line for block in blocks for line in block.replace("\\\n", " ").splitlines()]
