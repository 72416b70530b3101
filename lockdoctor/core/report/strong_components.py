"""Find the strongly connected components of a directed graph, with Tarjan's algorithm."""

from collections.abc import Hashable, Iterator, Mapping, Sequence


def find_strong_components[N: Hashable](edges: Mapping[N, Sequence[N]]) -> list[list[N]]:
    """
    Return the strongly connected components of a directed graph, sinks first.

    A single node counts as a component only if it has an edge to itself. The search is iterative,
    so long paths do not hit the recursion limit.

    Source: Tarjan, SIAM J. Comput. 1 (1972), 146.
    """
    search = _Tarjan(edges)
    components: list[list[N]] = []
    for root in edges:
        if root not in search.index:
            components += search.start_from(root)
    return components


class _Tarjan[N: Hashable]:
    """One run of Tarjan's algorithm."""

    def __init__(self, edges: Mapping[N, Sequence[N]]) -> None:
        self.edges = edges
        self.index: dict[N, int] = {}  # the order in which the nodes were first visited
        self.low: dict[N, int] = {}  # the lowest index on the stack that each node can reach
        self.stack: list[N] = []  # the visited nodes whose component is not complete yet
        self.on_stack: set[N] = set()

    def start_from(self, root: N) -> Iterator[list[N]]:
        """Search depth first from `root`, and yield each component as it is completed."""
        # In place of recursion: each node on the current path, with its remaining successors.
        path = [(root, self._enter(root))]
        while path:
            node, successors = path[-1]
            successor = next(successors, None)
            if successor is None:
                path.pop()
                if path:
                    parent = path[-1][0]
                    self.low[parent] = min(self.low[parent], self.low[node])
                # A node that reaches no earlier one is the root of a component.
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
