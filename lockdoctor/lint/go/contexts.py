"""Finds where Go contexts come from, and what ends them."""

from __future__ import annotations

from tree_sitter import Node

from lockdoctor.lint.go.scopes import Function, find_defining_call
from lockdoctor.lint.go.syntax import get_field, list_children, node_text


def find_context_canceled_on_return(function: Function, context: str) -> Node | None:
    """Return the call that creates a context, if the function defers its cancel function."""
    context_call = find_defining_call(function, context) if context.isidentifier() else None
    if (
        context_call is None
        or context_call.parent is None
        or function.file.enclosing_function(context_call) is not function
    ):
        return None
    names = list_children(get_field(context_call.parent.parent, "left"))
    is_canceled = len(names) > 1 and f"defer {node_text(names[1])}()" in node_text(function.node)
    return context_call if is_canceled else None
