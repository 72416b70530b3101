"""Says how a Go function releases its lock, from the paths that lint has followed."""

from __future__ import annotations

from msgspec.structs import replace
from tree_sitter import Node

from lockdoctor.lint.go.control_flow import ExitKind
from lockdoctor.lint.go.dataflow import PathWalker
from lockdoctor.lint.go.edits import find_loop, first_line
from lockdoctor.lint.go.holds import CriticalSection
from lockdoctor.lint.go.module_locks import ModuleLocks
from lockdoctor.lint.go.states import Fate, PathEnd, is_within
from lockdoctor.lint.go.syntax import get_field, list_children
from lockdoctor.lint.release_facts import HANDED_ON, NO_FACT, NOT_RELEASED, Handling, ReleaseFact
from lockdoctor.lint.rules.unlock_rules import find_release_with_callers_context


def describe_release(locks: ModuleLocks, hold: CriticalSection) -> ReleaseFact:
    """Return the one fact about a hold's release; NO_FACT unless one is certain."""
    function = hold.function
    # When the process exits, its lease expires.
    ends = [end for end in hold.ends if end.step.exit_kind is not ExitKind.EXIT]
    if not ends or function in function.file.too_complex or function.node.has_error:
        return NO_FACT
    if locks.is_in_helper(hold):
        return ReleaseFact(Handling.HANDED_ON, "returns with the lock held, for its caller")
    if deferred := [pair for end in ends if (pair := _run_deferred(hold, end))[1]]:
        is_certain = not (hold.leaks or hold.carried_over) and all(
            fate is Fate.CLOSED and not _is_for_other_hold(hold, statement)
            for fate, statement in deferred
        )
        return _describe_deferred(locks, hold) if is_certain else NO_FACT
    # An error path may unlock without `defer`, but the hold that lasts is the one handed on.
    if goroutines := [end.step.node for end in ends if _is_go(end.step.node)]:
        line = max(map(first_line, filter(None, goroutines)))
        return ReleaseFact(Handling.HANDED_ON, f"hands it to a goroutine (line {line})")
    if hold.is_handed_on:
        return HANDED_ON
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


def _is_for_other_hold(hold: CriticalSection, statement: Node | None) -> bool:
    """Return whether a `defer` before the call that acquires a lock does not end that hold."""
    if statement is None or statement.start_byte > hold.call.start_byte:
        return False
    loop = find_loop(hold.call, hold.function)
    if loop is not None and not is_within(statement, loop):
        return True  # it runs only after the last iteration
    # `defer lock.Release()` keeps the lock that the variable had then.
    called = get_field(list_children(statement)[0], "function")
    is_closure = called is not None and called.type == "func_literal"  # it reads the variable late
    return bool(hold.resource.caller_handles) and not is_closure


def _describe_deferred(locks: ModuleLocks, hold: CriticalSection) -> ReleaseFact:
    call = find_release_with_callers_context(locks.module, hold)
    if call is None:
        return ReleaseFact(Handling.DEFERRED, "release is deferred")
    text = f"{hold.release_name} (line {first_line(call)}) fails if the caller's context has ended"
    return ReleaseFact(Handling.CALLERS_CONTEXT, text)


def _is_go(statement: Node | None) -> bool:
    return statement is not None and statement.type == "go_statement"
