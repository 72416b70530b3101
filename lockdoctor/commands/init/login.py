"""Find the etcd login that the config file gives cron, and test what it may read."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import Struct

from lockdoctor.config.connection import ConnectionValues, build_connection_settings
from lockdoctor.errors import AccessDeniedError, ClusterError, ConfigError
from lockdoctor.etcd.client import connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.signals import SignalAwareRunner

USER_SETTINGS = ("user", "password", "password_file", "auth_token_file", "auth_jwt_token")
_IDENTITY_SETTINGS = ("user", "auth_token_file", "auth_jwt_token", "cert")
"""The settings that say who logs in. etcd can take the user from a certificate's CN."""


class Access(Struct, frozen=True, kw_only=True):
    """What a login may read."""

    denied: Mapping[bytes, AccessDeniedError] = {}
    """The error for each prefix that it may not read."""
    failure: str = ""
    """Why it could not be tested, such as a password file that only cron's account can read."""


def identify(connection: ConnectionValues) -> ConnectionValues:
    """Return the settings that say who logs in; empty if there is no login."""
    return {name: connection[name] for name in _IDENTITY_SETTINGS if name in connection}


def without_user(connection: ConnectionValues) -> ConnectionValues:
    """Return a connection without its user or token. TLS may still need its certificate."""
    return {name: value for name, value in connection.items() if name not in USER_SETTINGS}


def with_config_login(connection: ConnectionValues, in_file: ConnectionValues) -> ConnectionValues:
    """Return a connection with the config file's login instead of its own, if the file has one."""
    if not identify(in_file):
        return connection
    names = (name for name in (*USER_SETTINGS, "cert", "key") if name in in_file)
    return without_user(connection) | {name: in_file[name] for name in names}


def probe_access(login: ConnectionValues | ConnectionSettings, prefixes: Iterable[bytes]) -> Access:
    """Read each prefix with a login. This never prompts for a password, since cron cannot."""
    signals = SignalAwareRunner()
    try:
        settings = build_connection_settings([login], None) if isinstance(login, dict) else login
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
            except AccessDeniedError as error:  # noqa: PERF203
                denied[prefix] = error
    return denied
