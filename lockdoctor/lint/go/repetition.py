"""Tells code that runs again and again from code that runs once, such as a registration."""

import re

from tree_sitter import Node

from lockdoctor.lint.go.call_sites import OpeningCall
from lockdoctor.lint.go.edits import find_loop
from lockdoctor.lint.go.libraries import may_return_channel
from lockdoctor.lint.go.packages import Module
from lockdoctor.lint.go.releases import is_acquire_name
from lockdoctor.lint.go.scopes import Function, GoFile
from lockdoctor.lint.go.syntax import (
    called_name,
    find_call_nodes,
    get_field,
    list_children,
    node_text,
)

_ENDLESS_LOOP = re.compile(r"for +\{|for [^{]*range ([\w.]+\.C|time\.Tick\(.*\)) \{")
_WAIT_FOR_EVENT = re.compile(r"<-(?![\w.]+\.C\b|time\.|[\w.]+\.Done\(\))")
_MAX_CALLS = 3


def is_endless(loop: Node | None) -> bool:
    """Return whether a loop has no end of its own: `for {}`, or one over a ticker."""
    return _ENDLESS_LOOP.match(node_text(loop)) is not None


def may_never_end(module: Module, loop: Node | None, file: GoFile) -> bool:
    """Return whether a loop has no condition, or is known to range over a channel."""
    clause = next(iter(list_children(loop)), None)
    if clause is not None and clause.type == "for_clause":
        return get_field(clause, "condition") is None
    is_range = clause is not None and clause.type == "range_clause"
    items = module.types.type_of(get_field(clause, "right"), file) if is_range else None
    return is_endless(loop) or (items is not None and items.body.type == "channel_type")


def is_repeated(module: Module, opening: OpeningCall) -> bool:
    """Return whether the function around a call is one that a process calls many times."""
    function = opening.function
    deletes_its_key = any(
        called_name(call) == "Delete" and call.start_byte > opening.call.start_byte
        for call in function.calls
        if function.file.enclosing_function(call) is function
    )
    is_lock = is_acquire_name(function.name) and "campaign" not in function.name.lower()
    return deletes_its_key or is_lock or _is_called_repeatedly(module, function.outermost, 0)


def _is_called_repeatedly(module: Module, function: Function, depth: int) -> bool:
    if function.serves_request:
        return True
    for caller, call in module.find_callers(function) if depth < _MAX_CALLS else ():
        loop = find_loop(call, caller)
        text = node_text(loop)
        # A loop that waits for an event or ends on success retries: it registers once at a time.
        is_retry = _WAIT_FOR_EVENT.search(text) or re.search(r"\b(break|return)\b", text)
        if (is_endless(loop) and not is_retry) or _is_called_repeatedly(module, caller, depth + 1):
            return True
    return False


def may_repeat(module: Module, function: Function, call: Node, depth: int = 0) -> bool:
    """Return whether a call is in a handler or in any loop, even a retry, or is called from one."""
    if function.serves_request or find_loop(call, function.outermost):
        return True
    callers = module.find_callers(function.outermost) if depth < _MAX_CALLS else ()
    return any(
        may_repeat(module, caller, outer, depth + 1)
        for caller, outer in callers
        if not caller.file.is_test
    )


def starts_goroutine(node: Node | None) -> bool:
    """Return whether code has a `go` statement, or gives work to an errgroup or a worker pool."""
    return any(
        called_name(call) in ("Go", "TryGo", "Submit")
        or (call.parent is not None and call.parent.type == "go_statement")
        for call in find_call_nodes(node)
    )


def starts_pool(module: Module, opening: OpeningCall) -> bool:
    """Return whether a call is in a loop that starts a fixed number of goroutines."""
    loop = find_loop(opening.call, opening.function)
    if is_endless(loop) or not starts_goroutine(loop):
        return False
    clause = list_children(loop)[0]
    if clause.type != "range_clause":
        return get_field(clause, "condition") is not None
    # A loop over a channel starts one for each message, and a library's call may return a channel.
    value, file = get_field(clause, "right"), opening.function.file
    if items := module.types.type_of(value, file):
        return items.body.type != "channel_type"
    return not may_return_channel(value, file)
