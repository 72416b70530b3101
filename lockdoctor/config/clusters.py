"""Decide which [clusters.NAME] a run reads, and so which [[lock]] tables apply to it."""

import enum
from collections.abc import Iterable, Mapping
from contextlib import suppress

from lockdoctor.config.connection import (
    ConnectionValues,
    merge_sources,
    settings_from_environment,
    settings_from_flags,
)
from lockdoctor.config.file import Config
from lockdoctor.config.tables import UNNAMED_CLUSTER
from lockdoctor.core.locks.policy import ConfigTable
from lockdoctor.errors import ConfigError
from lockdoctor.options.cluster import ConnectionFlags
lazy from lockdoctor.etcd.connection.endpoints import LOOPBACK, parse_endpoint  # loads grpc


def select_cluster(config: Config, flags: ConnectionFlags, environ: Mapping[str, str]) -> Config:
    """Return the config with the [[lock]] tables of the cluster that a run reads."""
    if not config.cluster_tables:
        return config
    return config.for_cluster(*identify_cluster(config, flags, environ))


def identify_cluster(
    config: Config, flags: ConnectionFlags, environ: Mapping[str, str]
) -> list[str]:
    """
    Return the names of the cluster that a run reads; UNNAMED_CLUSTER if the file has none for it.

    Its endpoints identify a cluster as well as --cluster does. Otherwise a job would lose the
    protection of its table whenever somebody has ETCDCTL_ENDPOINTS set. A file can list the same
    endpoints under several names, such as one for each etcd user.
    """
    if flags.cluster is not None and not has_address(settings_from_flags(flags)):
        return [flags.cluster]
    used = merge_connection(config, flags, environ)
    names = [name for name, values in config.clusters.items() if _share_a_member(used, values)]
    if flags.cluster is None:
        return names or [UNNAMED_CLUSTER]
    # --endpoints overrides those of --cluster, and may lead to another cluster of the file.
    return names if names and flags.cluster not in names else [flags.cluster]


def find_table_scope(
    config: Config, flags: ConnectionFlags, environ: Mapping[str, str]
) -> str | None:
    """Return the `cluster` of a table that is made for this run; None if there is no other."""
    name, default = identify_cluster(config, flags, environ)[0], config.connection
    has_unnamed = name == UNNAMED_CLUSTER or (
        has_address(default)
        and not any(_share_a_member(default, values) for values in config.clusters.values())
    )
    return name if len(config.clusters) + has_unnamed > 1 else None


def is_other_cluster(config: Config, flags: ConnectionFlags, environ: Mapping[str, str]) -> bool:
    """Return whether a run would share its tables with a [connection] that has other endpoints."""
    return (
        identify_cluster(config, flags, environ) == [UNNAMED_CLUSTER]
        and has_address(config.connection)
        and not _share_a_member(merge_connection(config, flags, environ), config.connection)
    )


class FileDoubt(enum.Enum):
    """Why a config file that was only found may be for another cluster."""

    OTHER_ADDRESSES = enum.auto()
    """It names addresses, and none is known to reach this cluster."""
    REUSED_ADDRESS = enum.auto()
    """The run's address has also led to another cluster ID."""


def find_file_doubt(
    config: Config,
    flags: ConnectionFlags,
    environ: Mapping[str, str],
    *,
    aliases: Iterable[ConnectionValues] = (),
    is_reused: bool = False,
) -> FileDoubt | None:
    """
    Return why the config file may not describe the cluster that a run reads; None if it does.

    Args:
        aliases: The file's connections that the history proves to reach this cluster, and no other.
        is_reused: Whether the history has another cluster ID at the run's address.
    """
    is_named = flags.config or environ.get("LOCKDOCTOR_CONFIG")
    if is_named or not any(map(has_address, (config.connection, *config.clusters.values()))):
        return None
    is_unknown = is_unknown_address(config, flags, environ)
    if is_unknown and any(map(has_address, aliases)):  # whatever a forwarded port led to before
        return None
    if is_reused:
        return FileDoubt.REUSED_ADDRESS
    return FileDoubt.OTHER_ADDRESSES if is_unknown else None


def list_undoubted_tables(config: Config, doubt: FileDoubt) -> tuple[ConfigTable, ...]:
    """Return the tables of a doubted file that are meant for any cluster that it does not name."""
    if doubt is FileDoubt.REUSED_ADDRESS or has_address(config.connection):
        return ()
    return config.cluster_tables.get(UNNAMED_CLUSTER, ())


def is_unknown_address(config: Config, flags: ConnectionFlags, environ: Mapping[str, str]) -> bool:
    """Return whether a run may read any of the file's clusters, as through a port-forward."""
    is_unnamed = identify_cluster(config, flags, environ) == [UNNAMED_CLUSTER]
    is_default = has_address(config.connection) and not is_other_cluster(config, flags, environ)
    return is_unnamed and not is_default


def with_address(values: ConnectionValues) -> ConnectionValues:
    """Return a connection with the default endpoint spelled out, if it has no other address."""
    if has_address(values):
        return values
    return {"endpoints": tuple(list_addresses(values)), **values}


def merge_connection(
    config: Config, flags: ConnectionFlags, environ: Mapping[str, str], cluster: str | None = None
) -> ConnectionValues:
    """Return the connection of a run, as if `cluster` were the value of --cluster."""
    return merge_sources(rank_sources(config, flags, environ, cluster))


def rank_sources(
    config: Config, flags: ConnectionFlags, environ: Mapping[str, str], cluster: str | None
) -> list[ConnectionValues]:
    """Return the settings by precedence. Only a named `cluster` overrides the environment."""
    given, inherited = settings_from_flags(flags), settings_from_environment(environ)
    if cluster is None:
        return [given, inherited, config.connection]
    return [given, config.cluster(cluster), inherited]


def has_address(values: Mapping[str, object]) -> bool:
    return "endpoints" in values or "discovery_srv" in values


def _share_a_member(first: ConnectionValues, second: ConnectionValues) -> bool:
    """Return whether two connections have an address, or a domain to discover, in common."""
    return not list_addresses(first).isdisjoint(list_addresses(second))


def list_addresses(values: ConnectionValues) -> set[str]:
    """Return a connection's members as HOST:PORT, or the domain that lists them."""
    if "discovery_srv" in values:
        return {f"{values.get('discovery_srv_name', '')}@{values['discovery_srv']}"}
    addresses = set()
    for text in values.get("endpoints", (LOOPBACK,)):
        with suppress(ConfigError):  # reported when that cluster is used
            endpoint = parse_endpoint(text, bare_uses_tls=False)
            host = LOOPBACK if endpoint.host == "localhost" else endpoint.host
            addresses.add(f"{host}:{endpoint.port}")
    return addresses
