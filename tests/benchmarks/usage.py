"""Measure a command's elapsed time, CPU time and peak memory."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.benchmarks.figures import Spread

LAUNCHER = Path(__file__).with_name("launcher.py")
CLIENT_ENV_PREFIXES = ("ETCDCTL_", "LOCKDOCTOR_")
"""Prefixes of environment variables that could point a client at another cluster."""


class BenchError(Exception):
    """A benchmarked command failed, or did not do the expected work."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """Resource usage of one process from start to exit, including its children."""

    seconds: float
    cpu_s: float
    peak_mb: float
    output: str
    """The process's standard output."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RunSpread:
    """Resource usage over several runs of one command."""

    seconds: Spread
    cpu_s: Spread
    peak_mb: Spread

    @classmethod
    def of(cls, usages: Sequence[Usage]) -> RunSpread:
        """Summarize one or more runs."""
        return cls(
            seconds=Spread.of(usage.seconds for usage in usages),
            cpu_s=Spread.of(usage.cpu_s for usage in usages),
            peak_mb=Spread.of(usage.peak_mb for usage in usages),
        )


def measured(command: Sequence[str], *, statuses: Sequence[int] = (0,)) -> Usage:
    """
    Run a command to completion, and return its resource usage.

    Raises:
        BenchError: The exit status is not in `statuses`.
    """
    with tempfile.NamedTemporaryFile() as figures:
        launch = [sys.executable, "-I", "-S", str(LAUNCHER), figures.name, *command]
        done = subprocess.run(
            launch, env=_environment(), capture_output=True, text=True, check=False
        )
        if done.returncode not in statuses:
            raise BenchError(f"{command[0]} ended with {done.returncode}: {done.stderr.strip()}")
        seconds, cpu_s, peak_bytes = map(float, figures.read().split())
    return Usage(seconds=seconds, cpu_s=cpu_s, peak_mb=peak_bytes / 1e6, output=done.stdout)


def _environment() -> dict[str, str]:
    """
    Return the environment without client settings, and with bytecode caching enabled.

    pip compiles what it installs, so users do not pay for compilation on every run.
    """
    kept = {k: v for k, v in os.environ.items() if not k.startswith(CLIENT_ENV_PREFIXES)}
    kept.pop("PYTHONDONTWRITEBYTECODE", None)
    return kept


def cpu_s(pid: int) -> float:
    """Return a running process's user and system CPU seconds so far. See proc(5)."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
