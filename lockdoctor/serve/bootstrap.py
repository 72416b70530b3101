"""Build the server's setup from its flags and config files, at startup and on each reload."""

from __future__ import annotations

import os
import time
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import replace
from functools import partial

import msgspec

from lockdoctor.analysis.live_events import LiveState
from lockdoctor.config.file import Config, find_config, read_config
from lockdoctor.errors import ConfigError, HistoryError
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.history.reader import open_reader
from lockdoctor.history_location import HistoryLocation
from lockdoctor.interfaces import StopRequest
from lockdoctor.model.fleet import FleetCluster
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.scan.bootstrap import RunDependencies, format_addresses, resolve_connection_settings
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.runner import build_scan_dependencies, build_scan_request
from lockdoctor.scan.stream import stream_live_states
from lockdoctor.serve.monitors import ClusterSource, ViewerTracker
from lockdoctor.serve.options import ServeFlags
from lockdoctor.serve.previous_holds import LockHistory, read_lock_history
from lockdoctor.serve.reload import ServerSetup
from lockdoctor.serve.web_config import (
    WebConfig,
    read_web_config,
)

FLEET_CACHE_S = 30.0
"""How long the history's list of clusters is cached; runs are stored every 5 minutes."""

HISTORY_BUSY_TIMEOUT_S = 0.5
"""How long a page request waits for a locked history."""


def load_setup(flags: ServeFlags, clock: SystemClock, *, may_ask: bool) -> ServerSetup:
    """
    Read lockdoctor.toml and the web config, and build a source for each cluster.

    Args:
        flags: They override the files.
        may_ask: Whether a missing password may be prompted for on the terminal.
    """
    path = find_config(flags.config, os.environ)
    config = read_config(path)
    web = read_web_config(flags.web_config) if flags.web_config else WebConfig()
    config_files = tuple(filter(None, (path, flags.web_config)))
    return ServerSetup(
        sources=dict(
            _build_source(cluster_flags, config, clock, may_ask=may_ask)
            for cluster_flags in _flags_per_cluster(flags, config)
        ),
        web=web,
        web_file=flags.web_config,
        files=(*config_files, *web.files),
    )


def _flags_per_cluster(flags: ServeFlags, config: Config) -> list[ServeFlags]:
    """Return the flags for each cluster to scan: one set, or one per name with --all-clusters."""
    if not flags.all_clusters:
        return [flags]
    if flags.cluster or flags.endpoints:
        raise ConfigError("--all-clusters conflicts with --cluster and --endpoints. Remove them.")
    if not config.clusters:
        raise ConfigError("--all-clusters needs a [clusters.NAME] in lockdoctor.toml. Add one.")
    return [replace(flags, cluster=name) for name in config.clusters]


def _build_source(
    flags: ServeFlags, config: Config, clock: SystemClock, *, may_ask: bool
) -> tuple[str, ClusterSource]:
    """Return a cluster's display name, and the source that scans it."""
    audience = ViewerTracker()
    request = build_scan_request(flags, config, ScanMode.SERVE)
    request = msgspec.structs.replace(request, is_viewed=audience.has_viewers)
    settings = resolve_connection_settings(flags, config, os.environ, may_ask=may_ask)
    dependencies = build_scan_dependencies(flags, config, settings, request)

    def start_scan(stop: StopRequest) -> AsyncIterator[LiveState]:
        return stream_live_states(settings, request, dependencies, clock, stop)

    return flags.cluster or format_addresses(settings), ClusterSource(
        settings=_comparison_key(settings, request, dependencies),
        live_states=start_scan,
        viewers=audience,
        load_lock_history=partial(_load_lock_history, dependencies.history, clock),
        load_fleet=_make_fleet_reader(dependencies.history, clock),
    )


def _comparison_key(
    settings: ConnectionSettings, request: ScanRequest, dependencies: RunDependencies
) -> object:
    """Return a value that compares equal if a reload leaves a cluster's scan unchanged."""
    return settings, request.prefixes, request.judged_by, dependencies


def _load_lock_history(
    history: HistoryLocation | None, clock: SystemClock, cluster_id: int, lock: bytes
) -> LockHistory:
    """Read what the history has recorded about a lock; nothing if it is disabled or unreadable."""
    if history is None:
        return LockHistory()
    try:
        with open_reader(history, clock.read_anchor(), wait_s=HISTORY_BUSY_TIMEOUT_S) as reader:
            return read_lock_history(reader, cluster_id, lock)
    except HistoryError:
        return LockHistory()


def _make_fleet_reader(
    history: HistoryLocation | None, clock: SystemClock
) -> Callable[[], Sequence[FleetCluster] | None]:
    """Return a function that reads the history's clusters, and caches them for FLEET_CACHE_S."""
    clusters: Sequence[FleetCluster] | None = None
    expires_at = 0.0

    def read() -> Sequence[FleetCluster] | None:
        nonlocal clusters, expires_at
        if history is not None and time.monotonic() > expires_at:
            try:
                with open_reader(
                    history, clock.read_anchor(), wait_s=HISTORY_BUSY_TIMEOUT_S
                ) as reader:
                    clusters = reader.fleet()
            except HistoryError:
                clusters = None
            expires_at = time.monotonic() + FLEET_CACHE_S
        return clusters

    return read
