"""
Run the tests of the memory reader on other builds of their Go program.

Usage: python -m tests.e2e.go_builds [GO...]

Each GO is the `go` command of another release, which builds the program with client 3.5.1. Without
any, the Go in PATH builds it in each of the ways in BUILDS.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.go_programs import SOURCES

TESTS = ("tests/e2e/test_local_sessions.py", "tests/e2e/test_local_goroutines.py")

BUILDS = {
    "with symbols": ((), {"CGO_ENABLED": "0"}),
    "stripped": (("-trimpath", "-ldflags=-s -w"), {"CGO_ENABLED": "0"}),
    "PIE": (("-buildmode=pie",), {"CGO_ENABLED": "0"}),
    "cgo, as a stripped PIE": (
        ("-buildmode=pie", "-ldflags=-s -w -linkmode=external"),
        {"CGO_ENABLED": "1"},
    ),
    "-race": (("-race",), {"CGO_ENABLED": "1"}),
    "Fedora's experiment": ((), {"GOEXPERIMENT": "nodwarf5"}),
    "the older collector, and other experiments": (
        (),
        {"GOEXPERIMENT": "nogreenteagc,norandomizedheapbase64,mapsplitgroup,newinliner,fieldtrack"},
    ),
}
"""The flags and the environment of `go build`."""


def run_tests(go, flags, environment):
    """Build the program, and return whether the tests pass with it."""
    with tempfile.TemporaryDirectory() as directory:
        binary = str(Path(directory, "sessions"))
        command = [go, "build", *flags, "-o", binary, "."]
        subprocess.run(command, cwd=SOURCES / "sessions", env=os.environ | environment, check=True)
        command = [sys.executable, "-m", "pytest", "-q", "-m", "not slow", *TESTS]
        tests = subprocess.run(command, env=os.environ | {"SESSIONS_BINARY": binary}, check=False)
    return tests.returncode == 0


def main():
    """Print one line for each build, and exit with 1 if any failed."""
    builds = {go: (go, ("-modfile=older.mod",), {}) for go in sys.argv[1:]}
    builds = builds or {name: ("go", *build) for name, build in BUILDS.items()}
    results = {name: run_tests(*build) for name, build in builds.items()}
    for name, has_passed in results.items():
        print("passed" if has_passed else "FAILED", name)  # noqa: T201
    sys.exit(not all(results.values()))


if __name__ == "__main__":
    main()
