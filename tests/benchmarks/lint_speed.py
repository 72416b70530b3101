"""
CPU time of `lockdoctor lint`: python -m tests.benchmarks.lint_speed OTHER DIRECTORY...

OTHER is the `lockdoctor` program of another release. Each directory is a checkout of a Go project.
"""

from __future__ import annotations

import resource
import subprocess
import sys
from pathlib import Path

RUNS = 5


def measure_s(program: str, directory: str) -> float:
    """Return the CPU time of one run, start-up included."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run([program, "lint", "--exit-zero", directory], capture_output=True, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def main(other: str, directories: list[str]) -> None:
    """Print the best time of both programs for each directory, and their ratio."""
    programs = other, str(Path(sys.executable).with_name("lockdoctor"))
    for directory in directories:
        runs = [[measure_s(program, directory) for program in programs] for _ in range(RUNS)]
        other_s, own_s = map(min, zip(*runs, strict=True))
        sys.stdout.write(
            f"{directory}: {own_s:.2f}s, other {other_s:.2f}s, {own_s / other_s:.2f}x\n"
        )


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2:])
