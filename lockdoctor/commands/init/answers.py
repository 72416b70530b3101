"""Turn a person's answer into a table, whether it was typed or given as flags."""

from collections.abc import Collection

from msgspec.structs import replace

from lockdoctor.commands.init.family import Family
from lockdoctor.commands.init.options import InitFlags
from lockdoctor.commands.init.patterns import list_named_locks
from lockdoctor.core.formatting import brief_name
from lockdoctor.core.locks.durations import format_duration, parse_duration
from lockdoctor.core.locks.hand_made import is_named_like_lock, possible_queue_of
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Scope
from lockdoctor.errors import ConfigError

MAY_BE_WAITER = "Its name is random, and it may be a waiter. Such keys need a [[recipe]]."

_COMMENTS = {
    Kind.ELECTION: "A leader: it is held by design.",
    Kind.REGISTRATION: "Not a lock: it is kept alive by design.",
    Kind.LOCK: "A lock.",
}


def apply_answer(family: Family, limits: Limits) -> Family:
    """Return a family with the table for an answer. A limit also declares a plain key a lock."""
    if "max_hold_s" not in limits:
        return replace(family, table=limits, reason=_COMMENTS[limits["kind"]])
    # The kind allows `revoke --yes`, so it is kept from whatever may match a waiter.
    is_one_holder = family.scope is Scope.NAME and not may_wait(family)
    if is_one_holder and (family.undeclared or (family.is_plain_key and not family.has_own_table)):
        limits = Limits(kind=Kind.LOCK) | limits
    return replace(family, table=limits, reason="A job: a longer hold is a leak.")


def apply_warning(family: Family, limits: Limits) -> Family:
    """Return a leaked family with its warning, if any. A key that checks skip also gets a kind."""
    # The kind allows `revoke --yes`, so a key that checks find by its name does not get one.
    is_unnamed = family.is_plain_key and not is_named_like_lock(family.subject)
    is_skipped = "kind" not in family.settings and bool(family.undeclared or is_unnamed)
    if is_skipped and family.scope is Scope.NAME and not may_wait(family):
        limits = Limits(kind=Kind.LOCK) | limits
    return replace(family, table=limits, reason="A lock has leaked here before.", has_leaked=True)


def list_tables_by_name(answer: Family) -> list[Family]:
    """Return an answer as a table for each lock that it is about."""
    named = list_named_locks(answer, is_one_hold=answer.may_widen)
    apply = apply_warning if answer.has_leaked else apply_answer
    return [table for one in named if (table := apply(one, answer.table)).table]


def may_wait(family: Family) -> bool:
    """Return whether it is a plain key whose random name may be a place in a queue."""
    return family.is_plain_key and possible_queue_of(family.subject) != family.subject


def find_answered_lock(
    flags: InitFlags, scanned: tuple[bytes, ...], locks: Collection[bytes], *, is_part: bool
) -> bytes | None:
    """
    Return the one lock that was named, if --write makes --max-hold or --kind an answer about it.

    Args:
        locks: The names of the locks that the scan or the history has seen.
        is_part: A wider prefix is in use. If not, a name with locks under it is their prefix.
    """
    if not (flags.write and flags.limits().keys() & {"kind", "max_hold_s"} and len(scanned) == 1):
        return None
    stem = scanned[0].rstrip(b"/")
    name = next((name for name in (scanned[0], stem, stem + b"/") if name in locks), None)
    is_directory = any(other != name and other.startswith(stem + b"/") for other in locks)
    return name if is_part or not is_directory else None


def apply_flags(family: Family, flags: InitFlags) -> Family:
    """
    Return one lock with the table that the flags ask for, less what its own table says already.

    Raises:
        ConfigError: The limit would have no effect, or a possible waiter would become a lock.
    """
    kind, max_hold_s = flags.limits().get("kind"), flags.limits().get("max_hold_s")
    if max_hold_s and kind and kind is not Kind.LOCK:
        raise ConfigError(f"--max-hold does nothing beside --kind {kind.value}. Drop one.")
    if not (kind or family.is_lock):
        raise ConfigError(
            f"--max-hold does nothing for {brief_name(family.subject)}, because the config file"
            f' gives it kind = "{family.settings["kind"].value}". If it is a job, add --kind lock.'
        )
    needs_kind = kind is Kind.LOCK or not (kind or is_named_like_lock(family.subject))
    if may_wait(family) and needs_kind:
        raise ConfigError(f"Cannot declare {brief_name(family.subject)} a lock. {MAY_BE_WAITER}")
    own, limits = family.own_settings if family.has_own_table else Limits(), Limits()
    if kind and kind is not own.get("kind"):
        limits["kind"] = kind
    limit_s = max_hold_s and parse_duration(format_duration(max_hold_s))  # as written
    if limit_s and limit_s != own.get("max_hold_s"):
        limits["max_hold_s"] = limit_s
    return apply_answer(family, limits) if limits else replace(family, reason="has this setting")
