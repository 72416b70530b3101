"""
Build the crontab line that repeats this run's connection as a check.

Cron has neither this shell's variables nor its directory, so the line spells out whatever the
config file does not say. It is visible in the process list and in the subject of each mail, so it
never holds a secret.
"""

import hashlib
import os
import shlex
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from lockdoctor.commands.init.options import InitFlags
from lockdoctor.config.connection import ConnectionValues, find_differences, with_absolute_paths
from lockdoctor.config.file import Config
from lockdoctor.config.user_flags import format_flags, format_limit_flags
from lockdoctor.core.formatting import safe
from lockdoctor.core.locks.locks import outermost_prefixes
from lockdoctor.core.report.user_flags import is_descriptor_path
from lockdoctor.files.history_location import DatabaseAddress, HistoryLocation
from lockdoctor.files.safe_writes import state_directory
from lockdoctor.history.location import find_unusual_history
from lockdoctor.options.cluster import EVERY_KEY, list_configured_prefixes
from lockdoctor.options.run import LookupFlags
from lockdoctor.runtime.http_client import parse_address
from lockdoctor.runtime.program import find_program

SCHEDULE = "*/5 * * * *"

RECENT_CHECK_S = 600.0
"""A cron job on that schedule has stored a check within this time, even if it missed one."""

MAX_COMMAND_BYTES = 990
"""crontab refuses a command of about 1,000 bytes. Source: MAX_COMMAND in Vixie cron."""

NOTIFY_VARIABLE = "LOCKDOCTOR_NOTIFY"

MAIL_PATH = "/usr/sbin:/usr/lib:/usr/bin"
"""Where cron looks for sendmail."""

ADD_LINE = "To check from cron, add this line with `crontab -e`:"

# The history cannot tell cron from a person who tried the line, so the line is still shown.
COMPARE_LINE = "A check of these keys has just run. If that was cron, its one line should be:"

_SECRETS = (
    ("password", "password_file", "ETCDCTL_PASSWORD", "password"),
    ("auth_jwt_token", "auth_token_file", "ETCDCTL_AUTH_JWT_TOKEN", "token"),
)
"""Each secret setting, the setting of its file, its variable, and its name for people."""

_TLS_FILES = {"cacert": "CA certificate", "cert": "client certificate", "key": "client key"}


class Instruction(NamedTuple):
    """What a person must do, and the text to paste for it, if any."""

    sentence: str
    command: str = ""


def replace_secrets(
    connection: ConnectionValues, environ: Mapping[str, str]
) -> tuple[ConnectionValues, list[Instruction]]:
    """Return a connection with files for secrets and absolute paths, and how to fill the files."""
    values, preparations = connection.copy(), []
    for secret, file_setting, variable, noun in _SECRETS:
        is_used = secret in values or file_setting in values
        is_prompted = noun == "password" and "user" in values
        value = values.pop(secret, None)
        # A pipe, as from <(pass show etcd), is gone by the time that cron runs.
        file = values.get(file_setting, "")
        is_lasting = Path(file).is_file() and not is_descriptor_path(file)
        if is_lasting or not (is_used or is_prompted):
            continue
        path = _name_state_file(f"etcd-{noun}", _identify_login(values), environ)
        values[file_setting] = str(path)
        is_in_environ = value is not None and environ.get(variable) == value
        waits = "" if is_in_environ else " (this waits for it)"
        command = _build_save_command(
            path, f"printenv {variable}" if is_in_environ else "head -n 1"
        )
        whose = f" of {safe(values['user'])}" if is_prompted else ""
        preparations.append(Instruction(f"First save the {noun}{whose} for cron{waits}:", command))
    for setting, noun in _TLS_FILES.items():
        file = values.get(setting, "")
        if is_descriptor_path(file) or Path(file).is_fifo():
            path = _name_state_file(f"etcd-{setting}", _identify_login(values), environ)
            values[setting] = str(path)
            sentence = f"First save the {noun} for cron (replace FILE with its `<(...)`):"
            preparations.append(Instruction(sentence, _build_save_command(path, "cat FILE")))
    return with_absolute_paths(values), preparations


