"""Lint rules for Go contexts that end a session or a keepalive too early, or never."""

import re
from collections.abc import Iterator

from tree_sitter import Node

from lockdoctor.lint.findings import Cause, LintRule, Related, Role, Severity, Violation
from lockdoctor.lint.go.call_sites import OpeningCall, find_session_context, node_position
from lockdoctor.lint.go.contexts import find_context_canceled_on_return, trace_context
from lockdoctor.lint.go.control_flow import reachable_steps
from lockdoctor.lint.go.edits import find_loop
from lockdoctor.lint.go.libraries import seems_inert
from lockdoctor.lint.go.packages import Package
from lockdoctor.lint.go.resources import Resource, find_keepalives, find_sessions, trace_paths
from lockdoctor.lint.go.scopes import Function, find_defining_call
from lockdoctor.lint.go.states import Fate
from lockdoctor.lint.go.syntax import (
    called_name,
    get_field,
    list_arguments,
    list_children,
    node_text,
)
from lockdoctor.lint.go.uses import Handle, split_access_path

_MAY_STOP = re.compile(
    r"(?i:cancel|close|ctx)\w*\(|With(Timeout|Deadline)|context\.Context|(?<![\w.])(?!func)\w+\(\)"
)
"""Marks code that may make or end a context or a client. Any `f()` may be a cancel function."""


def check_session_closes(package: Package) -> Iterator[Violation]:
    """Yield a finding for each `Close` of a session whose own context has a deadline."""
    for session in find_sessions(package):
        function = session.function
        origins = trace_context(package.module, find_session_context(session.call), function)
        deadline = next((origin.node for origin in origins if origin.has_deadline), None)
        if deadline is None:
            continue
        related = (Related(node_position(function.file, deadline), Role.DEADLINE),)
        for close in function.find_calls(f"{node_text(session.target)}.Close"):
            rule, why = LintRule.CANCELED_RELEASE, Cause.SESSION_TIMED_OUT
            yield OpeningCall(close, function).make_finding(rule, Severity.WARNING, why, related)


_ACQUIRING_FUNCTION = re.compile(r"(?i)lock|acquire|obtain")
"""Matches the names of functions whose context is meant to limit the wait for a lock."""
_SETUP_METHOD = re.compile(r"Put|Txn|If|Then|Else|Commit|Get|Delete|Store|Lock|Unlock|String")
"""The methods that write a registration and record it. They are not the work that it is for."""
_BLOCKING_NODES = frozenset({"for_statement", "select_statement", "receive_statement"})


def check_early_cancellation(package: Package) -> Iterator[Violation]:
    """Yield a finding for each session or keepalive whose context ends while it is needed."""
    for session in find_sessions(package):
        yield from _check_session_context(package, session)
    for keepalive in find_keepalives(package):
        function, call = keepalive.function, keepalive.call
        context_call = find_context_canceled_on_return(function, node_text(list_arguments(call)[0]))
        revokes_lease = "Revoke(" in node_text(function.node)
        if context_call is not None and not revokes_lease and not _works_after(function, call):
            yield _ends_early_finding(keepalive, Cause.RENEWAL, context_call)


def _check_session_context(package: Package, session: Resource) -> Iterator[Violation]:
    """Yield a finding if a session outlives the function, but its context may not."""
    function, context = session.function, node_text(find_session_context(session.call))
    context_call = find_context_canceled_on_return(function, context)
    uses_wait_context = context in function.parameters and _limits_wait(package, function, context)
    if context_call is None and not uses_wait_context:
        return
    handles = [
        Handle(*lock_path, "lock")
        for acquisition in package.acquisitions_by_function.get(function, ())
        if (
            lock_path := split_access_path(
                get_field(acquisition.opening.call, "function", "operand")
            )
        )
    ]
    for end in trace_paths(package, session, handles, package.lock_calls_by_step):
        escapes_locked = end.fate is Fate.ESCAPED and end.state.is_locked
        if (end.fate is Fate.STORED or escapes_locked) and end.succeeds is not False:
            yield _ends_early_finding(
                session, Cause.CANCELED if context_call else Cause.CALLER_CONTEXT, context_call
            )
            return


def _limits_wait(package: Package, function: Function, context: str) -> bool:
    """Return whether a lock-acquiring function uses this context, or a child, to wait."""
    if not _ACQUIRING_FUNCTION.search(function.name):
        return False
    for acquisition in package.acquisitions_by_function.get(function, ()):
        if acquisition.kind == "Mutex":
            context_call = find_defining_call(function, acquisition.context)
            if acquisition.context == context or re.search(
                rf"\({context}\b", node_text(context_call)
            ):
                return True
    return False


def _works_after(function: Function, call: Node) -> bool:
    """Return whether the function blocks or does real work after a call."""
    file, todo = function.file, [get_field(function.node, "body")]
    while todo:
        node = todo.pop()
        if node is None or node.end_byte <= call.start_byte or node.type == "func_literal":
            continue
        is_after = node.start_byte > call.start_byte
        if is_after and (node.type in _BLOCKING_NODES or node_text(node).startswith("<-")):
            return True
        if is_after and node.type == "call_expression":
            is_setup = file.etcd_function_name(node) or _SETUP_METHOD.fullmatch(called_name(node))
            is_goroutine = node.parent is not None and node.parent.type == "go_statement"
            if not (is_goroutine or is_setup or seems_inert(node, file)):
                return True
        todo += node.named_children
    return False


def _ends_early_finding(resource: Resource, why: Cause, context_call: Node | None) -> Violation:
    file = resource.function.file
    related = (
        () if context_call is None else (Related(node_position(file, context_call), Role.DEADLINE),)
    )
    return resource.make_finding(LintRule.SESSION_ENDS_EARLY, Severity.WARNING, why, related)


def check_require_leader(package: Package) -> Iterator[Violation]:
    """
    Yield a finding for each loop that replaces a lease whose `WithRequireLeader` channel closed.

    The client keeps renewing such a lease until its context is canceled (etcd issue 22094).
    Outside a loop the process usually exits next, which ends the keepalive, so that is left alone.
    """
    if any(file.has_call("Revoke") for file in package.files):
        return
    for keepalive in find_keepalives(package):
        function, file = keepalive.function, keepalive.function.file
        if not _is_endless_lease_loop(find_loop(keepalive.call, function)):
            continue
        context = list_arguments(keepalive.call)[0]
        context = find_defining_call(function, node_text(context)) or context
        if file.etcd_function_name(context) == "WithRequireLeader" and _is_repeated(keepalive):
            rule = LintRule.KEEP_ALIVE_NOT_STOPPED
            yield keepalive.make_finding(rule, Severity.WARNING, Cause.REQUIRES_LEADER)


def _is_repeated(keepalive: OpeningCall) -> bool:
    """Return whether a function can call KeepAlive again after it has read the call's channel."""
    function, channel = keepalive.function, keepalive.target
    uses = function.find_uses(node_text(channel)) if channel is not None else ()
    reads = (
        function.find_step(use)
        for use in uses
        if use.parent and use.parent.type in {"range_clause", "unary_expression"}
        if not function.enclosing_literals(use)
    )
    return any(
        step is keepalive.step for read in filter(None, reads) for step in reachable_steps(read)
    )


def _is_endless_lease_loop(loop: Node | None) -> bool:
    """Return whether a `for {}` grants a lease each time, and has no way to stop a keepalive."""
    text = node_text(loop)
    return len(list_children(loop)) == 1 and ".Grant(" in text and not _MAY_STOP.search(text)
