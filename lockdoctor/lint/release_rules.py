"""Lint rules for how a Go lock ends: with a context that is done, or while it is still in use."""

from __future__ import annotations

import re
from collections.abc import Iterator

from tree_sitter import Node

from lockdoctor.lint.findings import Cause, Finding, Fix, Related, Role, Rule, Severity
from lockdoctor.lint.fixes import fix_unowned_session
from lockdoctor.lint.go.call_sites import build_finding, closing_brace, node_position
from lockdoctor.lint.go.contexts import (
    Origin,
    find_callers_limit,
    find_client_context,
    find_done_wait,
    trace_context,
    unlocks_with,
)
from lockdoctor.lint.go.control_flow import ExitKind
from lockdoctor.lint.go.edits import find_statement, first_line
from lockdoctor.lint.go.holds import Hold
from lockdoctor.lint.go.module import Module
from lockdoctor.lint.go.module_locks import ModuleLocks
from lockdoctor.lint.go.packages import Package, find_calls
from lockdoctor.lint.go.releases import (
    RELEASE_NAME,
    ReleaseEffect,
    find_ending,
    is_acquire_name,
    writes_keys,
)
from lockdoctor.lint.go.resources import Resource, trace_locks_of
from lockdoctor.lint.go.scopes import Function, find_defining_call
from lockdoctor.lint.go.states import Fate, PathEnd, is_within, return_values
from lockdoctor.lint.go.syntax import (
    called_name,
    find_call_nodes,
    get_field,
    list_arguments,
    list_children,
    node_text,
)

_CONSTRUCTOR_NAME = re.compile(r"(?i)new|create|make|build|open")


def check_release_context(module: Module, hold: Hold) -> Iterator[Finding]:
    """Yield a finding if a lock's release depends on a context that the caller can end first."""
    session_context = _find_session_context(module, hold)
    closes = list(_find_session_closes(hold))
    is_callers = session_context is not None and not _has_own_context(hold)
    is_callers = is_callers and _find_parameter(module, session_context, hold) is not None
    if is_callers and closes and session_context is not None:
        yield _report(hold, closes[0], Cause.CLIENT_CONTEXT, Origin(hold.function, session_context))
    if _is_closed_anyway(hold) and not is_callers:
        return
    for call, context in _find_release_contexts(module, hold):
        if found := _explain_end(module, hold, call, context):
            yield _report(hold, call, *found)
            return
        if is_callers and (origin := _find_parameter(module, context, hold)):
            yield _report(hold, call, Cause.CALLER_ENDS, origin)
            return


def _report(hold: Hold, call: Node, why: Cause, origin: Origin) -> Finding:
    related = (Related(node_position(origin.function.file, origin.node), Role.DEADLINE),)
    return build_finding(hold.function, call, Rule.CANCELED_RELEASE, Severity.WARNING, why, related)


def _find_session_context(module: Module, hold: Hold) -> Node | None:
    """Return the context of the client that a function's own session uses, if it sets one."""
    arguments = list_arguments(hold.own_session.call) if hold.own_session else []
    return find_client_context(module, arguments[0], hold.function) if arguments else None


def _has_own_context(hold: Hold) -> bool:
    return hold.own_session is not None and "WithContext(" in node_text(hold.own_session.call)


def _find_parameter(module: Module, context: Node | None, hold: Hold) -> Origin | None:
    """Return the parameter that a context is derived from, if any."""
    origins = trace_context(module, context, hold.function)
    return next((origin for origin in origins if origin.parameter is not None), None)


def _find_session_closes(hold: Hold) -> Iterator[Node]:
    close = f"{hold.acquisition.session}.Close"
    calls = () if hold.helpers else hold.function.outermost.calls
    return (call for call in calls if node_text(get_field(call, "function")) == close)


def _is_closed_anyway(hold: Hold) -> bool:
    """Return whether the lock's session may be closed too, which releases the lock."""
    package, function = hold.package, hold.function
    if not hold.helpers:
        # A session that is not known to be shared has an owner, who may close it.
        return hold.shares_session is not True or any(_find_session_closes(hold))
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
            for callee in package.module.find_callees(call, function)
        )
    )


def _find_release_contexts(module: Module, hold: Hold) -> Iterator[tuple[Node, Node]]:
    """Yield each call that releases a lock, with the context that etcd's client then gets."""
    function = hold.function
    closers = [end.closed_by or end.step.node for end in hold.ends if end.fate is Fate.CLOSED]
    for call in function.calls:
        if called_name(call) != hold.release_name or not any(
            closer is not None and is_within(call, closer) for closer in closers
        ):
            continue
        caller = function.file.enclosing_function(call) or function
        callees = module.find_callees(call, caller)
        if hold.helpers and not hold.releases[0].method:
            callees = callees or tuple(hold.helpers[0].releasers)
        for position, argument in enumerate(list_arguments(call)):
            is_direct = not callees and not position and hold.releases[0].handle.kind == "lock"
            if is_direct or any(unlocks_with(module, callee, position) for callee in callees):
                yield call, argument


def _explain_end(
    module: Module, hold: Hold, call: Node, context: Node
) -> tuple[Cause, Origin] | None:
    """Return why the context of a release may be done by then, and what shows it; or None."""
    function = hold.function
    if hold.helpers and (wait := find_done_wait(node_text(context), call, function)):
        return Cause.DONE, Origin(function, wait)
    for origin in trace_context(module, context, function):
        if origin.is_request:
            return Cause.REQUEST_ENDED, origin
        # A deadline that starts after the lock is acquired is meant for the release.
        is_for_release = origin.function is not function and is_within(origin.node, function.node)
        if (
            origin.has_deadline
            and origin.node.start_byte < hold.call.start_byte
            and not is_for_release
        ):
            return Cause.TIMED_OUT, origin
        if limit := find_callers_limit(module, origin):
            return Cause.CALLER_ENDS, limit
    return None


def check_failed_attempt(hold: Hold) -> Iterator[Finding]:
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
        end.step.node or closing_brace(function)
        for end in hold.failure_ends
        if end.fate is Fate.LEAKED and end.step.exit_kind is ExitKind.RETURN
    ]
    if exits and "error" in (hold.resource.result_types or ()):
        fix = Fix(
            f"Close the session that {called_name(made)} opened if {called_name(hold.call)} fails."
            f" Only {hold.release_name} closes it, and this path does not call that."
        )
        related, rule = hold.resource.related_exits(set(exits)), Rule.LOCK_ERROR_LEAVES_SESSION
        yield hold.resource.make_finding(rule, Severity.ERROR, Cause.NEW_OBJECT, related, fix)


def check_deferred_closes(locks: ModuleLocks, package: Package) -> Iterator[Finding]:
    """Yield a finding for each deferred `Close` that ends a lock that its function hands out."""
    for file, call in find_calls(package, "NewSession"):
        function = file.enclosing_function(call)
        if function is None or not file.etcd_function_name(call):
            continue
        session = Resource(call, function)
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
                Rule.SESSION_ENDS_EARLY, Severity.ERROR, Cause.CLOSED, related, fix
            )


def _hands_out(end: PathEnd, function: Function) -> bool:
    """Return whether a path gives its caller a lock: as a result, in a field, or in a closure."""
    node = end.step.node
    is_returned = end.fate is Fate.ESCAPED and node is not None and node.type == "return_statement"
    if is_returned:  # a lock that is merely passed to a call is done with before the defer runs
        values = return_values(node)
        is_returned = any(
            value.type != "call_expression" and RELEASE_NAME.search(node_text(value))
            for value in values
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
