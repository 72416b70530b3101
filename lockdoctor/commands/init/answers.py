"""Turn a person's answer into a table, whether it was typed or given as flags."""

from __future__ import annotations

from collections.abc import Collection

from lockdoctor.commands.init.families import Family
from lockdoctor.commands.init.options import InitFlags
from lockdoctor.commands.init.proposals import Proposal
from lockdoctor.commands.init.tables import LockTable
from lockdoctor.core.formatting import brief_name
from lockdoctor.core.locks.durations import format_duration, parse_duration
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Scope
from lockdoctor.core.locks.recipes.hand_made import is_named_like_lock
from lockdoctor.errors import ConfigError

MAY_BE_WAITER = "Its name is random, and it may be a waiter. Such keys need a [[recipe]]."

_COMMENTS = {
    Kind.ELECTION: "A leader: it is held by design.",
    Kind.REGISTRATION: "Not a lock: it is kept alive by design.",
    Kind.LOCK: "A lock.",
}


def build_table(family: Family, limits: Limits) -> LockTable:
    """Return the table for an answer. A limit says that a plain key is a lock, too."""
    if "max_hold_s" not in limits:
        return LockTable(family, limits, _COMMENTS[limits["kind"]])
    # The kind allows `revoke --yes`, so it is kept from whatever may match a waiter.
    is_one_holder = family.scope is Scope.NAME and not family.may_wait
    if family.is_plain_key and is_one_holder and not family.has_own_table:
        limits = Limits(kind=Kind.LOCK) | limits
    return LockTable(family, limits, "A job: a longer hold is a leak.")


def find_answered_lock(
    flags: InitFlags, scanned: tuple[bytes, ...], locks: Collection[bytes], *, is_part: bool
) -> bytes | None:
    """
    Return the one lock that was named, if --write makes --max-hold or --kind an answer about it.

    Args:
        locks: The names of the locks that the scan or the history has seen.
        is_part: A wider prefix is in use. If not, a name with locks under it is their prefix.
    """
    if not (flags.write and (flags.kind or flags.max_hold_s) and len(scanned) == 1):
        return None
    stem = scanned[0].rstrip(b"/")
    name = next((name for name in (scanned[0], stem, stem + b"/") if name in locks), None)
    is_directory = any(other != name and other.startswith(stem + b"/") for other in locks)
    return name if is_part or not is_directory else None


def propose_from_flags(family: Family, flags: InitFlags) -> Proposal:
    """
    Return the answer that the flags give about one lock, less what its own table says already.

    Raises:
        ConfigError: The flags contradict each other, or would make a lock of a possible waiter.
    """
    if flags.max_hold_s and flags.kind not in {None, Kind.LOCK}:
        raise ConfigError(f"--max-hold does nothing beside --kind {flags.kind.value}. Drop one.")
    limits = Limits(kind=flags.kind) if flags.kind else Limits()
    if flags.max_hold_s:
        limits["max_hold_s"] = parse_duration(format_duration(flags.max_hold_s))  # as in the file
    needs_kind = flags.kind is Kind.LOCK or not (flags.kind or is_named_like_lock(family.subject))
    if family.may_wait and needs_kind:
        raise ConfigError(f"Cannot declare {brief_name(family.subject)} a lock. {MAY_BE_WAITER}")
    own = family.own_settings if family.has_own_table else Limits()
    if own.get("kind") is flags.kind:
        limits.pop("kind", None)
    if own.get("max_hold_s") == limits.get("max_hold_s"):
        limits.pop("max_hold_s", None)
    return Proposal(family=family, answer=build_table(family, limits) if limits else None)
