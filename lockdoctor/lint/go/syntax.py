"""Navigates the syntax tree of a Go file."""

from collections.abc import Iterator

from tree_sitter import Node


def node_text(node: Node | None) -> str:
    """Return a syntax node's source text, or an empty string for None."""
    return "" if node is None or node.text is None else node.text.decode(errors="replace")


def get_field(node: Node | None, *fields: str) -> Node | None:
    """Follow a chain of tree-sitter field names from a node. Return None if any is missing."""
    for name in fields:
        node = None if node is None else node.child_by_field_name(name)
    return node


def walk_ancestors(node: Node, top: Node | None = None) -> Iterator[Node]:
    """Yield the nodes that contain a node, innermost first, and stop before `top`."""
    while (parent := node.parent) is not None and parent != top:
        yield parent
        node = parent


def find_descendants(node: Node | None, *types: str) -> list[Node]:
    """Return the nodes of some types inside a node, including the node itself, in source order."""
    found, todo = [], [node] if node is not None else []
    while todo:
        current = todo.pop()
        if current.type in types:
            found.append(current)
        todo += reversed(current.named_children)
    return found


def find_call_nodes(node: Node | None) -> list[Node]:
    return find_descendants(node, "call_expression")


def get_called(call: Node) -> Node | None:
    """Return what a call invokes, without type arguments: `s.Take[T]` is parsed as an index."""
    called = get_field(call, "function")
    return get_field(called, "operand") if called and called.type == "index_expression" else called


def called_name(call: Node | None) -> str:
    """Return the name of the function or method that a call invokes, without its qualifier."""
    called = get_field(call, "function")
    is_literal = called is not None and called.type == "func_literal"
    return "" if is_literal else node_text(get_field(called, "field") or called)


def list_arguments(call: Node | None) -> list[Node]:
    """Return the arguments of a call, or an empty list for any other node."""
    return list_children(get_field(call, "arguments"))


def list_targets(value: Node) -> list[Node]:
    """Return the targets of the assignment or `var` that has an expression among its values."""
    values = value.parent
    if values is None or values.type != "expression_list" or values.parent is None:
        return []
    left = get_field(values.parent, "left")
    return list_children(left) or values.parent.children_by_field_name("name")


def list_children(node: Node | None) -> list[Node]:
    """Return a syntax node's named children without comments, or an empty list for None."""
    return (
        [] if node is None else [child for child in node.named_children if child.type != "comment"]
    )


def is_within(inner: Node, outer: Node) -> bool:
    """Return whether `inner` lies inside `outer` in the source."""
    return outer.start_byte <= inner.start_byte and inner.end_byte <= outer.end_byte
