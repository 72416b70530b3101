"""Find the etcd login that the config file gives cron, and test what it may read."""

import os
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from lockdoctor.commands.init.options import InitFlags
from lockdoctor.config import clusters
from lockdoctor.config.connection import (
    ConnectionValues,
    build_connection_settings,
    with_absolute_paths,
)
from lockdoctor.errors import AccessDeniedError, ClusterError, ConfigError
from lockdoctor.etcd.client import connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.scan.prepare import Run

USER_SETTINGS = ("user", "password", "password_file", "auth_token_file", "auth_jwt_token")
_IDENTITY_SETTINGS = ("user", "auth_token_file", "auth_jwt_token", "cert")
"""The settings that say who logs in. etcd can take the user from a certificate's CN."""


class Access(NamedTuple):
    """What a login may read."""

    denied: Mapping[bytes, AccessDeniedError] = {}
    """The error for each prefix that it may not read."""
    failure: str = ""
    """Why it could not be tested, such as a password file that only cron's account can read."""


def without_user(connection: ConnectionValues) -> ConnectionValues:
    """Return a connection without its user or token. TLS may still need its certificate."""
    return {name: value for name, value in connection.items() if name not in USER_SETTINGS}


def identify(connection: ConnectionValues) -> ConnectionValues:
    """Return the settings that say who logs in; empty if there is no login."""
    return {name: connection[name] for name in _IDENTITY_SETTINGS if name in connection}


class Logins(NamedTuple):
    """This run's connection, and that of the config file alone."""

    own: ConnectionValues
    in_file: ConnectionValues

    @property
    def for_cron(self) -> ConnectionValues:
        """This run's connection, with the config file's login if the file has one."""
        if not identify(self.in_file):
            return self.own
        names = (name for name in (*USER_SETTINGS, "cert", "key") if name in self.in_file)
        return without_user(self.own) | {name: self.in_file[name] for name in names}

    @property
    def differ(self) -> bool:
        """Whether the config file has a login, and this run uses another."""
        return identify(self.for_cron) != identify(self.own)


def read_logins(run: Run[InitFlags]) -> Logins:
    """Return the connections of a run and of its config file, with absolute paths."""
    config, name = run.whole_config, run.flags.cluster
    own = clusters.merge_connection(config, run.flags, os.environ, name)
    in_file = config.cluster(name) if name else config.connection
    return Logins(with_absolute_paths(own), with_absolute_paths(in_file))


def probe_access(run: Run[InitFlags], logins: Logins, prefixes: Sequence[bytes]) -> Access:
    """Read each prefix with cron's login. This never prompts for a password, since cron cannot."""
    if not prefixes:
        return Access()
    signals, settings = SignalAwareRunner(), run.settings
    try:
        if logins.differ:
            settings = build_connection_settings([logins.for_cron], None)
        access = Access(denied=signals.run(_find_denied(settings, prefixes)))
    except (ConfigError, ClusterError) as error:
        # The rest of the message advises flags, which would change only this run's login.
        access = Access(failure=str(error).partition(". ")[0].rstrip("."))
    if signals.received:
        raise KeyboardInterrupt
    return access


async def _find_denied(
    settings: ConnectionSettings, prefixes: Iterable[bytes]
) -> dict[bytes, AccessDeniedError]:
    denied = {}
    async with await connect(settings, SystemClock()) as cluster:
        for prefix in prefixes:
            try:
                await cluster.count_keys(prefix)
            except AccessDeniedError as error:
                denied[prefix] = error
    return denied
