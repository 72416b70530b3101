"""Decide which prefixes the checks should cover. No answer to `init` may narrow them."""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence

from lockdoctor.core.locks.locks import outermost_prefixes
from lockdoctor.core.model.history_rows import StoredRun
from lockdoctor.scan.request import ScanMode

Prefixes = tuple[bytes, ...]


def find_wider_prefixes(
    scanned: Prefixes, configured: Prefixes, locks: Container[bytes], runs: Sequence[StoredRun]
) -> Prefixes:
    """
    Return the prefixes in use, if each argument is only one lock or a part of them; else nothing.

    Args:
        locks: The names of the locks that the scan or the history has seen.
    """
    names = [prefix.rstrip(b"/") for prefix in scanned]
    are_locks = all(name in locks or name + b"/" in locks for name in names)
    if are_locks and (wider := _find_around(names, {configured, *(run.prefixes for run in runs)})):
        return wider
    if all(prefix.startswith(configured) for prefix in scanned):
        return ()
    # A cron line for a part of what is checked would hide the rest.
    return _find_around(names, {r.prefixes for r in runs if r.command == ScanMode.CHECK.value})


def _find_around(names: Iterable[bytes], scopes: set[Prefixes]) -> Prefixes:
    """Return all prefixes of the scopes that lie around the names; nothing if a name has none."""
    wider: list[bytes] = []
    for name in names:
        around = [s for s in scopes if any(name.startswith(p) and name != p for p in s)]
        if not around:
            return ()
        wider += (prefix for scope in around for prefix in scope)
    return outermost_prefixes(sorted(wider))
