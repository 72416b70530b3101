"""Lists the calls in a module that acquire a lock, for matching to a live one."""

from __future__ import annotations

from dataclasses import dataclass

from tree_sitter import Node

from lockdoctor.lint.engine import Analysis
from lockdoctor.lint.findings import Finding, Place
from lockdoctor.lint.go.call_sites import node_position
from lockdoctor.lint.go.scopes import Function


@dataclass(frozen=True, kw_only=True, eq=False)
class LockSite:
    """A call that acquires a lock: etcd's own Lock, TryLock or Campaign, or a lock helper."""

    place: Place
    function: Function
    call: Node
    helpers: tuple[Function, ...]
    """The lock helpers that the call can invoke; empty if it calls etcd's client itself."""
    constructor: Node | None
    """For a call of etcd's client: the NewMutex call, if the same function makes it."""
    has_other_backends: bool
    """Whether the call goes through an interface that several types implement."""
    is_in_helper: bool
    """Whether the function returns with the lock held, so that its callers are sites too."""
    is_handed_on: bool
    """Whether any path returns or stores the lock, or passes it to other code."""
    is_released: bool
    """Whether the function releases the lock on at least one path."""
    shares_session: bool | None
    """Whether other locks use the same session, or None if that is unknown."""
    release: str
    """The name of the method or function that releases the lock; empty if it is unknown."""
    findings: tuple[Finding, ...]
    """The findings at the call, including those that lint omits as superseded."""


def find_lock_sites(analysis: Analysis) -> list[LockSite]:
    """Return every call that acquires a lock, with or without a finding, in source order."""
    by_place: dict[Place, list[Finding]] = {}
    for finding in (*analysis.findings, *analysis.superseded):
        by_place.setdefault(finding.place, []).append(finding)
    sites = [
        LockSite(
            place=(place := node_position(hold.function.file, hold.call)),
            function=hold.function,
            call=hold.call,
            helpers=tuple(helper.function for helper in hold.helpers),
            constructor=None if hold.helpers else hold.acquisition.constructor,
            has_other_backends=analysis.module.has_several_backends(hold.call, hold.function),
            is_in_helper=hold.function.outermost in analysis.helpers and hold.is_kept,
            is_handed_on=hold.is_handed_on,
            is_released=hold.is_released,
            shares_session=hold.shares_session,
            release=hold.release_name,
            findings=tuple(by_place.get(place, ())),
        )
        for hold in analysis.locks.holds
    ]
    return sorted(sites, key=lambda site: (site.place.file, site.place.line))
