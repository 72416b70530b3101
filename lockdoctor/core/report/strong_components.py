"""Find the strongly connected components of a directed graph, with a path-based search."""

from collections.abc import Hashable, Mapping, Sequence


def find_strong_components[N: Hashable](edges: Mapping[N, Sequence[N]]) -> list[list[N]]:
    """
    Return the strongly connected components of a directed graph, sinks first.

    A single node counts as a component only if it has an edge to itself. The search is iterative,
    so long paths do not hit the recursion limit.

    Source: Gabow, Path-based depth-first search for strong and biconnected components (2000).
    """
    components: list[list[N]] = []
    stack: list[N] = []  # the visited nodes whose component is not complete yet
    places: dict[N, int | None] = {}  # each visited node's index in the stack, until it leaves
    starts: list[int] = []  # the indexes in the stack at which a component may begin
    # In place of recursion: the index of each node on the current path, with its remaining
    # successors. The path begins outside the graph, from where every node is a successor.
    path = [(-1, iter(edges))]
    while path:
        place, successors = path[-1]
        node = next(successors, None)
        if node is None:
            path.pop()
            # A node that reaches no earlier one is the root of a component.
            if starts and starts[-1] == place:
                members = [stack.pop() for _ in range(starts.pop(), len(stack))]
                places |= dict.fromkeys(members)
                if len(members) > 1 or members[0] in edges.get(members[0], ()):
                    components.append(members)
        elif node not in places:
            places[node] = len(stack)
            starts.append(len(stack))
            path.append((len(stack), iter(edges.get(node, ()))))
            stack.append(node)
        elif (earlier := places[node]) is not None:
            # This edge closes a cycle, so all the nodes since that one are in its component.
            while starts[-1] > earlier:
                starts.pop()
    return components
