"""Find where a local process writes its log, from its file descriptors. No log is opened."""

import contextlib
import stat
from pathlib import Path

from lockdoctor.core.evidence.process_data import LogLocation

MAX_LOG_FILES = 2
"""How many files named *.log are listed besides stdout and stderr."""


def find_logs(
    directory: Path,
    container: str | None,
    unit: str | None,
    *,
    is_user_unit: bool,
    pod_log: LogLocation | None = None,
) -> tuple[LogLocation, ...]:
    """Return where stdout and stderr go, and the log files of the process in a /proc directory."""
    has_text: dict[LogLocation, bool] = {}
    for stream in (directory / "fd" / "1", directory / "fd" / "2"):
        with contextlib.suppress(OSError):
            if file := _locate_file(stream):
                has_text[file] = stream.stat().st_size > 0
            elif pod_log and stream.is_fifo():
                has_text[pod_log] = True
            # journald gives a service a socket, and Podman forwards a Quadlet's pipe. Any other
            # pipe, as under cron.service, leads elsewhere, and an empty journal suggests a leak.
            elif unit and (stream.is_socket() or (container and stream.is_fifo())):
                # -u matches only system units, and --user-unit only those of the reader.
                match = (f"_SYSTEMD_USER_UNIT={unit}",) if is_user_unit else ("-u", unit)
                # pm2 gives its children sockets too, and writes their output to its own files.
                has_text[LogLocation(("journalctl", *match), is_guess=stream.is_socket())] = True
    # Logback and Python's logging open their own files, and may leave stdout empty.
    files = [file for file in _list_log_files(directory) if file not in has_text]
    streams = [log for log in has_text if has_text[log]]
    return (*streams, *files[:MAX_LOG_FILES]) or tuple(has_text)


def _list_log_files(directory: Path) -> list[LogLocation]:
    """Return the files named *.log that a process has open for writing, with empty ones last."""
    try:
        descriptors = sorted((directory / "fd").iterdir(), key=lambda link: int(link.name))
    except OSError:
        return []
    is_empty: dict[LogLocation, bool] = {}
    for descriptor in descriptors:
        with contextlib.suppress(OSError):  # closed meanwhile
            # The link's own permissions show how the file was opened; see proc_pid_fd(5).
            is_written = descriptor.lstat().st_mode & stat.S_IWUSR
            is_log = is_written and _is_log_name(descriptor.readlink())
            if is_log and (file := _locate_file(descriptor)):
                is_empty[file] = descriptor.stat().st_size == 0
    return sorted(is_empty, key=lambda file: is_empty[file])


def _is_log_name(path: Path) -> bool:
    """Return whether a file is named like a log. LevelDB keeps its data in `000003.log`."""
    return path.suffix == ".log" and not path.stem.isdigit()


def _locate_file(descriptor: Path) -> LogLocation | None:
    """Return the path of a descriptor's regular file, if that path leads to the same file here."""
    # A path from a container, or of a deleted file, may lead to another file or to none.
    if descriptor.is_file() and descriptor.samefile(path := descriptor.readlink()):
        return LogLocation((str(path),))
    return None
