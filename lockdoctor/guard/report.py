"""The result of a guarded command."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from lockdoctor.evidence.process_data import SessionOpener
from lockdoctor.evidence.processes import LeakingCode
from lockdoctor.evidence.unseen import Unseen
from lockdoctor.guard.baseline import KnownLeftover
from lockdoctor.guard.leftovers import Leftover
from lockdoctor.locks.leases import LeaseId


class GuardReport(Struct, frozen=True, kw_only=True):
    """What a command left behind in etcd."""

    prefixes: tuple[bytes, ...]
    leftovers: tuple[Leftover, ...]
    """Those that no baseline accepts."""
    watched_s: float
    """Seconds from the first look after the command to the last."""
    has_written: bool | None
    """Whether a key below the prefixes was written meanwhile; None where etcd no longer has it."""
    unattributed: int = 0
    """New sessions without a key, which might be those of other clients."""
    known: int = 0
    """The number of leftovers that the baseline accepts."""
    stale: tuple[KnownLeftover, ...] = ()
    """Entries of the baseline without a leftover."""
    openers: Mapping[LeaseId, SessionOpener] = {}
    """Who opened the sessions, as far as profiles show."""
    code: tuple[LeakingCode, ...] = ()
    """Where the linter finds the code that probably left them."""
    unseen: tuple[Unseen, ...] = ()
    """The processes that could not be read."""
