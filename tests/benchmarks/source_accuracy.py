"""
Accuracy of `--source` outside Go: python -m tests.benchmarks.source_accuracy CHECKOUTS PART.

CHECKOUTS contains the repositories of lint_corpus/lock_names.tsv as OWNER/NAME, each at its commit.
A row has a lock's name, with invented IDs, and the lines of the functions that acquire it. The rows
are model-labelled. For each language, the five names with the lowest SHA-256 are the part `tune`,
which was used to write the search. The part `held` is only for measuring it.
"""

import contextlib
import os
import re
import sys
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.core.evidence.code import MAX_CANDIDATES
from lockdoctor.core.locks.locks import Recipe
from tests.benchmarks.lint_accuracy import interval, rows
from tests.support.factories.report_examples import a_leak
from tests.support.factories.reports import a_report
from tests.support.output.screen import code_lines
from tests.support.source import add_source

_PLACE = re.compile(r"^(\S+):(\d+) ", re.MULTILINE)
_LAYOUTS = {"/tooz/locks": "tooz", "/locks/": "etcd3gw"}


def describe_code(checkout: Path, name: str) -> str:
    """Return the Code line of a scan that finds one leaked lock, and does not know its holder."""
    layout = next((layout for start, layout in _LAYOUTS.items() if name.startswith(start)), "")
    leak = a_leak(name.encode())
    leak = replace(leak, lock=replace(leak.lock, recipe=Recipe.SINGLE_KEY, layout=layout))
    with contextlib.ExitStack() as stack:
        stack.callback(os.chdir, Path.cwd())
        os.chdir(checkout)  # a report's paths are relative
        return code_lines(add_source(Path(), a_report(leak), lambda _: None))[0].text


def is_in_function(file: str, line: int, functions: str) -> bool:
    """Return whether a line is in one of a row's functions, each written as FILE:FIRST-LAST."""
    spans = re.findall(r"(\S+):(\d+)-(\d+)", functions)
    return any(file == path and int(first) <= line <= int(last) for path, first, last in spans)


def main(checkouts: Path, part: str) -> None:
    """Print each name's Code line, and how often its first line, or any, is in the function."""
    results = []
    for row in rows("lock_names"):
        if row["part"] == part:
            code = describe_code(checkouts / row["repository"], row["name"])
            places = _PLACE.findall(code)[:MAX_CANDIDATES]
            hits = [is_in_function(file, int(line), row["functions"]) for file, line in places]
            results.append(hits)
            sys.stdout.write(f"{row['name']} {hits}\n  {code}\n")
    for label, lines in ("first line", slice(1)), ("any line", slice(None)):
        right = sum(any(hits[lines]) for hits in results)
        low, high = interval(right, len(results))
        sys.stdout.write(f"{label}: {right} of {len(results)} ({low:.0%} to {high:.0%})\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
