"""Finds the places in a Go function where a line can be added or removed safely."""

import re

from tree_sitter import Node

from lockdoctor.lint.go.call_sites import OpeningCall
from lockdoctor.lint.go.control_flow import ExitKind, FlowStep, steps_after
from lockdoctor.lint.go.libraries import is_inert, seems_inert
from lockdoctor.lint.go.scopes import Function, GoFile
from lockdoctor.lint.go.syntax import (
    find_call_nodes,
    get_field,
    is_within,
    list_children,
    node_text,
    walk_ancestors,
)

_JUMP = re.compile(r"(return|continue|break|goto)\b|panic\(|[\w.]*\.(Fatal|Exit|Panic)")


def first_line(node: Node) -> int:
    return node.start_point[0] + 1


def last_line(node: Node) -> int:
    return node.end_point[0] + 1


def find_loop(node: Node, function: Function) -> Node | None:
    """Return the innermost loop of a function that contains a node."""
    ancestors = walk_ancestors(node, function.node)
    return next((outer for outer in ancestors if outer.type == "for_statement"), None)


def find_statement(node: Node) -> Node:
    """Return the statement of a block that contains a node."""
    while node.parent is not None and node.parent.type not in ("statement_list", "block"):
        node = node.parent
    return node


def find_error_check(opening: OpeningCall, *, can_fail: bool = True) -> Node | None:
    """
    Return the last statement of a call's error handling, after which the call has succeeded.

    The result is None if there is no such place, as in `if err == nil {...}`.
    """
    last = statement = find_statement(opening.call)
    results = [
        node_text(target)
        for index in range(4)
        if (target := OpeningCall(opening.call, opening.function, index).target) is not None
    ]
    names = "|".join(re.escape(name) for name in results if name != "_") or "(?!)"
    failure = re.compile(rf"\(?(({names}) != nil|!({names})|({names}) == nil)\)?")
    if statement.type == "if_statement":
        is_check = _is_failure_check(statement, re.compile(r".* != nil|!.*", re.DOTALL))
        return statement if is_check and _ends_line(statement, opening.function.file) else None
    siblings = list_children(statement.parent)
    is_checked = not can_fail or results[-1:] == ["_"]
    for sibling in siblings[siblings.index(statement) + 1 :] if statement in siblings else ():
        condition = node_text(get_field(sibling, "condition"))
        mentions = re.compile(rf".*\b({names})\b.*", re.DOTALL)
        if _is_failure_check(sibling, mentions) and not get_field(sibling, "initializer"):
            is_complete = any(map(failure.fullmatch, condition.split(" || ")))
            is_about_failure = is_complete or (results and results[-1] in find_variables(condition))
            if not is_about_failure:
                break
            last, is_checked = sibling, is_checked or is_complete
        elif (
            not is_checked
            and results
            and re.fullmatch(
                rf"[\w.]+\((\w+, )?{re.escape(results[-1])}(, .*)?\)", node_text(sibling)
            )
        ):
            last, is_checked = sibling, True  # a check on one line, such as `must(err)`
        else:
            break
    is_simple = statement.type.endswith(
        ("declaration", "assignment_statement", "expression_statement")
    )
    return last if is_checked and is_simple and _ends_line(last, opening.function.file) else None


def _is_failure_check(statement: Node, condition: re.Pattern[str]) -> bool:
    """Return whether a statement is an `if` with such a condition, whose body jumps away."""
    body = list_children(get_field(statement, "consequence"))
    last = list_children(body[0])[-1:] if body and body[0].type == "statement_list" else body[-1:]
    return (
        statement.type == "if_statement"
        and get_field(statement, "alternative") is None
        and condition.fullmatch(node_text(get_field(statement, "condition"))) is not None
        and any(_JUMP.match(node_text(node)) for node in last)
    )


def _ends_line(node: Node, file: GoFile) -> bool:
    rest = file.source[node.end_byte : file.source.find(b"\n", node.end_byte)].strip()
    return not rest or rest.startswith(b"//")


