"""Repeat this cluster's last scan, for a command that a person runs without a prefix."""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING, TypeVar

from lockdoctor.errors import HistoryError
from lockdoctor.etcd.client import connect
from lockdoctor.formatting import display_name, format_datetime
from lockdoctor.history.reader import open_reader
from lockdoctor.options.cluster import EVERY_KEY, PrefixFlags
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import print_message
from lockdoctor.scan.request import ScanMode

if TYPE_CHECKING:
    from lockdoctor.etcd.connection.settings import ConnectionSettings
    from lockdoctor.history_location import HistoryLocation
    from lockdoctor.model.history_rows import StoredRun

_Flags = TypeVar("_Flags", bound=PrefixFlags)


def repeat_last_scan(
    flags: _Flags, settings: ConnectionSettings, history: HistoryLocation | None, verb: str
) -> _Flags | None:
    """
    Return the flags with the prefixes of this cluster's last scan, and tell the user.

    Args:
        verb: What the command does with them, such as "Rescanning".

    Returns:
        None if the history has no scan of this cluster.
    """
    scans = _load_scans(history)
    if not scans:
        return None
    cluster_id = SignalAwareRunner().run(_read_cluster_id(settings))
    scan = next((stored for stored in scans if stored.cluster_id == cluster_id), None)
    if scan is None:
        return None
    is_all_keys = EVERY_KEY in scan.prefixes
    scope = "all keys" if is_all_keys else ", ".join(map(display_name, scan.prefixes))
    print_message(f"{verb} {scope}, as in the last scan ({format_datetime(scan.ended_at)}).")
    hex_prefixes = [] if is_all_keys else [prefix.hex() for prefix in scan.prefixes]
    return dataclasses.replace(flags, prefix_hex=hex_prefixes, all_keys=is_all_keys)


def _load_scans(history: HistoryLocation | None) -> list[StoredRun]:
    """Return the stored scans that had prefixes, newest first; empty if there is no history."""
    if history is None:
        return []
    try:
        with open_reader(history, SystemClock().read_anchor()) as reader:
            return [
                run for run in reader.runs() if run.command == ScanMode.SCAN.value and run.prefixes
            ]
    except HistoryError:
        return []


async def _read_cluster_id(settings: ConnectionSettings) -> int:
    async with await connect(settings, SystemClock()) as cluster:
        return (await cluster.status()).cluster_id
