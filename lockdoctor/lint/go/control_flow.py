"""Builds the control-flow graph of a Go function, in which each statement is a FlowStep."""

import enum
import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field

from msgspec import Struct
from msgspec.structs import replace
from tree_sitter import Node

from lockdoctor.lint.go.syntax import list_children, node_text


class ExitKind(enum.Enum):
    """How a step leaves its function."""

    RETURN = enum.auto()
    PANIC = enum.auto()
    """A panic, or a test's Fatal or Skip. Deferred calls run."""
    EXIT = enum.auto()
    """The process exits, as with os.Exit or log.Fatal. Deferred calls do not run."""
    PARK = enum.auto()
    """`select {}` blocks forever."""


class Branch(Struct, frozen=True):
    """The condition on an edge of the control-flow graph: `condition` evaluates to `truth`."""

    condition: Node
    truth: bool = True
    case: str = ""
    """For a `switch` on a value: the comparison that a case stands for, such as `err == nil`."""


@dataclass(eq=False, slots=True)
class FlowStep:
    """A node of the control-flow graph: one simple statement or condition."""

    node: Node | None = None
    """The syntax node. None for a join or branch point, and for the end of the function."""
    exit_kind: ExitKind | None = None
    successors: list[tuple[FlowStep, Branch | None]] = field(default_factory=list)
    """The steps that can follow, each with the condition for taking that edge, if any."""


class _JumpTargets(Struct, frozen=True):
    """The targets of `break`, `continue`, `fallthrough` and `goto` at one point in a function."""

    testers: Collection[str]
    """The variables of type testing.T or the like, whose Fatal runs deferred calls."""
    break_to: FlowStep | None = None
    continue_to: FlowStep | None = None
    fallthrough_to: FlowStep | None = None
    label: str = ""
    """The label of the statement that is being built."""
    labels: dict[str, tuple[FlowStep, FlowStep | None]] = {}
    """The `break` and `continue` targets of each labeled statement."""
    gotos: dict[str, FlowStep] = {}


def build_flow_graph(body: Node, testers: Collection[str]) -> FlowStep:
    """Build the control-flow graph of a function body, and return its entry step."""
    end = FlowStep(exit_kind=ExitKind.RETURN)
    return _build_block(body, end, _JumpTargets(testers))


def _build_block(node: Node | None, after: FlowStep, jumps: _JumpTargets) -> FlowStep:
    """
    Build a block's steps, last statement first, and return the entry step.

    Args:
        after: The step that follows the block.
    """
    for statement in reversed(list_children(node)):
        after = _build_statement(statement, after, jumps)
    return after


def _build_statement(node: Node, after: FlowStep, jumps: _JumpTargets) -> FlowStep:
    """Build the steps of one statement that is followed by `after`, and return the entry step."""
    if (build := _BUILDERS.get(node.type)) is not None:
        return build(node, after, jumps)
    if node.type == "return_statement":
        return FlowStep(node, ExitKind.RETURN)
    if ends := _call_exit_kind(node, jumps.testers):
        return FlowStep(node, ends)
    return FlowStep(node, successors=[(after, None)])


def _build_simple(node: Node | None, after: FlowStep) -> FlowStep:
    """Return a step that runs `node` and continues at `after`; just `after` if there is no node."""
    return after if node is None else FlowStep(node, successors=[(after, None)])


def _build_branch(condition: Node, yes: FlowStep, no: FlowStep) -> FlowStep:
    return FlowStep(
        condition, successors=[(yes, Branch(condition)), (no, Branch(condition, truth=False))]
    )


def _build_if(node: Node, after: FlowStep, jumps: _JumpTargets) -> FlowStep:
    condition = node.child_by_field_name("condition")
    yes = _build_block(node.child_by_field_name("consequence"), after, jumps)
    other = node.child_by_field_name("alternative")
    no = after if other is None else _build_statement(other, after, jumps)
    first = yes if condition is None else _build_branch(condition, yes, no)
    return _build_simple(node.child_by_field_name("initializer"), first)


def _build_for(node: Node, after: FlowStep, jumps: _JumpTargets) -> FlowStep:
    """Build the steps of any form of `for` loop, and return the entry step."""
    body = node.child_by_field_name("body")
    clause = next((child for child in list_children(node) if child != body), None)
    head = FlowStep()
    start = next_iteration = head
    condition, is_counted = clause, None
    if clause is not None and clause.type == "for_clause":
        condition = clause.child_by_field_name("condition")
        next_iteration = _build_simple(clause.child_by_field_name("update"), head)
        start = _build_simple(clause.child_by_field_name("initializer"), head)
        is_counted = re.match(r"\w+ := 0; \w+ < [1-9]", node_text(clause))
    inner = replace(jumps, break_to=after, continue_to=next_iteration, label="")
    if jumps.label:
        inner.labels[jumps.label] = (after, next_iteration)
    entry = _build_block(body, next_iteration, inner)
    if is_counted and clause is not None:  # `i := 0; i < N` with a literal N runs at least once
        start = _build_simple(clause.child_by_field_name("initializer"), entry)
    head.node = condition
    if condition is None:  # `for {}` has no exit edge
        head.successors = [(entry, None)]
    elif condition.type == "range_clause":
        head.successors = [(entry, None), (after, None)]
    else:
        head.successors = _build_branch(condition, entry, after).successors
    return start


