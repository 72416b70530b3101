"""Parses Go source with tree-sitter, and navigates the syntax tree."""

from __future__ import annotations

from functools import cache

import tree_sitter_go
from tree_sitter import Language, Node, Parser


@cache
def _go_parser() -> Parser:
    return Parser(Language(tree_sitter_go.language()))


def parse_go(source: bytes) -> Node:
    """Parse Go source and return the root node. Invalid or unknown syntax becomes ERROR nodes."""
    return _go_parser().parse(source).root_node


def node_text(node: Node | None) -> str:
    """Return a syntax node's source text, or an empty string for None."""
    return "" if node is None or node.text is None else node.text.decode(errors="replace")


def get_field(node: Node | None, *fields: str) -> Node | None:
    """Follow a chain of tree-sitter field names from a node. Return None if any is missing."""
    for name in fields:
        node = None if node is None else node.child_by_field_name(name)
    return node


def list_children(node: Node | None) -> list[Node]:
    """Return a syntax node's named children without comments, or an empty list for None."""
    return (
        [] if node is None else [child for child in node.named_children if child.type != "comment"]
    )
