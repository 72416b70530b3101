"""Repeat the user's flags in suggested commands, without secrets."""

import os
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from lockdoctor.config.clusters import find_file_doubt, merge_connection
from lockdoctor.config.connection import (
    find_differences,
    settings_from_environment,
    with_absolute_paths,
)
from lockdoctor.config.file import Config
from lockdoctor.core.locks.durations import format_duration
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Policy, to_flag
from lockdoctor.core.report.user_flags import UserFlags, repeat_value
from lockdoctor.options.cluster import ConnectionFlags, LimitFlags
from lockdoctor.options.formats import OutputFormat
from lockdoctor.options.sources import select_sources
from lockdoctor.output.messages.suggested_commands import prefix_argument
from lockdoctor.runtime.program import PROGRAM, name_program
lazy from lockdoctor.etcd.connection.settings import ConnectionSettings

_ETCDCTL_SETTINGS = (
    *("endpoints", "cacert", "cert", "key", "user"),
    *("insecure_skip_tls_verify", "insecure_transport"),
)
"""The settings that are passed on to a suggested etcdctl command."""

_PAGE_SETTINGS = (*_ETCDCTL_SETTINGS, "discovery_srv", "discovery_srv_name", "insecure_discovery")
"""The settings that a page repeats if they differ from its config. Secrets are the reader's own."""

_BUILD_FILES = (
    *("go.mod", "pyproject.toml", "setup.py", "requirements.txt", "package.json"),
    *("pom.xml", "build.gradle", "build.gradle.kts", "Cargo.toml", "CMakeLists.txt"),
)
"""Each marks the root of a project, where `--source .` is worth suggesting."""


def build_user_flags(
    flags: ConnectionFlags,
    settings: ConnectionSettings,
    environ: Mapping[str, str],
    file: str = "history",
) -> UserFlags:
    """
    Return the flags that a suggested command needs to reach the same cluster and files.

    Passwords are never included. Settings from the environment are left out, because the next
    command inherits them, except in `portable`, which is for another host. etcdctl does not read
    lockdoctor.toml, so it gets the file's settings as flags.

    Args:
        file: The name of the file option to repeat: "history" or "journal".
    """
    flag_names = (field.name for field in fields(ConnectionFlags))
    repeated = ((name, getattr(flags, name, None)) for name in (*flag_names, file))
    defaults, from_env = type(settings)(), settings_from_environment(environ)
    effective = {name: getattr(settings, name) for name in _ETCDCTL_SETTINGS}
    non_default = {
        name: value for name, value in effective.items() if value != getattr(defaults, name)
    }
    not_in_env = {name: value for name, value in non_default.items() if value != from_env.get(name)}
    # Scripts parse the other formats, so their commands do not depend on PATH.
    is_for_people = getattr(flags, "format", None) == OutputFormat.TABLE
    return UserFlags(
        program=name_program() if is_for_people else PROGRAM,
        lockdoctor=tuple(format_flags(repeated)),
        etcdctl=tuple(format_flags(not_in_env.items())),
        portable=tuple(format_flags(with_absolute_paths(non_default).items())),
        credentials=_describe_credentials(flags, settings, environ),
    )


def _describe_credentials(
    flags: ConnectionFlags, settings: ConnectionSettings, environ: Mapping[str, str]
) -> str:
    """Say which secret a command needs to log in. Another account may not be able to read ours."""
    if settings.token is not None:
        return "an etcd token (--auth-token-file)"
    if settings.user is None:
        return ""
    file = flags.password_file or settings_from_environment(environ).get("password_file")
    where = f"--password-file {repeat_value(Path(file).absolute())}" if file else "--password-file"
    return f"the password of etcd user {settings.user} (they prompt for it, or add {where})"


def with_config_flags(
    user_flags: UserFlags, flags: ConnectionFlags, config: Config, environ: Mapping[str, str]
) -> UserFlags:
    """Return `user_flags` plus the config file, and the flags that reach the cluster through it."""
    if find_file_doubt(config, flags, environ):
        return user_flags  # a command that names the file would make its limits count
    if config.shown_file is None:
        return user_flags
    file = repeat_value(config.shown_file.absolute())
    used = with_absolute_paths(merge_connection(config, flags, environ, flags.cluster))
    in_file = config.connection if flags.cluster is None else config.cluster(flags.cluster)
    overrides = (pair for pair in find_differences(used, in_file) if pair[0] in _PAGE_SETTINGS)
    values = [("cluster", flags.cluster), ("config", file), *overrides]
    return replace(user_flags, config=file, configured=tuple(format_flags(values)))


def with_scan_flags(
    user_flags: UserFlags, limits: LimitFlags, policy: Policy, prefixes: Iterable[bytes]
) -> UserFlags:
    """Return `user_flags` plus the limits, prefixes and sources that repeat the same scan."""
    sources = select_sources(limits)
    return replace(
        user_flags,
        pids=tuple(sources.pid),
        pprof=tuple(url for url in sources.pprof if not set(url) & set("@?")),
        has_local=sources.local,
        source=None if sources.source is None else str(sources.source),
        limits=format_limit_flags(limits),
        policy=policy,
        is_in_project=any(os.access(name, os.R_OK) for name in _BUILD_FILES),
        prefixes=tuple(map(prefix_argument, prefixes)),
    )


def format_limit_flags(limits: LimitFlags) -> tuple[str, ...]:
    return tuple(format_flags(limits.limits().items()))


def format_flags(values: Iterable[tuple[str, Any]]) -> Iterator[str]:
    """Format settings as command-line arguments, leaving out passwords and unset values."""
    for name, value in values:
        flag = to_flag(name)
        if name == "user" and value is not None:
            yield from (flag, value.partition(":")[0])
        elif name == "insecure_skip_tls_verify":  # a switch, which takes no =false
            if value:
                yield flag
        elif isinstance(value, bool):
            yield f"{flag}={str(value).lower()}"
        elif isinstance(value, float):
            yield from (flag, format_duration(value))
        elif isinstance(value, Kind):
            yield from (flag, value.value)
        elif isinstance(value, tuple):
            yield from (flag, ",".join(value))
        elif value is not None and name != "password":
            yield from (flag, repeat_value(value))