def list_cron_instructions(
    flags: InitFlags,
    config: Config,
    connection: ConnectionValues,
    history: HistoryLocation | None,
    prefixes: Sequence[bytes],
    environ: Mapping[str, str],
    *,
    is_extra: bool = False,
    is_running: bool = False,
) -> Iterator[Instruction]:
    """
    Yield the line for a check every five minutes, after what it needs, and how to get its alerts.

    Args:
        config: The config file as it is now. Its `file` is set only if that exists.
        connection: This run's, without secrets.
        is_extra: Whether the line runs beside others. It then lists its prefixes, or it would
            repeat their mails once one of their locks gets a prefix in the file.
        is_running: Whether the history has just seen the check that this line runs.
    """
    yield from _list_omissions(flags, config, history)
    program = [*find_program(), "check"]
    file = list(format_flags([("config", config.file and config.file.absolute())]))
    scope = file  # a prefix that is added to the file makes no new job
    if is_extra or set(prefixes) != set(list_file_prefixes(config)):
        scope = [*(word for prefix in prefixes for word in _prefix_words(prefix)), *file]
    command = shlex.join([*program, *scope, *_list_check_flags(flags, config, connection, history)])

    # Debian's cron copies the crontab's variables into each mail, so the URL is read from a file.
    url_file = _name_state_file("notify", (*_identify_login(connection), *scope), environ)
    if has_url := environ.get(NOTIFY_VARIABLE):
        save = _build_save_command(url_file, f"printenv {NOTIFY_VARIABLE}")
        yield Instruction("First save the notification URL for cron:", save)
    if has_url or os.access(url_file, os.R_OK):
        assignment = f'{NOTIFY_VARIABLE}="$(cat {shlex.quote(str(url_file))})"'
        command = f"{assignment} {command}"
        test = f"{assignment} {shlex.join([*program, *file, '--notify-test'])}"
        alerts = Instruction("To send a test notification:", test)
    elif shutil.which("sendmail", path=MAIL_PATH):
        alerts = Instruction("Cron mails the alerts to the MAILTO address in the crontab.")
    else:
        alerts = Instruction(
            f"This host cannot send mail. For chat, set {NOTIFY_VARIABLE} and run init again."
        )

    if len(os.fsencode(_escape_for_cron(command))) > MAX_COMMAND_BYTES:
        script = _name_state_file("check", [command], environ).with_suffix(".sh")
        directory, target = shlex.quote(str(script.parent)), shlex.quote(str(script))
        save = f"mkdir -p {directory} && printf '%s\\n' {shlex.quote(command)} > {target}"
        yield Instruction("The command is too long for a crontab. Save it as a script:", save)
        command = f"/bin/sh {target}"
    if EVERY_KEY in prefixes:
        yield Instruction("With authentication on, --all-keys needs read permission on every key.")
    line = f"{SCHEDULE} {_escape_for_cron(command)}"
    yield Instruction(COMPARE_LINE if is_running else ADD_LINE, line)
    yield alerts


def list_file_prefixes(config: Config) -> tuple[bytes, ...]:
    """Return the prefixes that a line with only --config reads."""
    return outermost_prefixes(list_configured_prefixes(config.tables))


def _list_check_flags(
    flags: InitFlags, config: Config, connection: ConnectionValues, history: HistoryLocation | None
) -> Iterator[str]:
    """Yield the flags for whatever this run used and the config file does not say."""
    in_file = config.cluster(flags.cluster) if flags.cluster else config.connection
    yield from format_flags([("cluster", flags.cluster), *find_differences(connection, in_file)])
    if unusual := find_unusual_history(history, config.history):
        yield from ("--history", str(unusual))
    yield from format_limit_flags(flags)
    for url in flags.metrics:
        yield from ("--metrics", parse_address(url, "--metrics").display_url)
    if flags.max_rate != LookupFlags().max_rate:
        yield from ("--max-rate", str(flags.max_rate))
    if flags.no_metrics:
        yield "--no-metrics"
    if flags.no_sessions:
        yield "--no-sessions"
    yield from ("--changes", "--notify-unknown")


def _list_omissions(
    flags: InitFlags, config: Config, url: HistoryLocation | None
) -> Iterator[Instruction]:
    """Yield what the line cannot repeat."""
    if is_descriptor_path(str(config.file)):
        yield Instruction("Save the config to a file, and replace FILE with its path.")
    if isinstance(url, DatabaseAddress) and url.full_url != str(url) and url != config.history:
        yield Instruction("The history's URL is given without secrets. Put them in ~/.pgpass.")
    addresses = (parse_address(url, "--metrics") for url in flags.metrics)
    if any(address.authorization or address.url != address.display_url for address in addresses):
        yield Instruction("The --metrics URLs are shown without their passwords and queries.")


def _escape_for_cron(command: str) -> str:
    return command.replace("%", r"\%")  # a bare % is a line break. Source: crontab(5).


def _name_state_file(stem: str, owner: Iterable[str], environ: Mapping[str, str]) -> Path:
    """Return a path that is unique to its owner, so that no job overwrites another job's file."""
    digest = hashlib.sha256(os.fsencode("\0".join(owner))).hexdigest()[:8]
    return state_directory(environ) / f"{stem}-{digest}"


def _identify_login(values: ConnectionValues) -> list[str]:
    names = ("user", "discovery_srv", "discovery_srv_name")
    return [*(values.get(name, "") for name in names), *sorted(values.get("endpoints", ()))]


def _build_save_command(path: Path, source: str) -> str:
    """Return the command that saves another command's output in a file with mode 0600."""
    directory, target = shlex.quote(str(path.parent)), shlex.quote(str(path))
    return f"(umask 077; mkdir -p {directory}; {source} > {target})"


def _prefix_words(prefix: bytes) -> list[str]:
    """Return the arguments for a prefix. Cron's /bin/sh has no quoting for unprintable bytes."""
    text = prefix.decode("ascii", "replace")
    if not prefix:
        return ["--all-keys"]
    if not (prefix.isascii() and text.isprintable()) or text.startswith("-") or {*"%\\"} & {*text}:
        return ["--prefix-hex", prefix.hex()]
    return [text]
