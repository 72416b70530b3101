"""Where Go source creates sessions and what becomes of them, for matching to a running program."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.lint.findings import Finding, Place


class SessionSite(Struct, frozen=True, kw_only=True):
    """A call that creates a session: NewSession, or a helper in the same package."""

    place: Place
    function: str
    is_closure: bool = False
    open_lines: range
    """The lines of the function at which the session can exist. In a loop, that is all of it."""
    closes: bool = False
    """Whether the function closes the session on any path."""
    unlocks: bool = False
    """Whether the function releases a lock or resigns anywhere."""
    escapes: bool = False
    """Whether other code gets the session, or an ignore comment says that it is meant to stay."""
    lock_escapes: bool = False
    """Whether other code gets a lock of this session, and so can release it."""
    lock_names: tuple[str, ...] = ()
    """How the names of all the session's locks start; empty if that is unknown for any."""
    leaks: tuple[Finding, ...] = ()
    """The findings that explain why the session stays open, those on the session first."""

    @property
    def can_release(self) -> bool:
        """Whether the function can end the hold of a lock itself."""
        return self.closes or self.unlocks


class FunctionSpan(NamedTuple):
    """A top-level function or method, and the lines that it covers."""

    name: str
    lines: range


class FileOutline(Struct, frozen=True, kw_only=True):
    """What it takes to tell whether a Go file is the one that a program was built from."""

    is_main: bool
    functions: tuple[FunctionSpan, ...]
    lines: tuple[str, ...]


class SessionMap(Struct, frozen=True, kw_only=True):
    """The sessions in a source tree, which may contain several programs."""

    sites: tuple[SessionSite, ...] = ()
    other_leaks: tuple[Finding, ...] = ()
    """Findings in functions that create no session, such as a lock on a shared session."""
    files: Mapping[str, FileOutline] = {}
    """By path: the files of the packages that use sessions, and of every `package main`."""
