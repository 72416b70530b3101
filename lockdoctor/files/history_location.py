"""Parses where the history is stored: a SQLite file or a PostgreSQL database."""

import os
import re
from pathlib import Path
from urllib.parse import quote, unquote, urlencode

from lockdoctor.errors import ConfigError
from lockdoctor.files.safe_writes import expand_home

_POSTGRES_URL = re.compile(
    r"postgres(?:ql)?://(?:(?P<user>[^:/?#@]*)(?::(?P<password>[^/?#@]*))?@)?(?P<where>[^?#@]*)"
    r"(?:\?(?P<settings>[^#@]*))?"
)

_PUBLIC_PARAMETERS = frozenset(
    {"service", "host", "port", "dbname", "user", "sslmode", "sslrootcert"}
)

PASSWORD_SETTING = re.compile(r"(?:password|pwd)\s*=", re.IGNORECASE)
"""The start of a password in a connection string, in the syntax of libpq, JDBC or ODBC."""

_CONNECTION_STRING = re.compile(
    rf"://|:[^/]*@|user=[^/\s]*:|{PASSWORD_SETTING.pattern}", re.IGNORECASE
)
"""What a file's path does not contain: a URL's scheme, USER:PASSWORD@, or a password setting."""

_PASSWORD_WITH_SLASH = re.compile(r"(?://)?(?!\d+:)[^/]*:.*@", re.DOTALL)
"""USER:PASS/WORD@HOST. It is a path only if its directory exists."""

_USER_AND_PASSWORD = re.compile(r"(?:user|dbname|service|port)=.*:|host=(?!/).*:.*@", re.DOTALL)
"""A public parameter that may contain USER:PASSWORD. An IPv6 address or a socket has colons too."""

_BAD_PORT = re.compile(r":(?!\d*(?:[,/]|$))(?![^\[]*\])")
"""A colon that starts no port and is not in an IPv6 address, as in USER:PASSWORD without a host."""

_INVALID = (
    "The history is neither a path nor a valid URL. Write postgresql://USER@HOST/DATABASE, with no"
    " quotes in the value. In a password, write %40 for @, %2F for / and %3F for ?."
)


class DatabaseAddress:
    """
    The libpq connection URL of a history in PostgreSQL.

    str() and repr() omit the password and any parameter that could hold a secret.
    """

    def __init__(self, url: str) -> None:
        """
        Parse a URL, which may include a password.

        Raises:
            ConfigError: The URL is invalid, or has unescaped characters that could make part of the
                password look like the host.
        """
        match = _POSTGRES_URL.fullmatch(url)
        if not match or _BAD_PORT.search(match["where"].partition("/")[0]):
            raise ConfigError(_INVALID)
        self.full_url = url
        self.has_password = bool(match["password"] or PASSWORD_SETTING.search(url))
        user = f"{match['user']}@" if match["user"] else ""
        settings = (match["settings"] or "").split("&")
        public = [
            setting for setting in settings if setting.partition("=")[0] in _PUBLIC_PARAMETERS
        ]
        harmless = [setting for setting in public if not _USER_AND_PASSWORD.match(unquote(setting))]
        self.may_misplace_password = harmless != public
        """Whether a name may contain the password. It is still used: a role may have a colon."""
        shown = "&".join(harmless)
        self._shown = f"postgresql://{user}{match['where']}{'?' if shown else ''}{shown}"
        # After a wrong separator, the password is part of the setting before it.
        if PASSWORD_SETTING.search(unquote(self._shown)):
            raise ConfigError(_INVALID)

    def __str__(self) -> str:
        """Return the URL without secrets, for output and suggested commands."""
        return self._shown

    __repr__ = __str__

    def __eq__(self, other: object) -> bool:
        return isinstance(other, DatabaseAddress) and other.full_url == self.full_url

    def __hash__(self) -> int:
        return hash(self.full_url)


type HistoryLocation = Path | DatabaseAddress

_URL_SCHEME = re.compile(r"postgres(?:ql)?(?::|\+\w+:(?=//))")
"""The scheme of a libpq URL, or of a SQLAlchemy URL, which also names a driver."""

_SETTING = re.compile(r"\s*(\w+)\s*=\s*('(?:\\.|[^'\\])*'|(?:\\.|[^\s'\\])*)(?=\s|$)", re.DOTALL)
"""One keyword=value pair. Source: "Keyword/Value Connection Strings" in libpq's manual."""


def parse_history_location(text: str) -> HistoryLocation:
    """
    Parse a history setting into a file path or a PostgreSQL address.

    PostgreSQL is recognized by a URL, or by libpq keywords (`host=db.example.org dbname=ops`)
    unless a file with that name exists.

    Raises:
        ConfigError: It is some other connection string. As a path, it would be printed with its
            password.
    """
    if scheme := _URL_SCHEME.match(text):
        return DatabaseAddress(f"postgresql:{text[scheme.end() :]}")
    if os.path.exists(text):  # noqa: PTH110  # unlike Path, it is false for an empty text
        return expand_home(text)
    settings = _SETTING.findall(text)
    is_database = {"host", "hostaddr", "dbname", "service"} & {name for name, _ in settings}
    if not is_database or _SETTING.sub("", text).strip():
        has_directory = Path(text).parent.is_dir()
        if _CONNECTION_STRING.search(text) or (
            _PASSWORD_WITH_SLASH.match(text) and not has_directory
        ):
            raise ConfigError(_INVALID)
        return expand_home(text)
    pairs = [(name, _unquote(value)) for name, value in settings]
    return DatabaseAddress(f"postgresql://?{urlencode(pairs, quote_via=quote, safe='/:,')}")


def _unquote(value: str) -> str:
    """Remove libpq's single quotes and backslash escapes from a value."""
    inner = value[1:-1] if value.startswith("'") else value
    return re.sub(r"\\(.)", r"\1", inner, flags=re.DOTALL)
