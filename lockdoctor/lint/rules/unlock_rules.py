"""Lint rules for how a Go lock ends: with a context that is done, or while it is still in use."""

import re
from collections.abc import Iterator

from tree_sitter import Node

from lockdoctor.lint.findings import (
    Cause,
    Fix,
    LintRule,
    NotAnalyzed,
    Related,
    Role,
    Severity,
    Violation,
)
from lockdoctor.lint.fixes import fix_canceled_release, fix_unowned_session
from lockdoctor.lint.go.call_sites import OpeningCall, find_option, node_position
from lockdoctor.lint.go.contexts import (
    Origin,
    find_callers_limit,
    find_canceled_field,
    find_client_context,
    find_done_wait,
    find_earlier_cancel,
    has_unseen_caller,
    trace_context,
    unlocks_with,
)
from lockdoctor.lint.go.control_flow import ExitKind
from lockdoctor.lint.go.dataflow import strongest_effect
from lockdoctor.lint.go.edits import find_statement, first_line
from lockdoctor.lint.go.holds import CriticalSection
from lockdoctor.lint.go.module_locks import ModuleLocks
from lockdoctor.lint.go.packages import RELEASE_METHODS, Module, Package, find_constructed_type
from lockdoctor.lint.go.releases import ReleaseEffect, find_ending, is_acquire_name, writes_keys
from lockdoctor.lint.go.resources import find_sessions, trace_locks_of
from lockdoctor.lint.go.scopes import Function, find_defining_call
from lockdoctor.lint.go.states import Fate, PathEnd, return_values
from lockdoctor.lint.go.syntax import (
    called_name,
    find_call_nodes,
    get_field,
    is_within,
    list_arguments,
    list_children,
    node_text,
)
from lockdoctor.lint.go.uses import Effect, classify_use, outlives_function

_CONSTRUCTOR_NAME = re.compile(r"(?i)new|create|make|build|open")


def check_unlock_contexts(package: Package) -> Iterator[Violation]:
    """Yield a finding for each Unlock or Resign whose own function shows that its context ends."""
    for function, call in package.lock_calls:
        lock, arguments = get_field(call, "function", "operand"), list_arguments(call)
        if lock is None or not arguments or called_name(call) not in RELEASE_METHODS:
            continue
        scope = _find_deferring_function(function)
        acquire = _find_acquire(package, lock, scope)
        # The function that locks may close the session, unless it has returned by then. One that
        # is further out, such as `main` around a handler, may not do so for a long time.
        closers = {scope}
        if acquire is not None and not _find_former_owner(package, scope):
            closers.add(scope.file.enclosing_function(acquire) or scope)
        if any(_closes_session(lock, closer, package) for closer in closers):
            continue
        if found := _explain_end(package, OpeningCall(call, scope), arguments[0], acquire):
            yield _report(scope, call, *found, arguments[0])


def _find_deferring_function(function: Function) -> Function:
    """For a deferred function literal, return the function that defers it; else the function."""
    if find_statement(function.node).type != "defer_statement":
        return function
    return function.file.enclosing_function(function.node) or function


def _find_former_owner(package: Package, function: Function) -> Function | None:
    """For a literal that is returned or stored, return the function that it outlives."""
    owner = function.file.enclosing_function(function.node)
    if owner is None:
        return None
    first = classify_use(package, function.node, "", "cancel", owner)
    variable = first.handle.root if first.handle and not first.handle.path else ""
    later = (classify_use(package, name, "", "cancel", owner) for name in owner.find_uses(variable))
    kept = (use.handle for use in (first, *later) if use.handle and use.call is None)
    is_kept = any(outlives_function(to, owner) or to.root in owner.results for to in kept)
    return owner if is_kept else None


def _find_acquire(package: Package, lock: Node, function: Function) -> Node | None:
    """Return the call that acquires a lock in a function, or else in a function around it."""
    for acquisition in package.acquisitions_by_function.get(function, ()):
        if acquisition.lock == node_text(lock):
            return acquisition.opening.call
    outer = function.file.enclosing_function(function.node)
    return None if outer is None else _find_acquire(package, lock, outer)


def _closes_session(lock: Node, function: Function, package: Package) -> bool:
    """Return whether the function also closes the lock's session, which releases the lock."""
    made = find_defining_call(function, node_text(lock))
    if made is None:
        return False
    if not find_constructed_type(made, function, package):
        # A helper may return the lock together with a cleanup function that closes the session.
        results = list_children(get_field(find_statement(made), "left"))
        return any(function.find_calls(node_text(result)) for result in results)
    return any(
        strongest_effect(package, function, use, "", "session") is Effect.CLOSES
        for session in list_arguments(made)[:1]
        for use in function.find_uses(node_text(session))
    )


