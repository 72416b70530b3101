"""
Identify a job: one cron line or timer that runs `check`.

Each job keeps its own record of the notifications that it has sent.
"""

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
from lockdoctor.history.sqlite_store import LOCK_WAIT_S, choose_lock_wait_s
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
    Return the ID of the job that checks the given prefixes of one cluster.

    Limits are not part of the ID, so changing --max-hold does not lose track of open incidents.

    Args:
        config: The config file in use. Symlinks are not resolved, because their target changes with
            each update of a Kubernetes ConfigMap, or each deploy to a new directory.
        cluster: The cluster's name in the config file, if it has one. The name then replaces the
            endpoints in the ID, so that they can be edited.
        endpoints: The endpoints, or the domain of --discovery-srv.
        prefixes: The prefixes on the command line. Prefixes in the config file are left out, so
            that adding a [[prefix]] table to set a limit does not change the ID.
    """
    addresses = sorted(map(_normalize_endpoint, endpoints))
    # Hosts can share a PostgreSQL history, and 127.0.0.1 is a different etcd on each of them. So
    # the ID of a job with a loopback endpoint includes the hostname.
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
    """One cron line: its identity, its settings, and where it records the alerts it has sent."""

    id: str
    """
    The ID of the command line.

    Errors that belong to no cluster, such as a broken config file, are recorded under this ID.
    """
    clusters: Mapping[str, str] = {}
    """
    The job ID for each cluster, by cluster name; an unnamed cluster has the key "".

    Empty until the config file has been read.
    """
    file_id: str = ""
    """
    A job ID that stays the same when the endpoints in the config's [connection] are edited.

    Empty if the endpoints come from anywhere else, such as a flag.
    """
    history: HistoryLocation | None = None
    """
    Where the history is stored.

    None with --no-history, if the history setting is invalid, or if the config file is a pipe that
    has not been read yet.
    """
    fallback: Path | None = None
    """
    A fallback file for alert records, used while the history is unusable.

    None with --no-history.
    """
    host: str = ""
    """This host's name if the history is in PostgreSQL, which hosts can share; otherwise empty."""
    old_id: str = ""
    """The ID under which lockdoctor 0.5.0 stored this command line's state for --changes."""
    lock_wait_s: float = LOCK_WAIT_S
    """How long to wait if the history is locked."""
    repeat_s: float = NOTIFY_REPEAT_S
    page_url: str | None = None


def build_job(flags: CheckFlags, environ: Mapping[str, str]) -> Job:
    """Build the job of a command line. This needs neither a valid config nor a connection."""
    config = find_config(flags.config, environ)
    named = os.fsencode(str(flags.history or environ.get("LOCKDOCTOR_HISTORY", "")))
    history = None
    with contextlib.suppress(LockdoctorError, OSError):  # the check reports the same error later
        # If the config file is a pipe, as with <(sops -d FILE), it can be read only once. Leave
        # that read to the check itself.
        if named or not (config and config.is_fifo()):
            history = resolve_scan_history(flags, environ, config)
    line = identify_job(
        config,
        flags.cluster,
        _list_given_addresses(flags, environ),
        _list_given_prefixes(flags),
        history,
    )
    # Two cron lines that differ only in --history have the same ID, so give each its own fallback
    # file.
    fallback = f"alerts{'-' + digest(named)[:8] if named else ''}.sqlite3"
    old_words = (
        *("changes", "", flags.config, flags.cluster, flags.endpoints, flags.discovery_srv),
        *map(environ.get, _SELECTING_VARIABLES),
        *("all clusters" * flags.all_clusters, "all keys" * flags.all_keys),
        *sorted((*flags.text_prefixes, *flags.prefix_hex)),
    )
    return Job(
        id=digest(b"all clusters" if flags.all_clusters else b"one cluster", line.encode()),
        history=history,
        fallback=None if flags.no_history else state_directory(environ) / fallback,
        host=_name_host(history),
        lock_wait_s=choose_lock_wait_s(flags.timeout_s),
        old_id=digest(*(os.fsencode(word or "") for word in old_words)),
    )


def add_clusters(job: Job, flags: CheckFlags, config: Config, environ: Mapping[str, str]) -> Job:
    """Return the job with its per-cluster IDs, and the config's history and [notify] settings."""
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
        # If the prefixes are on the command line, an auto-discovered config only adds limits, so
        # leave it out of the ID. Otherwise, running `init` during an incident would create a config
        # file and change the ID, and that incident's RESOLVED message would be lost.
        file = config.file if is_config_named or name or not prefixes else None
        clusters[name or ""] = identify_job(file, name, endpoints, prefixes, history)
        # `file_id` needs a path that identifies the file. Process substitution, as in <(command),
        # does not provide one: every command gets the same path, such as /dev/fd/63.
        #
        # `file_id` also includes the hostname, because on another host the same path can contain
        # the config of a different cluster.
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
    """Return the endpoints and SRV domains that flags or environment variables give."""
    given = (flags.endpoints, flags.discovery_srv, *map(environ.get, _SELECTING_VARIABLES[1:]))
    return list(filter(None, given))


def _name_host(history: HistoryLocation | None) -> str:
    return socket.gethostname() if isinstance(history, DatabaseAddress) else ""


def _list_given_prefixes(flags: CheckFlags) -> tuple[bytes, ...]:
    try:
        return select_prefixes(flags, ())
    except ConfigError:  # the prefixes are in the config file, or the check reports the error
        return ()
