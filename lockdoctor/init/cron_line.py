"""
Build the crontab line that repeats this run's connection as a check.

Cron has neither this shell's variables nor its directory, so the line spells out both. It is
visible in the process list and in the subject of each mail, so it never holds a secret.
"""

from __future__ import annotations

import os
import pwd
import shlex
import shutil
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from lockdoctor.config.connection import FILE_SETTINGS, ConnectionValues, merge_sources
from lockdoctor.config.file import Config
from lockdoctor.config.user_flags import format_flags, format_limit_flags
from lockdoctor.history.database.paths import default_path
from lockdoctor.history_location import DatabaseAddress, HistoryLocation
from lockdoctor.init.options import InitFlags
from lockdoctor.model.history_rows import StoredRun
from lockdoctor.options.run import LookupFlags
from lockdoctor.safe_files import state_directory
from lockdoctor.scan.request import ScanMode

SCHEDULE = "*/5 * * * *"

_SECRETS = (
    ("password", "password_file", "ETCDCTL_PASSWORD", "password"),
    ("auth_jwt_token", "auth_token_file", "ETCDCTL_AUTH_JWT_TOKEN", "token"),
)
"""Each secret setting, the setting of its file, its variable, and its name for people."""


class CronLine(Struct, frozen=True):
    """A crontab line, and what must be done before it works."""

    line: str
    preparations: tuple[tuple[str, str], ...] = ()
    """Pairs of a sentence and its command, which may be empty."""


def build_cron_line(
    flags: InitFlags,
    config: Config,
    sources: Sequence[ConnectionValues],
    history: HistoryLocation | None,
    prefixes: Sequence[bytes],
    environ: Mapping[str, str],
) -> CronLine:
    """
    Return the line for a check every five minutes.

    Args:
        config: Its `file` is set only if that file exists now.
        sources: The connection settings that this run used, highest precedence first.
        prefixes: Empty if the config file selects them.
    """
    values = merge_sources(sources)
    preparations = list(_move_secrets_to_files(values, environ))
    in_file = config.cluster(flags.cluster) if flags.cluster else config.connection
    words = [*find_program(), "check", *(word for p in prefixes for word in _prefix_words(p))]
    words += format_flags([("config", config.file and config.file.absolute())])
    words += format_flags([("cluster", flags.cluster), *_differences(values, in_file)])
    if history is not None and history != _cron_history(config):
        words += ["--history", str(history.absolute() if isinstance(history, Path) else history)]
        if isinstance(history, DatabaseAddress) and history.full_url != str(history):
            sentence = "The history's URL is shown without its secrets. Put those in ~/.pgpass."
            preparations.append((sentence, ""))
    words += format_limit_flags(flags)
    if flags.max_rate != LookupFlags().max_rate:
        words += ["--max-rate", str(flags.max_rate)]
    words += ["--no-sessions"] * flags.no_sessions
    # Cron turns a bare % into a line break. Source: crontab(5).
    command = shlex.join([*words, "--changes"]).replace("%", r"\%")
    return CronLine(f"{SCHEDULE} {command}", tuple(preparations))


def find_checked_prefixes(
    runs: Iterable[StoredRun], prefixes: Sequence[bytes]
) -> tuple[bytes, ...]:
    """
    Return the prefixes of the latest check that covers `prefixes`; () if there is none.

    After `init` for one lock, the cron line must still check that lock's neighbors.

    Args:
        runs: Newest first.
    """
    checked = (run.prefixes for run in runs if run.command == ScanMode.CHECK.value)
    return next((outer for outer in checked if all(p.startswith(outer) for p in prefixes)), ())


def find_program() -> list[str]:
    """Return the words that start this lockdoctor without the help of PATH."""
    script = shutil.which(sys.argv[0]) if Path(sys.argv[0]).name.startswith("lockdoctor") else None
    if script is None:
        return [sys.executable, "-m", "lockdoctor"]
    # The single file finds its Python in PATH. Symlinks stay: an upgrade may change their target.
    return [*[sys.executable] * script.endswith(".pyz"), str(Path(script).absolute())]


def _prefix_words(prefix: bytes) -> list[str]:
    """Return the arguments for a prefix. Cron's /bin/sh has no quoting for unprintable bytes."""
    text = prefix.decode("ascii", "replace")
    if not prefix:
        return ["--all-keys"]
    if not (prefix.isascii() and text.isprintable()) or text.startswith("-") or {*"%\\"} & {*text}:
        return ["--prefix-hex", prefix.hex()]
    return [text]


def _move_secrets_to_files(
    values: ConnectionValues, environ: Mapping[str, str]
) -> Iterator[tuple[str, str]]:
    """Replace each secret in `values` with a file, and yield how to create that file."""
    for secret, file_setting, variable, noun in _SECRETS:
        is_used = secret in values or file_setting in values
        is_prompted = noun == "password" and "user" in values
        value = values.pop(secret, None)
        # A pipe, as from <(pass show etcd), is gone by the time that cron runs.
        file = values.get(file_setting, "")
        is_lasting = Path(file).is_file() and not file.startswith(("/dev/fd/", "/dev/stdin"))
        if is_lasting or not (is_used or is_prompted):
            continue
        path = state_directory(environ) / f"etcd-{noun}"
        values[file_setting] = str(path)
        is_in_variable = value is not None and environ.get(variable) == value
        source = f"printenv {variable}" if is_in_variable else "head -n 1"
        directory, target = shlex.quote(str(path.parent)), shlex.quote(str(path))
        yield (
            f"First save the {noun} for cron{'' if is_in_variable else ' (this waits for it)'}:",
            f"(umask 077; mkdir -p {directory}; {source} > {target})",
        )


def _differences(
    values: ConnectionValues, in_file: ConnectionValues
) -> Iterator[tuple[str, object]]:
    """Yield the settings that the config file does not already give to cron."""
    for name, value in values.items():
        if value != in_file.get(name):
            yield name, Path(value).absolute() if name in FILE_SETTINGS else value
    # An empty flag clears the file's setting.
    remaining = merge_sources([values, in_file])
    yield from ((name, "") for name in remaining if name not in values)


def _cron_history(config: Config) -> HistoryLocation | None:
    """Return the history that a check finds in cron's environment."""
    try:
        return config.history or default_path({"HOME": pwd.getpwuid(os.getuid()).pw_dir})
    except KeyError:  # a container's user may have no account
        return None
