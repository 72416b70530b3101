"""Tracks the conditions known on a path, such as `err == nil`, to rule out impossible branches."""

import re
from collections.abc import Iterable, Iterator, Mapping

from tree_sitter import Node

from lockdoctor.lint.go.control_flow import Branch
from lockdoctor.lint.go.scopes import Function
from lockdoctor.lint.go.syntax import (
    get_field,
    list_arguments,
    list_children,
    list_targets,
    node_text,
)

_SIMPLE_CONDITION = re.compile(r"[\w.]+( == [\w.\"]+)?|[\w.]+\.\w+\(\)")

_FLAG_COMPARISON = re.compile(r"(.+) ([=!]=) (true|false)")


_ERROR_TEST = re.compile(r"\b[iI]s[A-Z]\w*$|\.(Is|As)$")
"""A function that tells one kind of error from others, and so is false for nil."""

_MISSING_KEY_CHECK = re.compile(r"[\w.]+\.Count == 0|len\([\w.]+\.Kvs\) == 0")
"""A check that a key does not exist, which is taken to mean that its lease has ended."""

_SIDE_EFFECT = (
    r"\b(return|break|continue|goto|panic)\b|[^:=!<>]=[^=]"
    r"|\.(Close|Orphan|Unlock|Resign|Revoke)\("
)
"""Code that makes an `if` worth tracking: a jump, an assignment, or a close or release."""

type Facts = frozenset[tuple[str, bool]]
"""The conditions known on a path, such as ("err == nil", True)."""


def evaluate_branch(branch: Branch, facts: Mapping[str, bool]) -> bool | None:
    """Evaluate a branch's condition from the known facts. Return None if they do not decide it."""
    if branch.case:
        return facts.get(branch.case)
    return _evaluate(branch.condition, facts)


def implied_facts(branch: Branch) -> Iterable[tuple[str, bool]]:
    """Return the facts that must hold on a path that takes this branch."""
    if branch.case:
        return [(branch.case, branch.truth)]
    return _facts_from_condition(branch.condition, truth=branch.truth)


def find_relevant_conditions(function: Function, names: set[str]) -> set[str]:
    """
    Return the conditions in a function that are worth tracking along its paths.

    Only an `if` that jumps, assigns, closes something or mentions one of `names` is considered. Of
    its conditions, those kept are error checks, checks for a missing key, and simple conditions
    that occur more than once.
    """
    has_effect = re.compile(
        rf"{_SIDE_EFFECT}|\b({'|'.join(map(re.escape, sorted(names))) or ' '})\b"
    )
    scope = function.node
    tests = {
        atom
        for node in function.file.find_nodes(rb"\bif\b", scope.start_byte, scope.end_byte)
        if has_effect.search(node_text(node.parent))
        for atom in _split_condition(get_field(node.parent, "condition"))
    }
    source = node_text(scope).replace(" != ", " == ")
    repeated = {
        atom
        for atom in filter(_SIMPLE_CONDITION.fullmatch, tests)
        if len(re.findall(rf"(?<![\w.]){re.escape(atom)}(?!\w)", source)) > 1
    }
    return (
        repeated
        | tests & {f"{name} == nil" for name in function.errors}
        | set(filter(_MISSING_KEY_CHECK.fullmatch, tests))
    )


def is_key_gone(facts: Facts) -> bool:
    """Return whether the path has seen that a key does not exist."""
    return any(truth and _MISSING_KEY_CHECK.fullmatch(atom) for atom, truth in facts)


def _split_condition(node: Node | None) -> Iterator[str]:
    """Yield the simple conditions inside a compound one, each without its negation."""
    if node is None:
        return
    if node.type in ("parenthesized_expression", "unary_expression") or _logical_operator(node):
        for operand in list_children(node):
            yield from _split_condition(operand)
    else:
        yield _normalize_condition(node)[0]


def update_facts(facts: Facts, node: Node, errors: set[str]) -> Facts:
    """Return the facts after a statement: drop those that it invalidates, add those it implies."""
    written = _assigned_names(node)
    if not written:
        return facts
    still_valid = {fact for fact in facts if not written & set(re.findall(r"[\w.]+", fact[0]))}
    return frozenset(still_valid | _assignment_facts(node, dict(facts), errors))


def find_error_variable(statement: Node, call: Node) -> str:
    """
    Return the variable that a call's error is assigned to.

    If the call is used in place, as in `if f() != nil`, return its text. If its result is
    discarded, return an empty string.
    """
    if targets := list_targets(call):
        return node_text(targets[-1])
    return "" if statement.type == "expression_statement" else node_text(call)


def _assigned_names(node: Node) -> set[str]:
    """Return the variables and fields that a statement assigns to."""
    if node.type == "var_declaration":
        specs = [spec for child in list_children(node) for spec in (child, *list_children(child))]
        return {node_text(name) for spec in specs for name in spec.children_by_field_name("name")}
    if node.type == "binary_expression":
        return set()
    return {*map(node_text, list_children(get_field(node, "left")))}