def check_release_context(
    module: Module, hold: CriticalSection
) -> Iterator[Violation | NotAnalyzed]:
    """Yield a finding if a lock's release depends on a context that the caller can end first."""
    function, client_context = hold.function, _find_callers_client_context(module, hold)
    if client_context is not None:
        for close in _find_session_closes(hold)[:1]:
            yield _report(function, close, Cause.CLIENT_CONTEXT, Origin(function, client_context))
    elif _is_closed_anyway(hold):
        return
    # A session that is not known to be shared has an owner, who may close it.
    is_certain = bool(client_context or hold.helpers or hold.shares_session)
    for call, context in _find_release_contexts(module, hold):
        found = _explain_end(hold.package, OpeningCall(call, function), context, hold.call)
        if found and is_certain:
            yield _report(function, call, *found, context)
            return
        parameter = _find_parameter(module, context, hold)
        if parameter is None:
            continue
        # If the client ends with the caller's context too, no Close can make up for the release.
        limit = find_callers_limit(module, parameter)
        if (limit and is_certain) or client_context is not None:
            yield _report(function, call, Cause.CALLER_ENDS, limit or parameter, context)
            return
        if limit or has_unseen_caller(module, parameter):
            doubt = "which can end first" if limit else "and no caller is in sight"
            reason = f"{function.name} unlocks with its caller's context, {doubt}"
            yield NotAnalyzed(hold.place, reason)


def find_release_with_callers_context(module: Module, hold: CriticalSection) -> Node | None:
    """Return a release that the caller's context can make fail, if no Close makes up for it."""
    releases = () if _is_closed_anyway(hold) else _find_release_contexts(module, hold)
    calls = (call for call, context in releases if _find_parameter(module, context, hold))
    return next(calls, None)


def find_canceled_release(module: Module, hold: CriticalSection) -> tuple[Node, Node] | None:
    """Return a deferred release and the call that cancels its context first, if no Close helps."""
    for call, context in () if _is_closed_anyway(hold) else _find_release_contexts(module, hold):
        if cancel := find_earlier_cancel(module, context, call, hold.function):
            return call, cancel
    return None


def _report(
    function: Function, call: Node, why: Cause, origin: Origin, context: Node | None = None
) -> Violation:
    related = (Related(node_position(origin.function.file, origin.node), Role.DEADLINE),)
    fix = None if context is None else fix_canceled_release(call, context, function)
    release = OpeningCall(call, function)
    return release.make_finding(LintRule.CANCELED_RELEASE, Severity.WARNING, why, related, fix)


def _find_callers_client_context(module: Module, hold: CriticalSection) -> Node | None:
    """Return the context that a session inherits from its client, if that is the caller's."""
    call = hold.own_session.call if hold.own_session else None
    if not list_arguments(call) or find_option(call, "WithContext"):
        return None
    context = find_client_context(module, list_arguments(call)[0], hold.function)
    return context if _find_parameter(module, context, hold) else None


def _find_parameter(module: Module, context: Node | None, hold: CriticalSection) -> Origin | None:
    """Return the parameter that a context is derived from, if any."""
    origins = trace_context(module, context, hold.function)
    return next((origin for origin in origins if origin.parameter is not None), None)


def _find_session_closes(hold: CriticalSection) -> list[Node]:
    return hold.function.outermost.find_calls(f"{hold.acquisition.session}.Close")


def _is_closed_anyway(hold: CriticalSection) -> bool:
    """Return whether the lock's session may be closed too, which releases the lock."""
    package, function = hold.package, hold.function
    if not hold.helpers:
        if hold.shares_session:
            return any(_find_session_closes(hold))
        ending = find_ending(package, function.outermost)
        return hold.own_session is not None or ReleaseEffect.CLOSES_SESSION in ending
    helper = hold.helpers[0]
    receiver = package.module.types.receiver_of(helper.function)
    if receiver is not None and writes_keys(package, receiver):
        return False
    return (
        helper.closes_session
        or hold.ends_by_itself
        or any(
            ReleaseEffect.CLOSES_SESSION in find_ending(package, callee)
            for call in function.calls
            if "close" in called_name(call).lower()
            for callee in package.module.find_callees(call, function.file)
        )
    )


def _find_release_contexts(module: Module, hold: CriticalSection) -> Iterator[tuple[Node, Node]]:
    """Yield each call that releases a lock, with the context that etcd's client then gets."""
    if not hold.releases:
        return
    function = hold.function
    closers = [end.closed_by or end.step.node for end in hold.ends if end.fate is Fate.CLOSED]
    for call in function.calls:
        if called_name(call) != hold.release_name or not any(
            closer is not None and is_within(call, closer) for closer in closers
        ):
            continue
        callees = module.find_callees(call, function.file)
        if hold.helpers and not hold.releases[0].method:
            callees = callees or tuple(hold.helpers[0].releasers)
        for position, argument in enumerate(list_arguments(call)):
            is_direct = not callees and not position and hold.releases[0].handle.kind == "lock"
            if is_direct or any(unlocks_with(module, callee, position) for callee in callees):
                yield call, argument


