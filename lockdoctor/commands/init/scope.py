"""Decide which prefixes the checks should cover. No answer to `init` may narrow them."""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from typing import NamedTuple

from lockdoctor.core.locks.locks import outermost_prefixes
from lockdoctor.core.model.history_rows import StoredRun
from lockdoctor.scan.request import ScanMode

Prefixes = tuple[bytes, ...]


class CheckScope(NamedTuple):
    """What the checks cover after this run."""

    prefixes: Prefixes
    """Those of a new file and of the cron line."""
    wider: Prefixes
    """The prefixes in use, if this run is only about single locks or a part of them."""
    is_missed: bool
    """The file has prefixes, but they do not cover this run."""


def find_check_scope(
    scanned: Prefixes, configured: Prefixes, locks: Container[bytes], runs: Sequence[StoredRun]
) -> CheckScope:
    """Return the scope of the checks, given the locks that the scan or the history has seen."""
    names, wider = [prefix.rstrip(b"/") for prefix in scanned], Prefixes()
    if all(name in locks or name + b"/" in locks for name in names):
        wider = _find_around(names, {configured, *(run.prefixes for run in runs)})
    is_configured = all(prefix.startswith(configured) for prefix in scanned)
    if not (wider or is_configured):  # a line for a part of what is checked would hide the rest
        wider = _find_around(names, {r.prefixes for r in runs if r.command == ScanMode.CHECK.value})
    prefixes = configured if wider or is_configured else scanned
    return CheckScope(prefixes, wider, is_missed=bool(configured) and not is_configured)


def _find_around(names: Iterable[bytes], scopes: set[Prefixes]) -> Prefixes:
    """Return all prefixes of the scopes that lie around the names; nothing if a name has none."""
    wider: list[bytes] = []
    for name in names:
        around = [s for s in scopes if any(name.startswith(p) and name != p for p in s)]
        if not around:
            return ()
        wider += (prefix for scope in around for prefix in scope)
    return outermost_prefixes(sorted(wider))
