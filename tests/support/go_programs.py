"""Builds the Go programs under tests/support/clients, cached by a hash of their sources."""

import fcntl
import hashlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

SOURCES = Path(__file__).parent / "clients"
CACHE = Path(
    os.environ.get("LOCKDOCTOR_TEST_CACHE")
    or Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "lockdoctor-tests"
)
"""The build cache. It is outside the repository so that a fresh clone can reuse it."""

STRIPPED = ("-ldflags=-s -w",)


class NoGoError(Exception):
    """No suitable Go toolchain is available. The message says what is missing."""


class BuildError(Exception):
    """The build failed. The message includes Go's output."""


def build(
    program: str,
    folder: Path | None = None,
    *,
    toolchain: str | None = None,
    flags: Sequence[str] = STRIPPED,
) -> Path:
    """
    Build the Go module in `folder` or tests/support/clients/PROGRAM, unless it is cached.

    Concurrent requests for the same program build it only once.

    Args:
        toolchain: A Go release such as go1.22.12, which Go downloads; by default, the one in PATH.
        flags: Flags for `go build`.

    Raises:
        NoGoError: Go is missing, or too old for the module.
        BuildError: The build failed.
    """
    folder = folder or SOURCES / program
    variant = "" if (toolchain, flags) == (None, STRIPPED) else f"{toolchain} {flags}"
    binary = CACHE / f"{program}-{_digest(folder, _go_version(folder) + variant)}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with _locked(CACHE / f"{program}.lock"):
        if not binary.exists():
            unfinished = binary.with_suffix(".unfinished")
            args = ("build", "-trimpath", *flags, "-o", str(unfinished), ".")
            _go(folder, *args, toolchain=toolchain)
            unfinished.rename(binary)
    return binary


def apply_fix(path: Path, fix: str) -> None:
    """Edit a Go file as a printed fix says: "add `X` after line 3, and remove line 7"."""
    lines = dict(enumerate(path.read_text().splitlines(keepends=True), 1))
    for numbers in re.findall(r"remove lines? ([\d, and]+)", fix):
        lines |= dict.fromkeys(map(int, re.findall(r"\d+", numbers)), "")
    ((statement, number),) = re.findall(r"`([^`]+)` after line (\d+)", fix)
    lines[int(number)] += f"\t{statement}\n"
    path.write_text("".join(lines.values()))


def _go_version(directory: Path) -> str:
    """Return Go's version inside the module, whose go.mod may require another toolchain."""
    if shutil.which("go") is None:
        raise NoGoError(f"go is not in PATH ({os.environ.get('PATH', '')}); install Go")
    try:
        return _go(directory, "env", "GOVERSION", "GOOS", "GOARCH")
    except BuildError as error:
        raise NoGoError(str(error)) from error


def _go(directory: Path, *args: str, toolchain: str | None = None) -> str:
    env = {**os.environ, "GOTOOLCHAIN": toolchain} if toolchain else None
    result = subprocess.run(
        ["go", *args], cwd=directory, env=env, capture_output=True, text=True, check=False
    )
    if result.returncode != 0:
        raise BuildError(f"go {args[0]} in {directory.name}: {result.stderr.strip()}")
    return result.stdout


def _digest(directory: Path, go_version: str) -> str:
    digest = hashlib.sha256(go_version.encode())
    for source in sorted(filter(Path.is_file, directory.rglob("*"))):
        name = source.relative_to(directory).as_posix()
        digest.update(name.encode() + b"\0" + source.read_bytes() + b"\0")
    return digest.hexdigest()[:16]


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    with path.open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


if __name__ == "__main__":
    for program_name in sys.argv[1:]:
        build(program_name)
