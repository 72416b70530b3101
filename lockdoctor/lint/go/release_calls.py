"""Writes the Go call that releases a lock."""

from tree_sitter import Node

from lockdoctor.lint.go.holds import CriticalSection
from lockdoctor.lint.go.packages import RELEASE_METHODS
from lockdoctor.lint.go.scopes import GoFile
from lockdoctor.lint.go.syntax import (
    called_name,
    get_field,
    list_arguments,
    list_children,
    node_text,
)


def format_release(hold: CriticalSection) -> str:
    """Return the Go call that releases a lock; empty if its arguments are unknown."""
    if not hold.releases:
        return ""
    way = hold.releases[0]
    if way.handle.root.isdigit():
        operand = node_text(hold.find_target(int(way.handle.root)))
    elif "[]" in way.handle.path:
        operand = node_text(get_field(hold.call, "function", "operand"))
    else:
        operand = way.handle.root + way.handle.path
    arguments = _format_arguments(hold)
    if operand in ("", "_") or arguments is None or "" in arguments:
        return ""
    code = f"{operand}{'.' if way.method else ''}{way.method}({', '.join(arguments)})"
    return code if code.isprintable() else ""  # a line break would be printed as an escape


def _format_arguments(hold: CriticalSection) -> list[str] | None:
    """Return the arguments for a release: a live context, and what the acquiring call was given."""
    way = hold.releases[0]
    if way.signature is None:
        takes_context = way.method in RELEASE_METHODS and hold.acquisition.kind != "Locker"
        return [_live_context(hold)] if takes_context else []
    arguments: list[str] = []
    for declaration in list_children(get_field(way.signature, "parameters")):
        type_name = node_text(get_field(declaration, "type"))
        if declaration.type == "variadic_parameter_declaration":
            # Options can be left out. Anything else may say which locks to release.
            return arguments if "opt" in type_name.lower() else None
        for _ in declaration.children_by_field_name("name") or [declaration]:
            is_context = type_name == "context.Context"
            arguments.append(_live_context(hold) if is_context else _find_key(hold, len(arguments)))
    return arguments


def _find_key(hold: CriticalSection, position: int) -> str:
    """Return an argument of the acquiring call that the function's own release gets too."""
    keys = {
        node_text(argument)
        for call in hold.function.calls
        if called_name(call) == hold.release_name
        for argument in list_arguments(call)[position : position + 1]
    }
    keys &= set(map(node_text, list_arguments(hold.call)))
    return keys.pop() if len(keys) == 1 else ""


def _live_context(hold: CriticalSection) -> str:
    """Return a context for a release, which is not canceled even if the function's own is."""
    kinds = hold.function.parameters
    contexts = [name for name in hold.function.parameter_names if kinds[name] == "context.Context"]
    first = next(iter(map(node_text, list_arguments(hold.call))), "")
    if not hold.helpers and first.isidentifier():
        contexts.append(first)
    name = next((name for name in contexts if name != "_"), "")
    return format_detached(name, hold.function.file)


def format_detached(context: str, file: GoFile) -> str:
    """Return a context that is never canceled, with another's values if Go can keep them."""
    if not context or file.is_before_go_1_21:
        return "context.Background()"
    return f"context.WithoutCancel({context})"


def is_same_release(hold: CriticalSection, call: Node, code: str) -> bool:
    """Return whether a call differs from `code` only in its context, and not in a lock's name."""
    given, wanted = list_arguments(call), _format_arguments(hold) or []
    return (
        node_text(get_field(call, "function")) == code.partition("(")[0]
        and len(given) == len(wanted)
        and all(
            text in (node_text(argument), _live_context(hold))
            for argument, text in zip(given, wanted, strict=True)
        )
    )
