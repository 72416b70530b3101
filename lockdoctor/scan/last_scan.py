"""Repeat this cluster's last scan, for an interactive `revoke` that was given no target."""

import contextlib
import dataclasses
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from lockdoctor.config.user_flags import format_limit_flags
from lockdoctor.core.formatting import display_name, format_datetime
from lockdoctor.core.locks.policy_digest import policy_digest
from lockdoctor.core.model.history_rows import StoredScan
from lockdoctor.errors import ConfigError, FileRefusedError, HistoryError
from lockdoctor.etcd.client import connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.history.reader import open_reader
from lockdoctor.options.cluster import EVERY_KEY, LimitFlags
from lockdoctor.options.run import SetupFlags
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import print_message
from lockdoctor.scan.prepare import Run


def repeat_last_scan[F: SetupFlags](run: Run[F]) -> Run[F] | None:
    """
    Give the run the prefixes and limit flags of this cluster's last scan, and tell the user.

    A limit flag on the current command line overrides the stored one.

    Returns:
        None if the history has no scan of this cluster.
    """
    if run.history is None or (isinstance(run.history, Path) and not run.history.exists()):
        return None
    scan = find_last_scan(run, SignalAwareRunner().run(_read_cluster_id(run.settings)))
    if scan is None:
        return None
    is_all_keys = EVERY_KEY in scan.prefixes
    scope = "all keys" if is_all_keys else ", ".join(map(display_name, scan.prefixes))
    stored = scan.limit_flags.items()
    kept: dict[str, Any] = {
        name: value for name, value in stored if getattr(run.flags, name, 0) is None
    }
    if kept_flags := format_limit_flags(LimitFlags(**kept)):
        scope += f" with {' '.join(kept_flags)}"
    text = f"Rescanning {scope}, as in the last scan ({format_datetime(scan.ended_at)})."
    # The last scan's config file cannot be restored, because the history stores only a digest of
    # it. Earlier versions also stored only a digest of the flags. So just warn if the digest
    # differs.
    if not scan.judged_by.endswith(policy_digest(run.config.build_policy(scan.limit_flags))):
        text += " That scan had other settings, such as a different config file."
    print_message(text)
    hex_prefixes = [] if is_all_keys else [prefix.hex() for prefix in scan.prefixes]
    changes = {"prefix_hex": hex_prefixes, "all_keys": is_all_keys, **kept}
    flags = dataclasses.replace(run.flags, **changes)
    policy = replace(run.policy, overrides=flags.limits())
    return dataclasses.replace(run, flags=flags, policy=policy)


def find_last_scan(run: Run[SetupFlags], cluster_id: int) -> StoredScan | None:
    """Return a cluster's last scan; None if there is none, or no usable history."""
    with contextlib.suppress(ConfigError, FileRefusedError, HistoryError):
        if run.history is not None:
            with open_reader(run.history, SystemClock().read_anchor()) as reader:
                return reader.last_scan(cluster_id, run.history_addresses)
    return None


async def _read_cluster_id(settings: ConnectionSettings) -> int:
    async with await connect(settings, SystemClock()) as cluster:
        return (await cluster.status()).cluster_id
