"""The bad and good example of each rule in docs/reference/lint-rules.md."""

import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from lockdoctor.output.verdict_docs import LINT_DOC_PATHS, load_explanations
from tests.project.docs.pages import FENCED
from tests.support.go_programs import SOURCES, build

PACKAGES = {
    "clientv3": "go.etcd.io/etcd/client/v3",
    "concurrency": "go.etcd.io/etcd/client/v3/concurrency",
}
"""Import paths by package name, for packages outside the standard library."""


class Example(NamedTuple):
    """The code of one rule in docs/reference/lint-rules.md, before or after its fix."""

    rule: str
    is_bad: bool
    code: str

    @property
    def name(self) -> str:
        """The example's name in the program that runs it."""
        return f"{self.rule}/{'bad' if self.is_bad else 'good'}"

    @property
    def source(self) -> str:
        """The example as a complete `package main` file, with its imports."""
        used = sorted(set(re.findall(r"\b([a-z]\w*)\.[A-Z]", self.code)) & IMPORTS)
        lines = [f'\t{name} "{PACKAGES.get(name, name)}"' for name in used]
        return "\n".join(["package main", "", "import (", *lines, ")", "", self.code])


IMPORTS = frozenset({"context", "errors", "fmt", "time", *PACKAGES})


def examples() -> list[Example]:
    """Return the bad and the good Go example of each rule."""
    parsed = []
    for section in load_explanations(LINT_DOC_PATHS):
        bad, good = _versions(section.text)
        parsed += [Example(section.heading, True, bad), Example(section.heading, False, good)]
    return parsed


def _versions(section: str) -> Iterator[str]:
    """Yield each Go block of a section, and both sides of each diff."""
    for language, code in FENCED.findall(section):
        if language == "go":
            yield code
        elif language == "diff":
            for other_side in "+-":
                lines = (line for line in code.splitlines() if not line.startswith(other_side))
                yield "".join(f"{line[1:]}\n" for line in lines)


def build_examples(selected: list[Example]) -> Path:
    """Build one program that runs the given examples, or reuse a cached build."""
    with tempfile.TemporaryDirectory() as directory:
        module = Path(directory) / "examples"
        shutil.copytree(SOURCES / "examples", module)
        for example in selected:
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
