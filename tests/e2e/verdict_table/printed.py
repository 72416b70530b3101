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
_LABEL = r"[^`\n]*?: +|\d  .*?  "
_ON_ITS_LINE = re.compile(rf"^ +(?:{_LABEL})?({_PROGRAM}.*?)(?:   \(.*\))?$", re.MULTILINE)
_CONTINUATION = re.compile(r" \\\n +")
_IN_A_SENTENCE = re.compile(rf"`({_PROGRAM}[^`]*)`")

_GROUP_SENTENCE = re.compile(r"^\n?(?:CRITICAL|WARNING)  .*\n(?: {10}\S.*\n)*", re.MULTILINE)
"""What interrupts the table of several findings."""

_STAND_INS = r"""
lockdoctor() { printf '%s\0' "$@"; }
sudo() { while [[ $1 == -* ]]; do shift; done; "$@"; }
etcdctl() { :; }; ss() { :; }; tcpdump() { :; }
"""
"""The shell only parses: it has no PATH, and `lockdoctor` prints the arguments that it gets."""


def table_statuses(text: str) -> list[str]:
    """Return the words in the STATUS column of a report's lock table."""
    table = re.search(
        r"^(\w+ +)STATUS .*\n((?:.+\n)*)", _GROUP_SENTENCE.sub("", text), re.MULTILINE
    )
    rows = table[2].splitlines() if table else []
    words = {word for row in rows for word in row[len(table[1]) :].split()[:1]}
    return sorted(words & STATUS_KINDS.keys())


def read_findings(text: str) -> dict[str, dict[str, str]]:
    """Return the cells of the table of several findings, by the lock's full name and the column."""
    under = re.search(r"Locks\sare\sunder\s(\S+)\.\s", text)
    table = re.search(r"^LOCK +STATUS .*\n(?:.+\n)*", _GROUP_SENTENCE.sub("", text), re.MULTILINE)
    assert table, text
    # A long name has a line of its own. Other indented lines are stacks and remarks.
    lines = re.sub(r"^(\S+)\n +", r"\1  ", table[0], flags=re.MULTILINE).splitlines()
    titles, *rows = (re.split(" {2,}", line.rstrip()) for line in lines if not line.startswith(" "))
    directory = under[1] if under else ""
    return {directory + row[0]: dict(zip(titles, row, strict=True)) for row in rows}


def find_asked_lock(screen: str) -> str:
    """Return the lock that the last question of `revoke` is about."""
    return re.findall(r"^(?:\[\d+/\d+] )?(?:Free|Revoke) (/\S+) \(", screen, re.MULTILINE)[-1]


def next_steps(text: str) -> str:
    """Return the indented block that ends a report, on one line and with # for each number."""
    blocks = [block for block in text.split("\n\n") if block.startswith(("  ", "Next\n"))]
    return re.sub(r"\b[0-9a-f]{12,}\b|\d+", "#", " ".join(" ".join(blocks).split()))


def list_commands(text: str) -> list[str]:
    """Return the command lines in a command's output."""
    quoted = (" ".join(line.split()) for line in _IN_A_SENTENCE.findall(text))
    return [*_ON_ITS_LINE.findall(_CONTINUATION.sub(" ", text)), *quoted]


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
