"""Build the server's setup from its flags and config files, at startup and on each reload."""

import os
import time
from collections.abc import Callable
from functools import cache, lru_cache, partial

from msgspec.structs import replace

from lockdoctor.commands.serve.hold_bars import LockHistory, read_lock_history
from lockdoctor.commands.serve.monitors import ClusterSource, ViewerTracker
from lockdoctor.commands.serve.options import ServeFlags
from lockdoctor.commands.serve.reload import ServerSetup
from lockdoctor.commands.serve.web_config import WebConfig, read_web_config
from lockdoctor.config.file import Config, find_config
from lockdoctor.errors import HistoryError
from lockdoctor.history.reader import HistoryReader, open_reader
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.scan.prepare import (
    Run,
    build_scan_request,
    default_to_all_keys,
    load_config,
    prepare_run,
    split_by_cluster,
)
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.stream import stream_live_states

HISTORY_CACHE_S = 30.0
"""How long a read of the history is cached."""

HISTORY_BUSY_TIMEOUT_S = 0.5
"""How long a page request waits for a locked history."""


def make_config_reader(flags: ServeFlags) -> Callable[[], Config]:
    """Return a function that reads lockdoctor.toml, but a pipe only once: it is empty then."""
    file, read = find_config(flags.config, os.environ), partial(load_config, flags)
    return cache(read) if file and file.is_fifo() else read


def load_setup(
    flags: ServeFlags, read_config: Callable[[], Config], clock: SystemClock, *, may_ask: bool
) -> ServerSetup:
    """
    Read lockdoctor.toml and the web config, and build a source for each cluster.

    Args:
        flags: They override the files.
        may_ask: Whether a missing password may be prompted for on the terminal.
    """
    config = read_config()
    flags = default_to_all_keys(flags, config)
    web = read_web_config(flags.web_config) if flags.web_config else WebConfig()
    config_files = tuple(filter(None, (config.file, flags.web_config)))
    clusters = split_by_cluster(flags, config).values() if flags.all_clusters else [flags]
    runs = (prepare_run(cluster, ScanMode.SERVE, config, may_ask=may_ask) for cluster in clusters)
    return ServerSetup(
        sources={run.cluster_label: _build_source(run, clock) for run in runs},
        web=web,
        web_file=flags.web_config,
        files=(*config_files, *web.files),
    )


def _build_source(run: Run[ServeFlags], clock: SystemClock) -> ClusterSource:
    viewers = ViewerTracker()
    request = replace(build_scan_request(run), is_viewed=viewers.has_viewers)
    return ClusterSource(
        settings=_comparison_key(run, request),
        live_states=partial(stream_live_states, run, request, clock),
        viewers=viewers,
        load_lock_history=_cache_briefly(partial(_load_lock_history, run, clock)),
        load_fleet=_cache_briefly(partial(_read_history, run, clock, HistoryReader.fleet)),
    )


def _comparison_key(run: Run[ServeFlags], request: ScanRequest) -> object:
    """Return a value that compares equal if a reload leaves a cluster's scan unchanged."""
    return run.settings, run.history, run.user_flags, replace(request, is_viewed=None)


def _cache_briefly[T](read: Callable[..., T]) -> Callable[..., T]:
    """Cache results for HISTORY_CACHE_S. Pages refresh every few seconds, but runs take minutes."""
    cached = lru_cache(maxsize=4)(lambda _period, *arguments: read(*arguments))
    return lambda *arguments: cached(time.monotonic() // HISTORY_CACHE_S, *arguments)


def _load_lock_history(
    run: Run[ServeFlags], clock: SystemClock, cluster_id: int, lock: bytes | None
) -> LockHistory:
    def read(reader: HistoryReader) -> LockHistory:
        return read_lock_history(reader, cluster_id, run.history_addresses, lock)

    return _read_history(run, clock, read) or LockHistory()


def _read_history[T](
    run: Run[ServeFlags], clock: SystemClock, read: Callable[[HistoryReader], T]
) -> T | None:
    """Return what `read` finds in the history; None if that is disabled or unreadable."""
    if run.history is None:
        return None
    try:
        with open_reader(run.history, clock.read_anchor(), wait_s=HISTORY_BUSY_TIMEOUT_S) as reader:
            return read(reader)
    except HistoryError:
        return None
