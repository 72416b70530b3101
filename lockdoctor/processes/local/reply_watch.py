"""
Finds which processes receive the keepalive replies for which leases.

A reply in memory proves nothing: a forked child inherits it, a former renewer keeps it, and the
reply to a grant has the same bytes. So a reply counts only if it *appears* after a first look.
Only lease IDs leave this module.
"""

import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from lockdoctor.core.evidence.process_data import SeenReplies
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.local.memory import ProcessMemory
from lockdoctor.processes.local.replies import MAX_REPLY_BYTES, Reply, ReplyFinder
from lockdoctor.processes.source_types import AwaitedReplies
from lockdoctor.runtime.system import PROC

MAX_LOOKS = 16
"""Looks per keepalive period. A busy process soon overwrites a reply, so two would miss it."""

MAX_REPLIES = 100_000
"""The most replies kept of all first looks together, at about 200 bytes each."""

RELAY_DELAY_S = 0.2
"""How long after a proxy its client may get a reply."""


class Look(NamedTuple):
    """What one pass over a process's heap found."""

    replies: Collection[Reply]
    skipped: Sequence[range] = ()
    """The addresses whose content could not be read."""


def take_look(pid: int, awaited: AwaitedReplies, until: float) -> Look:
    """
    Search a process's heap once.

    Raises:
        TimeoutError: The search is incomplete, so a later one could take an old reply for new.
        OSError: The process has exited, or may not be read.
    """
    finder, replies = ReplyFinder(awaited), set[Reply]()
    # Opened anew each time: a child that shares its parent's memory until it calls exec, as with
    # posix_spawn, would otherwise go on showing the parent's.
    with contextlib.closing(ProcessMemory(PROC / str(pid))) as memory:
        for address, chunk in memory.chunks():
            replies.update(finder.find(address, chunk))
            if time.monotonic() > until or len(replies) > MAX_REPLIES:
                raise TimeoutError
        return Look(replies, memory.skipped)


def find_new_leases(first: Look, later: Look, min_revision: int) -> set[LeaseId]:
    """Return the leases for which a reply has arrived between two looks."""
    return {
        reply.lease_id
        for reply in later.replies
        # A garbage collector can move an old reply. Its revision shows that, if etcd has had a
        # write since.
        if reply.revision >= min_revision and reply not in first.replies
        if not any(gap.start - MAX_REPLY_BYTES < reply.address < gap.stop for gap in first.skipped)
    }


class _Watched:
    """One process, and what its looks have found."""

    def __init__(self, budget_s: float) -> None:
        self.budget_s = budget_s
        """How much longer its memory may be read."""
        self.look_s = 0.0
        """How long its last look took."""
        self.first: Look | None = None
        self.seen: set[LeaseId] = set()
        self.new: set[LeaseId] = set()


class ReplyWatch:
    """Looks at some processes until each lease's reply has appeared, or a period has passed."""

    def __init__(
        self,
        awaited: AwaitedReplies,
        clients: Mapping[int, Collection[int]],
        get_budget_s: Callable[[int], float],
    ) -> None:
        """
        Prepare the watch.

        Args:
            clients: For each process that may be a proxy, the processes that are connected to it.
                They are read only once it has shown a reply.
            get_budget_s: Returns for how long, in total, the memory of a process may be read.
        """
        self._awaited, self._clients = awaited, clients
        self._get_budget_s = get_budget_s
        self._watched: dict[int, _Watched] = {}
        self.errors: dict[int, OSError] = {}
        """Why a process could not be watched to the end."""

    def run(self, pids: Iterable[int], until: float) -> dict[int, SeenReplies]:
        """Watch the processes, and return what was seen in each that could be read. Blocks."""
        self._watched = {pid: _Watched(self._get_budget_s(pid)) for pid in pids}
        round_s = self._look_at_all(until)
        # A reply that arrives during the first look is part of it, so the period starts now.
        # Twice the time of a round is left for the last one.
        ends_at = min(time.monotonic() + self._awaited.period_s, until - 2 * round_s)
        is_last = False
        while not is_last and self._watched.keys() - self.errors.keys():
            # Large heaps get fewer looks, and at most half of a core.
            pause_s = max(self._awaited.period_s / MAX_LOOKS, round_s)
            left_s = max(0.0, ends_at - time.monotonic())
            is_last = left_s <= pause_s + round_s
            time.sleep(left_s if is_last else pause_s)
            round_s = self._look_at_all(until, is_last=is_last)
            found = {*self._summarize(pid).new for pid in self._watched}
            is_last = is_last or found >= self._awaited.ttls.keys()
        if any(process.new and self._clients.get(pid) for pid, process in self._watched.items()):
            time.sleep(RELAY_DELAY_S)
            self._look_at_all(until, only=self._list_clients_of_receivers())
        return {
            pid: self._summarize(pid)
            for pid, process in self._watched.items()
            if process.new or pid not in self.errors
        }

    def _list_clients_of_receivers(self) -> list[int]:
        receivers = (pid for pid, process in self._watched.items() if process.new)
        return [client for pid in receivers for client in self._clients.get(pid, ())]

    def _look_at_all(
        self, until: float, *, is_last: bool = True, only: Iterable[int] | None = None
    ) -> float:
        """Look at each process once, and return how long that took."""
        started_at = time.monotonic()
        pids = list(self._watched if only is None else dict.fromkeys(only))
        for pid in pids:  # it grows
            process = self._watched[pid]
            # The last look matters most, because it covers the whole period.
            if pid in self.errors or (not is_last and process.budget_s < 3 * process.look_s):
                continue
            try:
                self._look_at(pid, until)
            except OSError as error:
                self.errors[pid] = error
            for client in self._clients.get(pid, ()) if process.seen else ():
                if client not in self._watched:
                    self._watched[client] = _Watched(self._get_budget_s(client))
                    pids.append(client)
        return time.monotonic() - started_at

    def _look_at(self, pid: int, until: float) -> None:
        process, started_at = self._watched[pid], time.monotonic()
        look = take_look(pid, self._awaited, min(until, started_at + process.budget_s))
        process.look_s = time.monotonic() - started_at
        process.budget_s -= process.look_s
        if process.first is None:
            kept = (len(other.first.replies) for other in self._watched.values() if other.first)
            if sum(kept) + len(look.replies) > MAX_REPLIES:
                raise TimeoutError
            process.first = look
        process.new |= find_new_leases(process.first, look, self._awaited.min_revision)
        process.seen.update(reply.lease_id for reply in look.replies)

    def _summarize(self, pid: int) -> SeenReplies:
        """Return what a process has received, except for what it may only have passed on."""
        process = self._watched[pid]
        new = set(process.new)
        for client in self._watched.keys() & self._clients.get(pid, ()):
            new -= self._watched[client].seen
            if isinstance(self.errors.get(client), PermissionError | TimeoutError):
                new.clear()  # that client may have them all
        return SeenReplies(new=frozenset(new), unproven=frozenset(process.seen - new))
