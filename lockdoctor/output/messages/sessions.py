"""The sessions behind several findings: what each holds and queues for, and their cycles."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from lockdoctor.core.formatting import and_more, display_name, lock_title
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Kind, Lock
from lockdoctor.core.report.findings import expand_locks
from lockdoctor.core.report.notes import RetryCycleNote
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.findings import name_cycle
from lockdoctor.output.rows import MAX_ROWS

MAX_NAMES = 6
"""How many lines a session's list takes without --all."""


class SessionRow(NamedTuple):
    """A session that holds a flagged lock. The names are safe to print."""

    lease_id: LeaseId
    holds: Sequence[str]
    queues_for: Sequence[str]


def list_session_rows(report: Report, *, shows_all: bool) -> Iterator[SessionRow]:
    """Yield each session with a flagged lock that also holds another, leads or waits."""
    held: dict[LeaseId, list[Lock]] = {}
    queued: dict[LeaseId, set[bytes]] = {}
    for flagged in report.flagged_locks:
        if (key := flagged.lock.holder) and key.has_lease and not flagged.is_released:
            held[key.lease_id] = []
            awaited = queued.setdefault(key.lease_id, set())
            # A lasting wait counts even if the lock that it is for keeps changing hands.
            if flagged.waits_for and not flagged.waits_for.is_for_reader:
                awaited.add(flagged.waits_for.lock)
    for name, sessions in report.session_waits.queued.items():
        for session in filter(queued.__contains__, sessions):
            queued[session].add(name)
    for lock in expand_locks(it for it in report.lock_groups if not it.is_released):
        # A foreign key only blocks this queue. It is listed under its own lock.
        is_held = lock.kind in CONTENDED_KINDS and not lock.foreign_holder
        if is_held and lock.holder and lock.holder.lease_id in held:
            held[lock.holder.lease_id].append(lock)
    # A deadlock's own message says what each of its sessions waits for.
    deadlocked = {it.lock.name for locks in report.cycles.values() for it in locks}
    for lease_id, locks in held.items():
        is_described = deadlocked >= {*queued[lease_id], *(lock.name for lock in locks)}
        if locks[1:] or (queued[lease_id] and not is_described):
            names = [lock_title(lock) for lock in locks if lock.kind is Kind.LOCK]
            leads = [f"{lock_title(lock)} (leads)" for lock in locks if lock.kind is not Kind.LOCK]
            lists = names, leads, list(map(display_name, sorted(queued[lease_id])))
            names, leads, waits = lists if shows_all else map(_shorten, lists)
            yield SessionRow(lease_id, [*names, *leads], waits)


def _shorten(names: list[str]) -> list[str]:
    shown = names[: MAX_NAMES - 1]
    return [*shown, and_more(len(names) - len(shown), "more lock")] if names[MAX_NAMES:] else names


def describe_retry_cycles(report: Report) -> list[str]:
    """Name the locks of each cycle of waits that time out, and say once how to judge one."""
    flagged = {lock.lock.name for lock in report.flagged_locks}
    flagged.difference_update(*(it.locks for it in report.notes if isinstance(it, RetryCycleNote)))
    cycles = [it for it in report.session_waits.retry_cycles if flagged.intersection(it)]
    lines = [
        f"{name_cycle(names)}: each session has queued for"
        f" {'another' if names[2:] else 'the other'}'s lock."
        for names in cycles[:MAX_ROWS]
    ]
    if cycles[MAX_ROWS:]:
        lines.append(f"{and_more(len(cycles) - MAX_ROWS, 'more cycle')}.")
    if lines:
        # Two healthy replicas form such a cycle after one request each.
        whose = "the" if any(names[2:] for names in cycles) else "both"
        lines[-1] += (
            f" Unrelated requests do that too. It is a deadlock only if {whose} holders' logs show"
            " them retrying."
        )
    return lines