def _assignment_facts(node: Node, facts: Mapping[str, bool], errors: set[str]) -> Facts:
    """Return the facts that an assignment implies, such as the value of `ok := err == nil`."""
    if node.type == "var_declaration":
        flag = re.fullmatch(r"var (\w+) bool", node_text(node))
        return frozenset({(flag[1], False)} if flag else ())
    names, values = list_children(get_field(node, "left")), list_children(get_field(node, "right"))
    if node.type == "binary_expression" or len(names) != 1 or len(values) != 1:
        return frozenset()
    name, value = node_text(names[0]), values[0]
    if value.type == "call_expression":
        # An error that is built from another one, as by wrapping, is nil exactly if that one is.
        wrapped = [text for text in map(node_text, list_arguments(value)) if text in errors]
        is_nil = facts.get(f"{wrapped[0]} == nil") if wrapped and name in errors else None
        return frozenset(() if is_nil is None else {(f"{name} == nil", is_nil)})
    known_values = [
        (f"{name}.{field}", _evaluate(field_value, facts))
        for field, field_value in _keyed_fields(value)
    ]
    known_values.append((name, _evaluate(value, facts)))
    return frozenset((atom, truth) for atom, truth in known_values if truth is not None)


def _keyed_fields(value: Node) -> Iterator[tuple[str, Node]]:
    """Yield the name and value of each keyed field in a struct literal."""
    literal = list_children(value)[0] if value.type == "unary_expression" else value
    for element in (
        list_children(get_field(literal, "body")) if literal.type == "composite_literal" else ()
    ):
        if element.type == "keyed_element":
            key, field_value = (list_children(side)[0] for side in list_children(element)[:2])
            yield node_text(key), field_value


def _normalize_condition(node: Node) -> tuple[str, bool]:
    """Return a simple condition's text with != normalized to ==, and whether it was negated."""
    source = node_text(node)
    if flag := _FLAG_COMPARISON.fullmatch(source):
        return flag[1], (flag[2] == "==") is (flag[3] == "false")
    return source.replace(" != ", " == "), " != " in source


def _logical_operator(node: Node) -> str:
    """Return the `&&` or `||` that joins two conditions; empty for any other node."""
    operator = node_text(get_field(node, "operator"))
    return operator if operator in ("&&", "||") else ""


def _is_negation(node: Node) -> bool:
    return node.type == "unary_expression" and node_text(node).startswith("!")


def _evaluate(node: Node, facts: Mapping[str, bool]) -> bool | None:
    """Evaluate a condition from the known facts. Return None if they do not decide it."""
    if node.type in ("true", "false"):
        return node.type == "true"
    if node.type == "parenthesized_expression":
        return _evaluate(list_children(node)[0], facts)
    if _is_negation(node):
        inner = _evaluate(list_children(node)[0], facts)
        return None if inner is None else not inner
    if operator := _logical_operator(node):
        sides = {_evaluate(side, facts) for side in list_children(node)}
        short_circuit = operator == "||"
        if short_circuit in sides:
            return short_circuit
        return None if None in sides else not short_circuit
    if node.type == "call_expression":  # errors.Is(err, X) is false if err is nil
        arguments = list_arguments(node)
        is_nil = arguments and facts.get(f"{node_text(arguments[0])} == nil")
        is_test = _ERROR_TEST.search(node_text(get_field(node, "function")))
        return False if is_nil and is_test else facts.get(node_text(node))
    return _evaluate_atom(node, facts)


def _evaluate_atom(node: Node, facts: Mapping[str, bool]) -> bool | None:
    """Evaluate a simple condition from the known facts. Return None if they do not decide it."""
    atom, is_negated = _normalize_condition(node)
    left, _, right = atom.partition(" == ")
    known = facts.get(atom)
    if known is None and right and right != "nil" and facts.get(f"{left} == nil"):
        known = False  # a nil value equals nothing else
    return None if known is None else known is not is_negated


def _facts_from_condition(node: Node, *, truth: bool) -> list[tuple[str, bool]]:
    """Return the facts that follow from a condition having the value `truth`."""
    if node.type == "parenthesized_expression":
        return _facts_from_condition(list_children(node)[0], truth=truth)
    if _is_negation(node):
        return _facts_from_condition(list_children(node)[0], truth=not truth)
    if operator := _logical_operator(node):
        if truth is not (operator == "&&"):
            return []  # a false && or a true || says nothing certain about either side
        return [
            fact
            for side in list_children(node)
            for fact in _facts_from_condition(side, truth=truth)
        ]
    atom, is_negated = _normalize_condition(node)
    return [(atom, truth is not is_negated)]
