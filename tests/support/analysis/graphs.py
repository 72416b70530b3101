"""Brute-force graph algorithms, used as references in property tests."""

from collections.abc import Collection, Hashable


def mutually_reachable[N: Hashable](edges: Collection[tuple[N, N]]) -> list[set[N]]:
    """Return the strongly connected components that contain a cycle."""
    nodes = {node for edge in edges for node in edge}
    reach = {node: reach_from(node, edges) for node in nodes}
    components: list[set[N]] = []
    for node in nodes:
        mutual = {other for other in nodes if other in reach[node] and node in reach[other]}
        if mutual and mutual not in components:
            components.append(mutual)
    return components


def reach_from[N: Hashable](node: N, edges: Collection[tuple[N, N]]) -> set[N]:
    """Return the nodes reachable from `node` over at least one edge."""
    reached: set[N] = set()
    pending = [node]
    while pending:
        here = pending.pop()
        new = {to for start, to in edges if start == here} - reached
        reached |= new
        pending += new
    return reached
