"""Tell a run about single locks from one that sets up checks. No answer may narrow the checks."""

from collections.abc import Container, Iterable, Sequence

from lockdoctor.core.locks.locks import outermost_prefixes
from lockdoctor.core.locks.policy import is_under_prefix
from lockdoctor.core.model.history_rows import StoredRun
from lockdoctor.scan.request import ScanMode

Prefixes = tuple[bytes, ...]


def find_wider_prefixes(
    scanned: Prefixes, configured: Prefixes, locks: Container[bytes], runs: Sequence[StoredRun]
) -> Prefixes:
    """Return the prefixes in use, if this run is only about single locks or a part of them."""
    names, wider = [prefix.rstrip(b"/") for prefix in scanned], Prefixes()
    if names_locks(scanned, locks):
        wider = _find_around(names, {configured, *(run.prefixes for run in runs)})
    if wider or covers(configured, scanned):
        return wider
    # A line for a part of what is checked would hide the rest.
    return _find_around(names, {r.prefixes for r in runs if r.command == ScanMode.CHECK.value})


def covers(configured: Prefixes, scanned: Prefixes) -> bool:
    """Return whether checks with the config file's prefixes see all that this run saw."""
    return all(prefix.startswith(configured) for prefix in scanned)


def reaches(scope: Prefixes, name: bytes) -> bool:
    """Return whether a run with these prefixes reads a lock, given its name or its prefix."""
    return any(is_under_prefix(name, prefix) for prefix in scope)


def names_locks(scanned: Prefixes, locks: Container[bytes]) -> bool:
    """Return whether each prefix is the name of a lock, with or without a final slash."""
    names = (prefix.rstrip(b"/") for prefix in scanned)
    return all(name in locks or name + b"/" in locks for name in names)


def _find_around(names: Iterable[bytes], scopes: set[Prefixes]) -> Prefixes:
    """Return all prefixes of the scopes that lie around the names; nothing if a name has none."""
    wider: list[bytes] = []
    for name in names:
        around = [s for s in scopes if any(name.startswith(p) and name != p for p in s)]
        if not around:
            return ()
        wider += (prefix for scope in around for prefix in scope)
    return outermost_prefixes(sorted(wider))