def _explain_end(
    package: Package, release: OpeningCall, context: Node, acquire: Node | None
) -> tuple[Cause, Origin] | None:
    """Return why the context of a release may be done by then, and what shows it; or None."""
    function = release.function
    if canceled := find_canceled_field(package, context):
        return Cause.DONE, canceled
    former_owner = _find_former_owner(package, function)
    for origin in trace_context(package.module, context, function):
        if origin.is_request:
            return Cause.REQUEST_ENDED, origin
        if origin.function is former_owner and origin.is_canceled_on_return:
            return Cause.DONE, origin
        # A deadline that starts in the literal that unlocks, or after Lock, is for the release.
        if acquire and origin.has_deadline and origin.comes_before(acquire):
            return Cause.TIMED_OUT, origin
    wait = find_done_wait(context, release.call, function)
    return None if wait is None else (Cause.DONE, Origin(function, wait))


def check_failed_attempt(hold: CriticalSection) -> Iterator[Violation]:
    """Yield a finding if a new lock object is dropped with its session when Lock fails."""
    function, helper = hold.function, hold.helpers[0] if hold.helpers else None
    if helper is None or not hold.releases or function.is_main or hold.ends_by_itself:
        return
    lock = hold.releases[0].handle
    made = find_defining_call(function, lock.root) if lock.root.isidentifier() else None
    if (
        made is None
        or lock.path
        or function.file.enclosing_function(made) is not function
        or not _CONSTRUCTOR_NAME.match(called_name(made))
        or hold.shares_session is not False
        or not helper.closes_session
        or helper.hold.helpers
        or helper.hold.own_session is not None
        or find_ending(hold.package, helper.function)
    ):
        return
    exits = [
        end.step
        for end in hold.failure_ends
        if end.fate is Fate.LEAKED and end.step.exit_kind is ExitKind.RETURN
    ]
    if exits and "error" in (hold.resource.result_types or ()):
        fix = Fix(
            f"Close the session that {called_name(made)} opened if {called_name(hold.call)} fails."
            f" Only {hold.release_name} closes it, and this path does not call that."
        )
        related, rule = hold.resource.related_exits(exits), LintRule.LOCK_ERROR_LEAVES_SESSION
        yield hold.resource.make_finding(rule, Severity.ERROR, Cause.NEW_OBJECT, related, fix)


def check_deferred_closes(locks: ModuleLocks, package: Package) -> Iterator[Violation]:
    """Yield a finding for each deferred `Close` that ends a lock that its function hands out."""
    for session in find_sessions(package):
        function, file = session.function, session.function.file
        close = f"{node_text(session.target)}.Close"
        handing_out = {
            statement
            for end in trace_locks_of(package, session)
            if _hands_out(end, function)
            for statement in end.state.deferred
            if _always_calls(statement, close)
        }
        for statement in sorted(handing_out, key=first_line)[:1]:
            advice = fix_unowned_session(locks, session, [], closes_on_errors=True).text
            fix = Fix(f"Remove the `defer` at line {first_line(statement)}. {advice}")
            related = (Related(node_position(file, statement), Role.CLOSED),)
            yield session.make_finding(
                LintRule.SESSION_ENDS_EARLY, Severity.ERROR, Cause.CLOSED, related, fix
            )


def _hands_out(end: PathEnd, function: Function) -> bool:
    """Return whether a path gives its caller a lock: as a result, in a field, or in a closure."""
    # A lock that is merely passed to a call is done with before the defer runs.
    is_returned = end.fate is Fate.ESCAPED and any(
        value.type != "call_expression" and re.search(r"\.(Unlock|Resign)\b", node_text(value))
        for value in return_values(end.step.node)
    )
    is_stored = end.fate is Fate.STORED and (
        any(handle.root.isdigit() for handle in end.surviving_handles)
        or is_acquire_name(function.name)
    )
    return not end.is_error and (is_returned or is_stored)


def _always_calls(statement: Node, name: str) -> bool:
    """Return whether a `defer` statement calls a function, under no condition."""
    for call in find_call_nodes(statement):
        if node_text(get_field(call, "function")) == name:
            inner = find_statement(call)
            body = get_field(list_children(statement)[0], "function", "body")
            is_first = body is not None and "return" not in node_text(body)
            return inner == statement or (
                is_first
                and inner.parent is not None
                and body in (inner.parent, inner.parent.parent)
            )
    return False
