"""Finds where Go contexts come from, and what ends them."""

import re
from collections.abc import Iterator
from typing import NamedTuple

from tree_sitter import Node

from lockdoctor.lint.go.call_sites import OpeningCall
from lockdoctor.lint.go.control_flow import reachable_steps, steps_after
from lockdoctor.lint.go.packages import RELEASE_METHODS, Module, Package
from lockdoctor.lint.go.releases import ReleaseEffect, find_call_ending
from lockdoctor.lint.go.scopes import (
    Function,
    find_assigned_value,
    find_defining_call,
)
from lockdoctor.lint.go.syntax import (
    called_name,
    get_field,
    is_within,
    list_arguments,
    list_children,
    node_text,
)
from lockdoctor.lint.go.uses import split_access_path

DEADLINE_CONSTRUCTORS = frozenset({"context.WithTimeout", "context.WithDeadline"})
REQUEST_CONTEXT = re.compile(r"\w+(\.Request)?\.Context\(\)")

_DETACHING_CALL = re.compile(r"(?i)without|detach|background|uncancel|no_?cancel|todo")
_MAX_CALLS = 3
"""How many levels of callers or callees a context is followed through."""


class Origin(NamedTuple):
    """One step in the making of a context: a call, or the parameter that it started as."""

    function: Function
    node: Node

    @property
    def has_deadline(self) -> bool:
        return node_text(get_field(self.node, "function")) in DEADLINE_CONSTRUCTORS

    @property
    def is_canceled_on_return(self) -> bool:
        """Whether this call returns a cancel function, which its function defers."""
        cancel = node_text(OpeningCall(self.node, self.function, 1).target)
        # A `defer` in a literal runs when the literal returns, so that must be deferred too.
        return any(
            _is_defer(call.parent) and _is_defer(step.node)
            for call in self.function.find_calls(cancel)
            if (step := self.function.find_step(call))
        )

    def comes_before(self, call: Node) -> bool:
        """Return whether this step is made before a call, in its function or one around it."""
        return self.node.start_byte < call.start_byte and is_within(call, self.function.node)

    @property
    def is_request(self) -> bool:
        """Whether this is the context of an HTTP or gRPC request, which its client can cancel."""
        top = self.function.outermost
        kinds = list(top.parameters.values())
        if self.node.type == "call_expression":
            text = node_text(self.node)
            for literal in top.enclosing_literals(self.node):  # the handler may be one of them
                kinds += literal.parameters.values()
            is_http = any("http.Request" in kind for kind in kinds) or ".Request." in text
            return is_http and REQUEST_CONTEXT.fullmatch(text) is not None
        is_rpc = len(kinds) > 1 and re.fullmatch(r"\*(?!http\.)[\w.]+Request", kinds[1]) is not None
        return is_rpc and bool(self.function.receiver_type) and self.function.name[:1].isupper()

    @property
    def parameter(self) -> int | None:
        """The position of the parameter, if this is one."""
        names, name = self.function.parameter_names, node_text(self.node)
        return names.index(name) if name in names else None


def trace_context(module: Module, value: Node | None, function: Function) -> Iterator[Origin]:
    """Yield what a context is derived from, back to a parameter or to where it is detached."""
    file, seen = function.file, set()
    # A literal can assign to the variable that it is called with.
    while value is not None and value not in seen:
        seen.add(value)
        function = file.enclosing_function(value) or function
        if value.type == "call_expression":
            callees = module.find_callees(value, function.file)
            if _DETACHING_CALL.search(called_name(value)) or any(
                _DETACHING_CALL.search(called_name(call))
                for callee in callees
                for call in callee.calls
            ):
                return
            yield Origin(function, value)
            value = _argument(value, 0)  # by convention, a context comes first
            continue
        declared = file.find_declaration(value) if value.type == "identifier" else None
        if declared is None:
            return
        value = _find_last_value(declared, value, function)
        owner = file.enclosing_function(declared)
        if value is None and owner is not None and node_text(declared) in owner.parameter_names:
            call = owner.node.parent
            if call is None or get_field(call, "function") != owner.node:
                if owner.parameters[node_text(declared)].endswith("Context"):
                    yield Origin(owner, declared)
                return
            value = _argument(call, owner.parameter_names.index(node_text(declared)))


def _find_last_value(declared: Node, use: Node, function: Function) -> Node | None:
    """Return the last value assigned to a variable before a use of it, in source order."""
    file = function.file
    for name in reversed(
        [*file.find_references(node_text(use), declared.start_byte, use.start_byte)]
    ):
        value = find_assigned_value(file, name)
        if (
            value is not None
            and not is_within(use, value)
            and file.find_declaration(name) == declared
        ):
            return value
    return None


def _is_defer(node: Node | None) -> bool:
    return node is not None and node.type == "defer_statement"


def _argument(call: Node, position: int) -> Node | None:
    return next(iter(list_arguments(call)[position:]), None)


def find_callers_limit(module: Module, origin: Origin, depth: int = 0) -> Origin | None:
    """Return the deadline or request that ends a context parameter in some caller, if any."""
    position = origin.parameter
    if position is None or depth >= _MAX_CALLS:
        return None
    for caller, call in module.find_callers(origin.function):
        context = None if caller.file.is_test else _argument(call, position)
        for step in trace_context(module, context, caller):
            if step.has_deadline or step.is_request:
                return step
            if (limit := find_callers_limit(module, step, depth + 1)) is not None:
                return limit
    return None


