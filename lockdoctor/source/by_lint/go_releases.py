"""Says how a Go function releases its lock, from the paths that lint has followed."""

from collections.abc import Sequence

from msgspec.structs import replace
from tree_sitter import Node

from lockdoctor.lint.go.control_flow import ExitKind
from lockdoctor.lint.go.dataflow import PathWalker
from lockdoctor.lint.go.edits import find_loop, find_statement, first_line
from lockdoctor.lint.go.holds import CriticalSection
from lockdoctor.lint.go.module_locks import ModuleLocks
from lockdoctor.lint.go.packages import Module
from lockdoctor.lint.go.scopes import Function
from lockdoctor.lint.go.states import Fate, PathEnd
from lockdoctor.lint.go.syntax import (
    called_name,
    find_call_nodes,
    get_field,
    is_within,
    list_arguments,
    list_children,
    node_text,
)
from lockdoctor.lint.go.uses import LOCK_KINDS
from lockdoctor.lint.release_facts import HANDED_ON, NO_FACT, NOT_RELEASED, Handling, ReleaseFact
from lockdoctor.lint.rules.unlock_rules import (
    find_canceled_release,
    find_release_with_callers_context,
)

_MAX_CALLERS = 3
"""How many functions that only pass a session on are followed to the one that closes it."""


def describe_release(locks: ModuleLocks, hold: CriticalSection) -> ReleaseFact:
    """Return the one fact about a hold's release; NO_FACT unless one is certain."""
    fact = _describe_own_release(locks, hold)
    if fact.handling in {Handling.NOT_DEFERRED, Handling.CALLERS_CONTEXT} and not hold.helpers:
        session = hold.acquisition.session
        if _is_closed_by_callers(locks.module, hold.function, hold.call, session):
            return NO_FACT  # the lock ends with its session, even if its release is skipped
    return fact


def _is_closed_by_callers(
    module: Module, function: Function, call: Node, session: str, depth: int = 0
) -> bool:
    """Return whether a call's session is a parameter that all callers close as they return."""
    # A loop, a goroutine or a handler may go on with the session after a failed release.
    if session not in function.parameter_names or function is not function.outermost:
        return False
    if depth >= _MAX_CALLERS or _may_go_on(call, function):
        return False
    position = function.parameter_names.index(session)
    callers = [pair for pair in module.find_callers(function) if not pair[0].file.is_test]
    for caller, outer in callers:
        name = node_text(next(iter(list_arguments(outer)[position:]), None))
        closes = (find_statement(close) for close in caller.find_calls(f"{name}.Close"))
        is_deferred = any(
            close.type == "defer_statement"
            and close.start_byte < outer.start_byte
            and close.parent is not None
            and is_within(outer, close.parent)
            for close in closes
        )
        is_closed = is_deferred and not _may_go_on(outer, caller)
        if not (is_closed or _is_closed_by_callers(module, caller, outer, name, depth + 1)):
            return False
    return bool(callers)


def _may_go_on(call: Node, function: Function) -> bool:
    return find_loop(call, function) is not None or _is_go(find_statement(call))


def _describe_own_release(locks: ModuleLocks, hold: CriticalSection) -> ReleaseFact:
    function = hold.function
    # When the process exits, its lease expires.
    ends = [end for end in hold.ends if end.step.exit_kind is not ExitKind.EXIT]
    if not ends or function in function.file.too_complex or function.node.has_error:
        return NO_FACT
    if locks.is_in_helper(hold):
        return ReleaseFact(Handling.HANDED_ON, "returns with the lock held, for its caller")
    if deferred := [pair for end in ends if (pair := _run_deferred(hold, end))[1]]:
        is_certain = not (hold.leaks or hold.carried_over) and all(
            fate is Fate.CLOSED and _is_plain_defer(hold, statement) for fate, statement in deferred
        )
        return _describe_deferred(locks, hold) if is_certain else NO_FACT
    # An error path may unlock without `defer`, but the hold that lasts is the one handed on.
    if hold.is_handed_on or any(_is_go(end.step.node) for end in ends):
        return _describe_hand_off(hold, ends)
    if hold.is_released and not hold.ends_by_itself:
        releases = (end.step.node for end in ends if end.fate is Fate.CLOSED)
        line = max(map(first_line, filter(None, releases)))
        text = f"release is not deferred (line {line}), so a panic skips it"
        return ReleaseFact(Handling.NOT_DEFERRED, text)
    return NOT_RELEASED if all(map(hold.is_unreleased, ends)) else NO_FACT