def starts_line(node: Node, file: GoFile) -> bool:
    """Return whether nothing but indentation precedes a node on its line."""
    return not file.source[node.start_byte - node.start_point[1] : node.start_byte].strip()


def is_whole_line(node: Node, file: GoFile) -> bool:
    """Return whether a node is one line, and has that line to itself."""
    return (
        first_line(node) == last_line(node) and starts_line(node, file) and _ends_line(node, file)
    )


def does_work(node: Node | None, file: GoFile) -> bool:
    """Return whether a statement uses a channel, or calls anything but a logger or the like."""
    calls = find_call_nodes(node)
    return "<-" in node_text(node) or not all(seems_inert(call, file) for call in calls)


def _may_need_lock(node: Node, file: GoFile) -> bool:
    """Return whether a statement may do guarded work, or wait for a goroutine that does."""
    calls = find_call_nodes(node)
    return "<-" in node_text(node) or not all(is_inert(call, file) for call in calls)


def returns_at_once(step: FlowStep, function: Function) -> bool:
    """Return whether a function's deferred calls run right after a step, on every path."""
    return not any(
        after.exit_kind in (ExitKind.EXIT, ExitKind.PARK)
        or does_work(after.node, function.file)
        or (after.node is not None and find_loop(after.node, function))
        for after in steps_after([step])
    )


def is_assigned(name: Node) -> bool:
    """Return whether a mention of a variable declares it or assigns to it."""
    parent = name.parent
    return parent is not None and (
        parent.type == "var_spec" or get_field(parent.parent, "left") == parent
    )


def find_variables(code: str) -> set[str]:
    """Return the variables and packages that a line of Go refers to."""
    return set(re.findall(r"(?<![\w.])[^\W\d]\w*", re.sub(r'"[^"]*"', "", code)))


def is_changed_before(exit_step: FlowStep, code: str, check: Node, function: Function) -> bool:
    """Return whether a variable in some code is assigned or hidden between a check and an exit."""
    end = exit_step.node.start_byte if exit_step.node else function.node.end_byte
    # Any context will do for a release, once it is detached.
    names = find_variables(re.sub(r"WithoutCancel\(\w+\)", "", code))
    return any(
        is_assigned(use)
        for name in names
        for use in function.file.find_references(name, check.end_byte, end)
    )


def leaves_name_unused(removed: list[Node], added: str, function: Function) -> bool:
    """Return whether removing statements leaves a variable or import unused, which Go rejects."""
    top = function.outermost
    names = find_variables(" ".join(node_text(node) for node in removed)) - find_variables(added)
    return any(
        all(
            is_assigned(use) or any(is_within(use, node) for node in removed)
            for use in top.find_uses(name)
        )
        for name in names - {top.receiver, *top.parameters}
    )


def can_release_before(
    exit_step: FlowStep, check: Node, closers: list[FlowStep], opening: OpeningCall
) -> bool:
    """
    Return whether a release on the line before an exit runs exactly once, and after all the work.

    Args:
        check: The end of the opening call's error handling.
        closers: The steps that release it already.
    """
    node = exit_step.node
    return (
        node is not None
        and exit_step.exit_kind not in (ExitKind.EXIT, ExitKind.PANIC)
        and check.parent is not None
        and check.end_byte <= node.start_byte
        and is_within(node, check.parent)
        and starts_line(node, opening.function.file)
        and not _may_need_lock(node, opening.function.file)
        and exit_step not in steps_after(closers, opening.step)
        and not _defers_work(exit_step, closers, opening)
    )


def _defers_work(exit_step: FlowStep, closers: list[FlowStep], opening: OpeningCall) -> bool:
    """Return whether an exit runs deferred work, unless that follows an existing release too."""
    file = opening.function.file
    for step in steps_after([opening.step]):
        if step.node and step.node.type == "defer_statement" and _may_need_lock(step.node, file):
            after = list(steps_after([step], opening.step))
            if exit_step in after and not any(closer in after for closer in closers):
                return True
    return False
