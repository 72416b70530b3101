"""Selects the flags that a command for the same cluster repeats."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import fields
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from lockdoctor.locks.durations import format_duration
from lockdoctor.pages.text.suggested_commands import prefix_word
from lockdoctor.runtime.config.connection import from_environment
from lockdoctor.runtime.options.connection import ConnectionFlags
from lockdoctor.runtime.options.limits import LimitFlags
from lockdoctor.verdicts.report.given import GivenFlags

if TYPE_CHECKING:
    from lockdoctor.etcd.connection.settings import ConnectionSettings

_OF_ETCDCTL = (
    *("endpoints", "cacert", "cert", "key", "user"),
    *("insecure_skip_tls_verify", "insecure_transport"),
)


def given_flags(
    flags: ConnectionFlags,
    settings: ConnectionSettings,
    environ: Mapping[str, str],
    file: str = "history",
) -> GivenFlags:
    """
    Return what reaches the same cluster and files again, without a password.

    What the environment has is left out: the next command reads it, too. etcdctl reads no
    lockdoctor.toml, so it gets the values of the file as flags.

    Args:
        file: The file that the next command takes, too: the history or the journal.
    """
    of_cluster = (field.name for field in fields(ConnectionFlags))
    again = ((name, getattr(flags, name, None)) for name in (*of_cluster, file))
    usual, known = type(settings)(), from_environment(environ)
    reached = {name: getattr(settings, name) for name in _OF_ETCDCTL}
    unusual = {name: value for name, value in reached.items() if value != getattr(usual, name)}
    differing = {name: value for name, value in unusual.items() if value != known.get(name)}
    return GivenFlags(
        lockdoctor=tuple(_words(again)),
        etcdctl=tuple(_words(differing.items())),
        elsewhere=tuple(_words(unusual.items())),
    )


def for_scan(given: GivenFlags, limits: LimitFlags, prefixes: Iterable[bytes]) -> GivenFlags:
    """Return the flags with what a scan of the same prefixes repeats, too."""
    return replace(given, limits=limit_words(limits), prefixes=tuple(map(prefix_word, prefixes)))


def limit_words(limits: LimitFlags) -> tuple[str, ...]:
    """Return the limits that were given, with their flags."""
    kind = {"kind": limits.kind and limits.kind.value}
    return tuple(_words({**limits.limits(), **kind}.items()))


def _words(values: Iterable[tuple[str, Any]]) -> Iterator[str]:
    for name, value in values:
        flag = "--" + name.removesuffix("_s").replace("_", "-")
        if name == "user" and value is not None:
            yield from (flag, value.partition(":")[0])
        elif name == "insecure_skip_tls_verify" and value:
            yield flag
        elif isinstance(value, bool):
            yield f"{flag}={str(value).lower()}"
        elif isinstance(value, float):
            yield from (flag, format_duration(value))
        elif isinstance(value, tuple):
            yield from (flag, ",".join(value))
        elif value is not None and name != "password":
            yield from (flag, str(value))
