"""The identity of a job: one cron line or timer, with its own record of what it has told."""

from __future__ import annotations

import contextlib
import dataclasses
import ipaddress
import os
import socket
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.options import CheckFlags
from lockdoctor.config.connection import merge_sources
from lockdoctor.config.file import NOTIFY_REPEAT_S, Config, find_config
from lockdoctor.core.report.user_flags import is_descriptor_path
from lockdoctor.errors import ConfigError, LockdoctorError
from lockdoctor.etcd.connection.endpoints import parse_endpoint
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.files.history_location import DatabaseAddress, HistoryLocation
from lockdoctor.files.safe_writes import state_directory
from lockdoctor.history.location import resolve_scan_history
from lockdoctor.options.cluster import select_prefixes
from lockdoctor.scan.prepare import list_connection_sources

_SELECTING_VARIABLES = ("LOCKDOCTOR_CONFIG", "ETCDCTL_ENDPOINTS", "ETCDCTL_DISCOVERY_SRV")


def identify_job(
    config: Path | None,
    cluster: str | None,
    endpoints: Sequence[str],
    prefixes: Iterable[bytes],
    history: HistoryLocation | None,
) -> str:
    """
    Return the ID of the job that checks some prefixes of one cluster.

    Limits are no part of it, so they can be edited while an incident is open.

    Args:
        config: The config file in use. Its links are not followed: a Kubernetes ConfigMap and a
            deploy to a new directory both change their target.
        cluster: The name in that file, if there is one. The endpoints may then change.
        endpoints: The endpoints, or the domain of --discovery-srv.
        prefixes: Those of the command line. Adding a [[prefix]] for its limit makes no new job.
    """
    addresses = sorted(map(_normalize_endpoint, endpoints))
    # Each host that shares a history has its own 127.0.0.1.
    is_local = isinstance(history, DatabaseAddress) and any(map(_is_loopback, addresses))
    words = (
        os.path.abspath(config) if config else "",  # noqa: PTH100  # resolve() follows links
        cluster or "",
        "" if cluster else ",".join(addresses),
        socket.gethostname() if is_local else "",
    )
    return digest(*map(os.fsencode, words), *sorted(prefixes))


def _normalize_endpoint(text: str) -> str:
    try:
        return parse_endpoint(text, bare_uses_tls=False).address
    except ConfigError:
        return text


def _is_loopback(address: str) -> bool:
    host = address.rpartition(":")[0].strip("[]")
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost"
    return ip.is_loopback or ip.is_unspecified


class Job(Struct, frozen=True, kw_only=True):
    """Whose incidents a run speaks of, and where it records what it has told."""

    id: str
    """Identifies the command line, for what belongs to no cluster, such as a broken config."""
    clusters: Mapping[str, str] = {}
    """The job's ID for each cluster's name, "" if it has none. Empty until the config is read."""
    file_id: str = ""
    """If the config's [connection] gives the endpoints, an ID that outlasts an edit of them."""
    history: HistoryLocation | None = None
    """None with --no-history, if the setting that names it is broken, or until a pipe is read."""
    spare: Path | None = None
    """The file that takes the records while the history cannot; None with --no-history."""
    host: str = ""
    """This host's name, if other hosts can share the history."""
    old_id: str = ""
    """How lockdoctor 0.5.0 identifies this command line for --changes."""
    repeat_s: float = NOTIFY_REPEAT_S
    page_url: str | None = None


def build_job(flags: CheckFlags, environ: Mapping[str, str]) -> Job:
    """Build the job of a command line. This needs neither a valid config nor a connection."""
    config = find_config(flags.config, environ)
    named = os.fsencode(str(flags.history or environ.get("LOCKDOCTOR_HISTORY", "")))
    history = None
    with contextlib.suppress(LockdoctorError, OSError):  # the check meets it too, and reports it
        # A pipe, as from <(sops -d FILE), can be read once, and the check needs it.
        if named or not (config and config.is_fifo()):
            history = resolve_scan_history(flags, environ, config)
    line = identify_job(
        config,
        flags.cluster,
        _list_given_addresses(flags, environ),
        _list_given_prefixes(flags),
        history,
    )
    # Two lines that differ only in their history must not meet in the spare file.
    spare = f"alerts{'-' + digest(named)[:8] if named else ''}.sqlite3"
    old_words = (
        *("changes", "", flags.config, flags.cluster, flags.endpoints, flags.discovery_srv),
        *map(environ.get, _SELECTING_VARIABLES),
        *("all clusters" * flags.all_clusters, "all keys" * flags.all_keys),
        *sorted((*flags.text_prefixes, *flags.prefix_hex)),
    )
    return Job(
        id=digest(b"all clusters" if flags.all_clusters else b"one cluster", line.encode()),
        history=history,
        spare=None if flags.no_history else state_directory(environ) / spare,
        host=_name_host(history),
        old_id=digest(*(os.fsencode(word or "") for word in old_words)),
    )


def add_clusters(job: Job, flags: CheckFlags, config: Config, environ: Mapping[str, str]) -> Job:
    """Return the job with its clusters, and the config file's history and notifications."""
    history = None
    with contextlib.suppress(LockdoctorError):  # the check reports it
        history = resolve_scan_history(flags, environ, config)
    prefixes = _list_given_prefixes(flags)
    is_config_named = flags.config or environ.get("LOCKDOCTOR_CONFIG")
    clusters, file_id = {}, ""
    for name in config.clusters if flags.all_clusters else [flags.cluster]:
        selected = dataclasses.replace(flags, cluster=name)
        values = {}
        with contextlib.suppress(ConfigError):  # the cluster's check reports it
            values = merge_sources(
                list_connection_sources(selected, config, environ, lambda _: None)
            )
        endpoints = values.get("endpoints") or ConnectionSettings().endpoints
        if "discovery_srv" in values:
            endpoints = [values["discovery_srv"] + values.get("discovery_srv_name", "")]
        # If the line says what to check, a config that is only found adds just limits. `init`
        # writes one during an incident, whose RESOLVED must still follow.
        file = config.file if is_config_named or name or not prefixes else None
        clusters[name or ""] = identify_job(file, name, endpoints, prefixes, history)
        # Every <(command) has the same path. Hosts may have other clusters in files of one path.
        is_lasting = file is not None and not is_descriptor_path(str(file))
        has_address = config.connection.keys() & {"endpoints", "discovery_srv"}
        if is_lasting and has_address and not (name or _list_given_addresses(flags, environ)):
            words = identify_job(file, None, (), prefixes, history), _name_host(history)
            file_id = digest(b"file", *map(os.fsencode, words))
    return replace(
        job,
        clusters=clusters,
        file_id=file_id,
        history=history,
        host=_name_host(history),
        repeat_s=config.notify_repeat_s,
        page_url=config.page_url,
    )


def _list_given_addresses(flags: CheckFlags, environ: Mapping[str, str]) -> list[str]:
    """Return the endpoints and domains from flags and variables, which override the config's."""
    given = (flags.endpoints, flags.discovery_srv, *map(environ.get, _SELECTING_VARIABLES[1:]))
    return list(filter(None, given))


def _name_host(history: HistoryLocation | None) -> str:
    return socket.gethostname() if isinstance(history, DatabaseAddress) else ""


def _list_given_prefixes(flags: CheckFlags) -> tuple[bytes, ...]:
    try:
        return select_prefixes(flags, ())
    except ConfigError:  # the config file has them, or the check reports the error
        return ()