def _build_switch(node: Node, after: FlowStep, jumps: _JumpTargets) -> FlowStep:
    """Build a `switch` as a chain of conditions, last case first, and return the entry step."""
    value = node.child_by_field_name("value")
    inner = _enter_breakable(after, jumps)
    cases = [child for child in node.named_children if child.type.endswith("_case")]
    bodies: list[FlowStep] = []
    next_body = after
    for case in reversed(cases):
        next_body = _build_block(_case_body(case), after, replace(inner, fallthrough_to=next_body))
        bodies.insert(0, next_body)
    pairs = list(zip(cases, bodies, strict=True))
    chain = next((body for case, body in pairs if case.type == "default_case"), after)
    for case, entry in reversed(pairs):
        expressions = case.child_by_field_name("value")
        if case.type == "type_case":
            chain = FlowStep(successors=[(entry, None), (chain, None)])
        elif expressions is not None:
            for expression in reversed(expressions.named_children):
                chain = _build_case(value, expression, entry, chain)
    return _build_simple(node.child_by_field_name("initializer"), _build_simple(value, chain))


def _build_case(
    value: Node | None, expression: Node, entry: FlowStep, otherwise: FlowStep
) -> FlowStep:
    """Return a step that goes to `entry` if a case expression matches, else to `otherwise`."""
    if value is None:
        return _build_branch(expression, entry, otherwise)
    match = Branch(value, case=f"{node_text(value)} == {node_text(expression)}")
    return FlowStep(successors=[(entry, match), (otherwise, replace(match, truth=False))])


def _build_select(node: Node, after: FlowStep, jumps: _JumpTargets) -> FlowStep:
    """Build a `select`, in which any case can run. An empty one blocks forever."""
    inner = _enter_breakable(after, jumps)
    head = FlowStep()
    for case in node.named_children:
        if case.type in ("communication_case", "default_case"):
            entry = _build_block(_case_body(case), after, inner)
            head.successors.append(
                (_build_simple(case.child_by_field_name("communication"), entry), None)
            )
    return head if head.successors else FlowStep(node, ExitKind.PARK)


def _enter_breakable(after: FlowStep, jumps: _JumpTargets) -> _JumpTargets:
    """Return the jump targets inside a `switch` or `select`, where `break` goes to `after`."""
    if jumps.label:
        jumps.labels[jumps.label] = (after, None)
    return replace(jumps, break_to=after, label="")


def _case_body(case: Node) -> Node | None:
    return next((child for child in case.named_children if child.type == "statement_list"), None)


def _build_labeled(node: Node, after: FlowStep, jumps: _JumpTargets) -> FlowStep:
    name = node_text(node.child_by_field_name("label"))
    here = jumps.gotos.setdefault(name, FlowStep())
    inner = [child for child in node.named_children if child.type not in ("label_name", "comment")]
    entry = _build_statement(inner[0], after, replace(jumps, label=name)) if inner else after
    here.successors = [(entry, None)]
    return here


def _resolve_jump(node: Node, after: FlowStep, jumps: _JumpTargets) -> FlowStep:
    """Return the step that a `break`, `continue`, `fallthrough` or `goto` leads to."""
    label = next(
        (node_text(child) for child in node.named_children if child.type == "label_name"), ""
    )
    kind = node.type.partition("_")[0]
    if kind == "goto":
        return jumps.gotos.setdefault(label, FlowStep())
    break_to, continue_to = jumps.labels.get(label, (jumps.break_to, jumps.continue_to))
    target = {"break": break_to, "continue": continue_to, "fallthrough": jumps.fallthrough_to}[kind]
    # A finding can point at a `continue`, so that is a step of its own.
    return _build_simple(node if kind == "continue" else None, target or after)


_BUILDERS = {
    "block": _build_block,
    "statement_list": _build_block,
    "if_statement": _build_if,
    "for_statement": _build_for,
    "expression_switch_statement": _build_switch,
    "type_switch_statement": _build_switch,
    "select_statement": _build_select,
    "labeled_statement": _build_labeled,
    "break_statement": _resolve_jump,
    "continue_statement": _resolve_jump,
    "fallthrough_statement": _resolve_jump,
    "goto_statement": _resolve_jump,
}

_NO_RETURN_CALL = re.compile(
    r"(?:.*\.)?(?:(?P<exit>Exit\w*|Fatal\w*)|(?P<panic>panic|Panic\w*|FailNow|Skip\w*))"
)


def _call_exit_kind(node: Node, testers: Collection[str]) -> ExitKind | None:
    """Return how a statement leaves the function if it is a call that never returns, else None."""
    call = node.named_children[0] if node.type == "expression_statement" else None
    if call is None or call.type != "call_expression":
        return None
    name = node_text(call.child_by_field_name("function"))
    match = _NO_RETURN_CALL.fullmatch(name)
    if not match:
        return None
    is_test = name.rpartition(".")[0] in testers or ".T()." in name
    return ExitKind.EXIT if match["exit"] and not is_test else ExitKind.PANIC


def steps_after(
    starts: Iterable[FlowStep | None], stop: FlowStep | None = None
) -> Iterator[FlowStep]:
    """Yield the steps that can follow any of `starts`, without passing through `stop`."""
    todo = [after for start in starts if start for after, _ in start.successors]
    seen = {stop}
    while todo:
        step = todo.pop()
        if step not in seen:
            seen.add(step)
            yield step
            todo += [after for after, _ in step.successors]


def reachable_steps(first: FlowStep) -> list[FlowStep]:
    """Return every step that is reachable from `first`, including itself."""
    return [first, *steps_after([first], first)]
