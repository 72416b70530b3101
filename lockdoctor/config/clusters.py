"""Decide which [clusters.NAME] a run reads, and so which [[lock]] tables apply to it."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from lockdoctor.config.connection import (
    ConnectionValues,
    merge_sources,
    read_v2_variables,
    settings_from_environment,
    settings_from_flags,
)
from lockdoctor.config.file import Config
from lockdoctor.config.rules import UNNAMED_CLUSTER
from lockdoctor.errors import ConfigError
from lockdoctor.options.cluster import ConnectionFlags


def select_cluster(config: Config, flags: ConnectionFlags, environ: Mapping[str, str]) -> Config:
    """Return the config with the [[lock]] tables of the cluster that a run reads."""
    if not config.cluster_rules:
        return config
    return config.for_cluster(identify_cluster(config, flags, environ))


def identify_cluster(config: Config, flags: ConnectionFlags, environ: Mapping[str, str]) -> str:
    """
    Return the name of the cluster that a run reads; UNNAMED_CLUSTER if the file has none for it.

    Its endpoints identify a cluster as well as --cluster does. Otherwise a job would lose the
    protection of its table whenever somebody has ETCDCTL_ENDPOINTS set.
    """
    if flags.cluster is not None:
        return flags.cluster
    sources = [settings_from_flags(flags), settings_from_environment(environ), config.connection]
    used = merge_sources([*sources, read_v2_variables(environ, sources)[0]])
    names = [name for name, values in config.clusters.items() if share_a_member(used, values)]
    return names[0] if len(names) == 1 else UNNAMED_CLUSTER


def share_a_member(first: ConnectionValues, second: ConnectionValues) -> bool:
    """Return whether two connections have an address, or a domain to discover, in common."""
    return not _list_addresses(first).isdisjoint(_list_addresses(second))


def _list_addresses(values: ConnectionValues) -> set[str]:
    from lockdoctor.etcd.connection.endpoints import LOOPBACK, parse_endpoint  # noqa: PLC0415  # loads grpc

    if "discovery_srv" in values:
        return {f"{values.get('discovery_srv_name', '')}@{values['discovery_srv']}"}
    addresses = set()
    for text in values.get("endpoints", (LOOPBACK,)):
        with suppress(ConfigError):  # reported when that cluster is used
            endpoint = parse_endpoint(text, bare_uses_tls=False)
            host = LOOPBACK if endpoint.host == "localhost" else endpoint.host
            addresses.add(f"{host}:{endpoint.port}")
    return addresses