def has_unseen_caller(module: Module, origin: Origin, depth: int = 0) -> bool:
    """Return whether a context parameter can come from a function that has no caller in sight."""
    position = origin.parameter
    if position is None or depth >= _MAX_CALLS:
        return False
    callers = list(module.find_callers(origin.function))
    return not callers or any(
        has_unseen_caller(module, step, depth + 1)
        for caller, call in callers
        for step in trace_context(module, _argument(call, position), caller)
    )


def unlocks_with(module: Module, function: Function, position: int, depth: int = 0) -> bool:
    """Return whether a function's context parameter reaches etcd's Unlock or Resign undetached."""
    package = module.package_of(function.file)
    for call in function.calls if depth < _MAX_CALLS else ():
        if ReleaseEffect.UNLOCKS not in find_call_ending(package, call, function):
            continue
        for index, argument in enumerate(list_arguments(call)):
            origins = trace_context(module, argument, function)
            if any(step.function is function and step.parameter == position for step in origins):
                callees = module.find_callees(call, function.file)
                if (not callees and called_name(call) in RELEASE_METHODS) or any(
                    unlocks_with(module, callee, index, depth + 1) for callee in callees
                ):
                    return True
    return False


def find_client_context(module: Module, client: Node | None, function: Function) -> Node | None:
    """Return the context that a function creates an etcd client with, maybe through a helper."""
    path = split_access_path(client)
    call = find_defining_call(function, path[0]) if path else None
    return None if call is None else _find_context_option(module, call, function, 0)


def _find_context_option(module: Module, call: Node, function: Function, depth: int) -> Node | None:
    """Return the argument of a call that ends up as the `Context` of a `clientv3.Config`."""
    file, scope = function.file, function.node
    if file.etcd_function_name(call) == "New":
        keys = file.find_nodes(rb"\b(Context):", scope.start_byte, call.end_byte)
        elements = (key.parent.parent for key in keys if key.parent is not None)
        return next(
            (node for found in elements for node in list_children(get_field(found, "value"))), None
        )
    if depth >= _MAX_CALLS or not list_arguments(call):
        return None
    for callee in module.find_callees(call, function.file):
        for inner in callee.calls:
            context = _find_context_option(module, inner, callee, depth + 1)
            for step in trace_context(module, context, callee):
                if step.function is callee and step.parameter is not None:
                    return _argument(call, step.parameter)
    return None


def find_done_wait(context: Node, call: Node, function: Function) -> Node | None:
    """Return a `<-context.Done()` that can run before the release call, or None."""
    file, release = function.file, function.find_step(call)
    if release is None:
        return None
    is_deferred = _is_defer(release.node)
    for done in function.find_calls(f"{node_text(context)}.Done"):
        step, waited = function.find_step(done), get_field(done, "function", "operand")
        if step is None or waited is None or not node_text(done.parent).startswith("<-"):
            continue
        # A goroutine may do the waiting, and a literal may declare a new context of the same name.
        is_same = file.find_declaration(waited) == file.find_declaration(context)
        if function.enclosing_literals(done) or not is_same:
            continue
        # A deferred release is registered before the wait, but runs after it.
        first, last = (release, step) if is_deferred else (step, release)
        if last in reachable_steps(first):
            return step.node
    return None


def find_earlier_cancel(
    module: Module, context: Node, call: Node, function: Function
) -> Node | None:
    """Return a call of a context's cancel function that can run before a deferred release."""
    release = function.find_step(call)
    if release is None or not _is_defer(release.node):
        return None
    for origin in trace_context(module, context, function):
        name = node_text(OpeningCall(origin.node, origin.function, 1).target)
        for cancel in function.find_calls(name) if name else ():
            step = function.find_step(cancel)
            if step is None:
                continue
            if step is release:  # both are in one deferred literal
                is_earlier = cancel.start_byte < call.start_byte and not _is_defer(cancel.parent)
            else:
                # Deferred calls run in reverse order, and after all others.
                is_plain = not _is_defer(step.node)
                is_earlier = step in steps_after([release]) or (
                    is_plain and release in steps_after([step])
                )
            if is_earlier:
                return cancel
    return None


def find_context_canceled_on_return(function: Function, context: str) -> Node | None:
    """Return the call that creates a context, if the function defers its cancel function."""
    context_call = find_defining_call(function, context)
    if context_call is None or function.file.enclosing_function(context_call) is not function:
        return None
    return context_call if Origin(function, context_call).is_canceled_on_return else None


def find_canceled_field(package: Package, context: Node) -> Origin | None:
    """Return the call that creates a context in a field, if a `defer` there cancels it."""
    name = node_text(get_field(context, "field"))
    for file, field in package.find_field_uses(name) if name else ():
        function, value = file.enclosing_function(field), find_assigned_value(file, field)
        if function is not None and value is not None:
            variable = value if value.type == "identifier" else field
            if call := find_context_canceled_on_return(function, node_text(variable)):
                return Origin(function, call)
    return None
