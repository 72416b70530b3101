"""Reads a report as its user would: the STATUS column, the next steps, and what to paste."""

import re
import shutil
import subprocess
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor

from lockdoctor.output.status import STATUS_KINDS
from tests.e2e.verdict_table.harness import Machine
from tests.e2e.verdict_table.launcher import Result

MAX_DEPTH = 2
"""A pasted command prints further ones, as when a refused revoke says how to override that."""

MAX_AT_ONCE = 2

_PROGRAM = r"(?:sudo|lockdoctor|etcdctl|ETCDCTL_\w+=\S+) "
_ON_ITS_LINE = re.compile(rf"^ +(?:[^`\n]*?: +)?({_PROGRAM}.*?)(?:   \(.*\))?$", re.MULTILINE)
_IN_A_SENTENCE = re.compile(rf"`({_PROGRAM}[^`]*)`")

_STAND_INS = r"""
lockdoctor() { printf '%s\0' "$@"; }
sudo() { while [[ $1 == -* ]]; do shift; done; "$@"; }
etcdctl() { :; }; ss() { :; }; tcpdump() { :; }
"""
"""The shell only parses: it has no PATH, and `lockdoctor` prints the arguments that it gets."""


def table_statuses(text: str) -> list[str]:
    """Return the words in the STATUS column of a report's lock table."""
    table = re.search(r"^(\w+ +)STATUS .*\n((?:.+\n)*)", text, re.MULTILINE)
    rows = table[2].splitlines() if table else []
    words = {word for row in rows for word in row[len(table[1]) :].split()[:1]}
    return sorted(words & STATUS_KINDS.keys())


def next_steps(text: str) -> str:
    """Return the indented block that ends a report, on one line and with # for each number."""
    blocks = [block for block in text.split("\n\n") if block.startswith("  ")]
    return re.sub(r"\b[0-9a-f]{12,}\b|\d+", "#", " ".join(" ".join(blocks).split()))


def list_commands(text: str) -> list[str]:
    """Return the command lines in a command's output."""
    quoted = (" ".join(line.split()) for line in _IN_A_SENTENCE.findall(text))
    return [*_ON_ITS_LINE.findall(text), *quoted]


def parse_in_shell(line: str) -> tuple[str, ...]:
    """Return the arguments that bash passes to lockdoctor; none if the line runs another tool."""
    shell = subprocess.run(
        [shutil.which("bash"), "-c", f"{_STAND_INS}\n{line}"],
        env={"PATH": "/nonexistent"},
        cwd="/",
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (shell.returncode, shell.stderr) == (0, ""), line
    assert not re.search(r"<[a-z ]+>|\b(URL|KEY|DIR|FILE)\b", line), f"a blank in: {line}"
    return tuple(shell.stdout.split("\0")[:-1])


def paste_commands(
    machine: Machine, *reports: Result, skips: Iterable[Result] = ()
) -> Iterator[Result]:
    """
    Run each command that the reports print, `revoke` with --dry-run, and yield the results.

    Args:
        skips: Commands that have been run already. A `revoke` among them is run again.
    """
    seen = {run.args for run in (*reports, *skips)}
    for depth in range(MAX_DEPTH):
        lines = [line for run in reports for line in list_commands(run.stdout + run.stderr)]
        wanted = []
        for args in map(parse_in_shell, dict.fromkeys(lines)):
            # Only a revoke is worth the wait a second time. Nothing is piped into "--pcap -".
            if args and "-" not in args and (args[0] == "revoke" or not depth) and args not in seen:
                seen.add(args)
                assert "--yes" not in args
                wanted.append((args[0], *["--dry-run"] * (args[0] == "revoke"), *args[1:]))
        with ThreadPoolExecutor(MAX_AT_ONCE) as pool:
            reports = tuple(pool.map(lambda args: machine.run(*args), wanted))
        yield from reports
