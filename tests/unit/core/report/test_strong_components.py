"""Finding the strongly connected components of a graph."""

from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.report.strong_components import find_strong_components
from tests.support.analysis.graphs import mutually_reachable

nodes = st.integers(0, 7)
graphs = st.sets(st.tuples(nodes, nodes), max_size=20)


def by_start(edges: Iterable[tuple[int, int]]) -> dict[int, list[int]]:
    """Return the edges as an adjacency list."""
    successors: dict[int, list[int]] = {}
    for start, to in edges:
        successors.setdefault(start, []).append(to)
    return successors


@given(graphs)
def test_components_match_brute_force_in_reverse_topological_order(
    edges: set[tuple[int, int]],
) -> None:
    components = find_strong_components(by_start(edges))

    expected = mutually_reachable(edges)
    assert len(components) == len(expected)
    assert all(set(members) in expected for members in components)
    for number, members in enumerate(components):
        later = {node for after in components[number + 1 :] for node in after}
        assert not any(start in members and to in later for start, to in edges)


@pytest.mark.parametrize("length", [2, 3, 50_000])
def test_long_cycle_is_one_component_without_recursion(length: int) -> None:
    edges = {n: [(n + 1) % length] for n in range(length)}

    assert [sorted(component) for component in find_strong_components(edges)] == [
        list(range(length))
    ]
