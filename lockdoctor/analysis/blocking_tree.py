"""The blocking tree: which locks are stuck because their holders wait for other locks."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from typing import Generic, NamedTuple, TypeVar

from msgspec import Struct

from lockdoctor.locks.leases import LeaseId
from lockdoctor.locks.locks import Lock, LockId

N = TypeVar("N", bound=Hashable)


def strongly_connected(edges: Mapping[N, Sequence[N]]) -> list[list[N]]:
    """
    Return the strongly connected components of a directed graph, sinks first.

    A single node counts as a component only if it has an edge to itself. The search is iterative,
    so long paths do not hit the recursion limit.

    Source: Tarjan, SIAM J. Comput. 1 (1972), 146.
    """
    return list(_Tarjan(edges).components())


class _Tarjan(Generic[N]):
    """One run of Tarjan's algorithm."""

    def __init__(self, edges: Mapping[N, Sequence[N]]) -> None:
        self.edges = edges
        self.index: dict[N, int] = {}
        self.low: dict[N, int] = {}
        self.stack: list[N] = []
        self.on_stack: set[N] = set()

    def components(self) -> Iterator[list[N]]:
        for root in self.edges:
            if root not in self.index:
                yield from self._search(root)

    def _search(self, root: N) -> Iterator[list[N]]:
        """Run a depth-first search from `root`, and yield each component as it is completed."""
        path = [(root, self._enter(root))]
        while path:
            node, successors = path[-1]
            successor = next(successors, None)
            if successor is None:
                path.pop()
                if path:
                    parent = path[-1][0]
                    self.low[parent] = min(self.low[parent], self.low[node])
                if self.low[node] == self.index[node]:
                    yield from self._leave(node)
            elif successor not in self.index:
                path.append((successor, self._enter(successor)))
            elif successor in self.on_stack:
                self.low[node] = min(self.low[node], self.index[successor])

    def _enter(self, node: N) -> Iterator[N]:
        """Assign a node its index and push it on the stack. Return its successors."""
        self.index[node] = self.low[node] = len(self.index)
        self.stack.append(node)
        self.on_stack.add(node)
        return iter(self.edges.get(node, ()))

    def _leave(self, node: N) -> Iterator[list[N]]:
        """Pop the component whose root is `node`, and yield it if it contains a cycle."""
        members: list[N] = []
        while not members or members[-1] != node:
            members.append(self.stack.pop())
        self.on_stack.difference_update(members)
        if len(members) > 1 or node in self.edges.get(node, ()):
            yield members


MAX_COUNT_STEPS = 1_000_000
"""How many edges may be followed to count blocked waiters, for all roots together."""


class BlockedLock(Struct, frozen=True, kw_only=True):
    """One row of the blocking tree."""

    lock: LockId
    level: int
    """The depth in the tree. 0 is a root, whose holder waits for no lock or is in a deadlock."""
    behind: LockId | None
    """The lock that its holder waits for; None for a root."""
    session: LeaseId | None
    """The holder's lease."""
    waiters: int
    """The number of waiters in this lock's own queue."""
    blocks: int | None
    """
    For a root, the waiters in its queue and in all queues behind it. None for other locks, or if
    there were too many to count.
    """


class BlockedCount(NamedTuple):
    """The waiters and locks blocked by one lock, or by several."""

    waiters: int
    """Waiters in all queues."""
    behind: int
    """The number of further locks that are blocked behind them."""


class BlockingTree:
    """Arranges locks into trees: a lock's children are the locks whose holders wait for it."""

    def __init__(self, locks: Sequence[Lock], waits: Mapping[int, Sequence[int]]) -> None:
        """
        Build the tree.

        Args:
            waits: For each lock, the locks that its holder waits for, all as indexes into `locks`.
        """
        self.locks = locks
        self.waits = waits
        self.children: dict[int, list[int]] = {}
        for child, parents in waits.items():
            for parent in parents:
                self.children.setdefault(parent, []).append(child)
        self.steps = 0
        self.shown: set[int] = set()

    def rows(self) -> Iterator[BlockedLock]:
        """Yield the rows depth first, starting with the root that blocks the most waiters."""
        roots = [index for index in self.children if index not in self.waits]
        waiter_counts = {index: self._count_waiters(index) for index in roots}
        for index in sorted(roots, key=lambda index: (-(waiter_counts[index] or 0), index)):
            yield from self._walk(index, waiter_counts[index])
        # The remaining locks are in or behind a deadlock, which has no natural root.
        for cycle in reversed(strongly_connected(self.children)):
            if self.shown.isdisjoint(cycle):
                yield from self._walk(min(cycle), self._count_waiters(min(cycle)))

    def _walk(self, root: int, blocks: int | None) -> Iterator[BlockedLock]:
        """Yield the rows of a root and its descendants, skipping those already yielded."""
        self.shown.add(root)
        yield self._build_row(root, 0, None, blocks)
        pending = [(child, root, 1) for child in reversed(self.children[root])]
        while pending:
            index, parent, level = pending.pop()
            if index in self.shown:
                continue
            self.shown.add(index)
            yield self._build_row(index, level, parent, None)
            children = self.children.get(index, ())
            pending += [(child, index, level + 1) for child in reversed(children)]

    def _build_row(
        self, index: int, level: int, parent: int | None, blocks: int | None
    ) -> BlockedLock:
        lock = self.locks[index]
        return BlockedLock(
            lock=lock.id,
            level=level,
            behind=None if parent is None else self.locks[parent].id,
            session=lock.holder.lease_id if lock.holder and lock.holder.has_lease else None,
            waiters=len(lock.waiters),
            blocks=blocks,
        )

    def blocked_by(self, indexes: Collection[int]) -> BlockedCount | None:
        """Count the waiters and locks behind some locks; None if that takes too many steps."""
        reached = self._find_reachable(indexes)
        if reached is None:
            return None
        waiters = sum(len(self.locks[index].waiters) for index in reached)
        return BlockedCount(waiters, len(reached) - len(indexes))

    def _count_waiters(self, index: int) -> int | None:
        blocked = self.blocked_by([index])
        return blocked.waiters if blocked else None

    def _find_reachable(self, indexes: Collection[int]) -> set[int] | None:
        """Return some locks and all their descendants; None once the step budget is used up."""
        reached = set(indexes)
        pending = list(indexes)
        while pending:
            for child in self.children.get(pending.pop(), ()):
                self.steps += 1
                if self.steps > MAX_COUNT_STEPS:
                    return None
                if child not in reached:
                    reached.add(child)
                    pending.append(child)
        return reached
