"""Finds the functions that close a session or lease that is stored in a field."""

import re
from collections.abc import Iterator

from tree_sitter import Node

from lockdoctor.lint.findings import Cause, LintRule, Severity, Violation
from lockdoctor.lint.go.call_sites import OpeningCall
from lockdoctor.lint.go.dataflow import HandleSource, PathWalker, strongest_effect
from lockdoctor.lint.go.packages import RELEASE_METHODS, Package
from lockdoctor.lint.go.resources import Resource, translate_to_caller
from lockdoctor.lint.go.scopes import Function, GoFile
from lockdoctor.lint.go.states import Fate, PathState
from lockdoctor.lint.go.syntax import called_name, find_descendants, get_field, node_text
from lockdoctor.lint.go.uses import Effect, Handle, split_access_path


def find_closers(
    package: Package, handles: set[Handle], acquirer: Resource | None = None
) -> tuple[set[Function], bool]:
    """
    Find the functions that close the resource stored in these fields.

    Args:
        acquirer: The session, if its function opens one for each lock that it hands out. Waiting
            for `Done`, or closing it when the lock is not acquired, then does not count.

    Returns:
        The functions, and whether the resource escapes so that other code could close it too.
    """
    closers: set[Function] = set()
    escapes = False
    for handle in handles:
        field = re.search(r"\.(\w+)((?:\[\])*)$", handle.path)
        if field is None or (
            field[1][:1].isupper() and not _is_unused_outside(package, field[1], acquirer)
        ):
            escapes = True  # other packages can reach an exported field
            continue
        for file, use in package.find_field_uses(field[1]):
            function = file.enclosing_function(use)
            if acquirer is not None and _leaves_held_lock_open(package, use, function, acquirer):
                continue
            if function is not None and not _is_in_new_session(use, file):
                effect = strongest_effect(package, function, use, field[2], handle.kind)
                if effect is Effect.CLOSES:
                    closers.add(function.outermost)
                escapes = escapes or effect in (Effect.ESCAPES, Effect.RETURNS)
    return closers, escapes


def _is_unused_outside(package: Package, field: str, acquirer: Resource | None) -> bool:
    """Return whether an exported field of a lock is one that its type's methods should close."""
    return acquirer is not None and not package.module.is_mentioned(f".{field}.Close", package)


def _leaves_held_lock_open(
    package: Package, use: Node, function: Function | None, acquirer: Resource
) -> bool:
    """Return whether a use of a session's field cannot close it once its lock is handed out."""
    types, creator = package.module.types, acquirer.function
    member = types.find_member(
        types.type_of(get_field(use, "operand"), function.file) if function else None,
        name := node_text(get_field(use, "field")),
    )
    values = find_descendants(creator.node, "composite_literal", "selector_expression")
    known = {types.type_of(get_field(node, "operand") or node, creator.file) for node in values}
    owners = {found.owner for kind in known if (found := types.find_member(kind, name))}
    if member is not None and member.node is not None and owners and member.owner not in owners:
        return True  # another type's field of the same name
    is_after_opening = function is acquirer.function and use.start_byte > acquirer.call.start_byte
    method = node_text(get_field(use.parent, "field"))
    return method == "Done" or (is_after_opening and method == "Close")


def _is_in_new_session(use: Node, file: GoFile) -> bool:
    """Return whether a use is inside a NewSession call, whose session is checked separately."""
    node: Node | None = use
    while node is not None and not node.type.endswith("_statement"):
        if file.etcd_function_name(node) == "NewSession":
            return True
        node = node.parent
    return False


def check_closer(
    package: Package, function: Function, handles: set[Handle], severity: Severity
) -> Iterator[Violation]:
    """Yield a finding if a method skips closing the session when releasing the lock fails."""
    receiver_handles = {
        Handle(function.receiver, f".{handle.path.rpartition('.')[2]}", handle.kind)
        for handle in handles
    }
    start = PathState(is_open=True, handles=frozenset(receiver_handles))
    if any("[]" in handle.path for handle in handles):
        return  # it is still in a map or slice, so a later call can close it
    walk = PathWalker(package, function, start, lock_calls=package.lock_calls_by_step)
    ends = walk.find_path_ends()
    if all(end.fate is not Fate.CLOSED for end in ends):
        return  # the method closes a field of the same name in another struct
    unclosed = [end for end in ends if end.fate is Fate.STORED]
    unconditional_exits = {end.step for end in unclosed if end.state.failed_call is None}
    for end in unclosed:
        failed = end.state.failed_call
        method = called_name(failed)
        if failed is not None and method in RELEASE_METHODS and end.step not in unconditional_exits:
            release = OpeningCall(failed, function)
            related = release.related_exits([end.step])
            yield release.make_finding(
                LintRule.SESSION_NOT_CLOSED, severity, Cause.SKIPPED, related
            )
            return


def closes_previous(package: Package, resource: Resource) -> bool:
    """Return whether the helper that opens a resource also closes the previous one."""
    inner = resource.inner
    step = inner.step if inner is not None else None
    if inner is None or step is None:
        return False
    function = inner.function
    handles = {
        handle
        for handle in _handles_in_callee(resource, function)
        if translate_to_caller(handle, resource.call, function)
    }
    start = PathState(is_open=True, handles=frozenset(handles))
    makers = {step: [HandleSource(inner.call)]}
    ends = PathWalker(package, function, start, makers, inner.call).find_path_ends()
    if all(end.fate is not Fate.REOPENED for end in ends):
        return True
    success_ends = [
        end for end in PathWalker(package, function, start).find_path_ends() if not end.is_error
    ]
    return all(end.fate is Fate.CLOSED for end in success_ends) or closes_previous(package, inner)


def _handles_in_callee(resource: Resource, method: Function) -> set[Handle]:
    """Return the fields that store a helper method's resource, as that method names them."""
    operand = split_access_path(get_field(resource.call, "function", "operand"))
    if operand is None:
        return set()
    return {
        Handle(method.receiver, handle.path.removeprefix(operand[1]), handle.kind)
        for handle in resource.caller_handles
        if handle.root == operand[0]
    }
