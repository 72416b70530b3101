"""Decide which prefixes the checks should cover. No answer to `init` may narrow them."""

from __future__ import annotations

from collections.abc import Container, Iterable

from lockdoctor.core.locks.locks import outermost_prefixes


def find_wider_prefixes(
    scanned: tuple[bytes, ...], locks: Container[bytes], scopes: Iterable[tuple[bytes, ...]]
) -> tuple[bytes, ...]:
    """
    Return the prefixes in use, if each argument names one lock under them; otherwise nothing.

    Args:
        locks: The names of the locks that the scan or the history has seen.
        scopes: The prefixes of the config file, and those of each stored run.
    """
    scopes = set(scopes)
    wider: list[bytes] = []
    for prefix in scanned:
        name = prefix.rstrip(b"/")
        around = [scope for scope in scopes if any(_is_wider(other, name) for other in scope)]
        if not around or not (name in locks or name + b"/" in locks):
            return ()
        wider += (other for scope in around for other in scope)
    return outermost_prefixes(sorted(wider))


def _is_wider(prefix: bytes, name: bytes) -> bool:
    return name.startswith(prefix) and name != prefix
