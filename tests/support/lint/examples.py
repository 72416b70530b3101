"""The examples of docs/lint.md: the code that leaks and the code that does not, of each rule."""

from __future__ import annotations

import re
import shutil
import tempfile
from pathlib import Path
from typing import NamedTuple

from lockdoctor.verdict_docs import RULES, explanations
from tests.project.docs.pages import FENCED
from tests.support.go_programs import SOURCES, build

PACKAGES = {
    "clientv3": "go.etcd.io/etcd/client/v3",
    "concurrency": "go.etcd.io/etcd/client/v3/concurrency",
}
"""The imports whose path does not end in their name."""


class Example(NamedTuple):
    """One code block of the page."""

    rule: str
    is_bad: bool
    code: str

    @property
    def name(self) -> str:
        """Its name in the program that runs it."""
        return f"{self.rule}/{'bad' if self.is_bad else 'good'}"

    @property
    def source(self) -> str:
        """A file of package main with the example and its imports."""
        used = sorted(set(re.findall(r"\b([a-z]\w*)\.[A-Z]", self.code)) & IMPORTS)
        lines = [f'\t{name} "{PACKAGES.get(name, name)}"' for name in used]
        return "\n".join(["package main", "", "import (", *lines, ")", "", self.code])


IMPORTS = frozenset({"context", "errors", "fmt", "time", *PACKAGES})


def examples() -> list[Example]:
    """Return the two examples of each rule that has functions as examples."""
    found = []
    for each in explanations(RULES):
        blocks = [code for language, code in FENCED.findall(each.text) if language == "go"]
        bad, good = blocks
        found += [Example(each.verdict, True, bad), Example(each.verdict, False, good)]
    return found


def build_examples(which: list[Example]) -> Path:
    """Build one program that runs all examples, unless that has been done."""
    with tempfile.TemporaryDirectory() as folder:
        module = Path(folder) / "examples"
        shutil.copytree(SOURCES / "examples", module)
        for example in which:
            suffix = re.sub(r"\W", "_", f"_{example.name}")
            names = set(re.findall(r"^func (\w+)\(", example.code, re.MULTILINE))
            code = example.source
            for name in names:
                code = re.sub(rf"(?<![.\w]){name}\b", name + suffix, code)
            uses = [str(call in code).lower() for call in ("Lock(", "work(")]
            value = f"example{{handle{suffix}, {', '.join(uses)}}}"
            code += f'\nfunc init() {{ examples["{example.name}"] = {value} }}\n'
            (module / f"example{suffix}.go").write_text(code)
        return build("examples", module)
