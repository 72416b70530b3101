"""
Run a command and write its resource usage to a file.

On Linux, a process's peak memory is at least that of the parent that started it. This launcher
therefore imports almost nothing, and must be run with `python -I -S`.
"""

import os
import sys
import time


def main(figures: str, command: list[str]) -> int:
    """
    Run the command with inherited standard streams.

    Args:
        figures: Output file for elapsed seconds, CPU seconds and peak bytes, on one line.

    Returns:
        The command's exit status, or the negated signal number.
    """
    started_at = time.monotonic()
    pid = os.posix_spawnp(command[0], command, os.environ)
    _, status, used = os.wait4(pid, 0)
    seconds = time.monotonic() - started_at
    unit = 1 if sys.platform == "darwin" else 1024
    with open(figures, "w") as file:  # noqa: PTH123  # importing pathlib costs megabytes
        file.write(f"{seconds} {used.ru_utime + used.ru_stime} {used.ru_maxrss * unit}")
    return os.waitstatus_to_exitcode(status)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], sys.argv[2:]))