def _run_deferred(hold: CriticalSection, end: PathEnd) -> tuple[Fate | None, Node | None]:
    """
    Return what a path's deferred calls do with the lock, and which `defer` does it.

    A path ends at its first release. So after `defer s.Close()` and `m.Unlock(ctx)`, the deferred
    call has not been looked at yet, although it would release the lock after a panic.
    """
    if end.closed_by:
        return end.fate, end.closed_by
    # A panic can come before `done = true`, which a deferred closure may test.
    state = replace(end.state, facts=frozenset())
    walker = PathWalker(hold.package, hold.function, state, is_lock=True, is_lenient=True)
    return walker.run_deferred(state)


def _is_plain_defer(hold: CriticalSection, statement: Node | None) -> bool:
    """Return whether a `defer` ends this hold by calling the release once, or else Close."""
    names = [called_name(call) for call in find_call_nodes(statement)]
    # A function in between may use another context, and a second call may be a retry.
    if statement is None or (names.count(hold.release_name) or names.count("Close")) != 1:
        return False
    if statement.start_byte > hold.call.start_byte:
        return True
    loop = find_loop(hold.call, hold.function)
    if loop is not None and not is_within(statement, loop):
        return False  # it runs only after the last iteration
    # `defer lock.Release()` keeps the lock that the variable had then. A closure reads it late.
    called = get_field(list_children(statement)[0], "function")
    return not hold.resource.caller_handles or (
        called is not None and called.type == "func_literal"
    )


def _describe_hand_off(hold: CriticalSection, ends: Sequence[PathEnd]) -> ReleaseFact:
    """Say who gets the lock, if a statement passes on the lock itself, and not only its session."""
    locks = [way.root + way.path for way in hold.variables if way.kind in LOCK_KINDS]
    for end in ends:
        node = end.step.node
        if node is None or not any(_mentions(hold, node, lock) for lock in locks):
            continue
        if _is_go(node):
            text = f"hands it to a goroutine (line {first_line(node)})"
            return ReleaseFact(Handling.HANDED_ON, text)
        # After `unlock := m.Unlock`, or such a closure, the function may well call it itself.
        names_release = hold.release_name in node_text(node) and node.type != "return_statement"
        if end.fate is Fate.ESCAPED and not names_release:
            return HANDED_ON
    is_stored = any(end.fate is Fate.STORED and not hold.is_unreleased(end) for end in ends)
    return HANDED_ON if is_stored else NO_FACT


def _mentions(hold: CriticalSection, statement: Node, name: str) -> bool:
    return any(hold.function.file.find_references(name, statement.start_byte, statement.end_byte))


def _describe_deferred(locks: ModuleLocks, hold: CriticalSection) -> ReleaseFact:
    if canceled := find_canceled_release(locks.module, hold):
        release, cancel = map(first_line, canceled)
        text = f"{hold.release_name} (line {release}) fails once line {cancel} cancels its context"
        return ReleaseFact(Handling.CALLERS_CONTEXT, text)
    call = find_release_with_callers_context(locks.module, hold)
    if call is None:
        return ReleaseFact(Handling.DEFERRED, "release is deferred")
    text = f"{hold.release_name} (line {first_line(call)}) fails if the caller's context has ended"
    return ReleaseFact(Handling.CALLERS_CONTEXT, text)


def _is_go(statement: Node | None) -> bool:
    return statement is not None and statement.type == "go_statement"
