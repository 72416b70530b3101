"""The paths of a Go function: its statements as steps, each with the next ones."""

from __future__ import annotations

import enum
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cache

import tree_sitter_go
from msgspec import Struct
from msgspec.structs import replace
from tree_sitter import Language, Node, Parser

# The only importer of tree-sitter's parser: bytes in, syntax tree out.


@cache
def _go() -> Parser:
    return Parser(Language(tree_sitter_go.language()))


def parse_go(source: bytes) -> Node:
    """Return the root of the syntax tree; syntax that is unknown becomes ERROR nodes."""
    return _go().parse(source).root_node


def text(node: Node | None) -> str:
    """Return the source of a node, empty for None."""
    return "" if node is None or node.text is None else node.text.decode(errors="replace")


def part(node: Node | None, *fields: str) -> Node | None:
    """Return the node that a chain of fields leads to."""
    for name in fields:
        node = None if node is None else node.child_by_field_name(name)
    return node


def items(node: Node | None) -> list[Node]:
    """Return the parts of a list without comments."""
    return [] if node is None else [c for c in node.named_children if c.type != "comment"]


# The paths of a Go function: its statements as steps, each with the next ones.


class Ends(enum.Enum):
    """How a step ends the function."""

    RETURN = enum.auto()
    PANIC = enum.auto()
    """Deferred calls run."""
    EXIT = enum.auto()
    """The process ends, and deferred calls do not run."""
    PARK = enum.auto()
    """`select {}` blocks forever."""


class Test(Struct, frozen=True):
    """What holds on the way from a step to the next one."""

    condition: Node
    truth: bool = True
    value: Node | None = None
    """The value that the condition equals, in a `switch` over a value."""


@dataclass(eq=False, slots=True)
class Step:
    """A simple statement or a condition; the end of the function has no node."""

    node: Node | None = None
    ends: Ends | None = None
    next: list[tuple[Step, Test | None]] = field(default_factory=list)


class _Jumps(Struct, frozen=True):
    """Where `break`, `continue`, `fallthrough` and labels lead."""

    end: Step
    stop: Step | None = None
    turn: Step | None = None
    fall: Step | None = None
    label: str = ""
    """The label of the statement that is being built."""
    labels: dict[str, tuple[Step, Step | None]] = {}
    gotos: dict[str, Step] = {}


def paths(body: Node) -> Step:
    """Return the first step of a function's body."""
    end = Step(ends=Ends.RETURN)
    return _block(body, end, _Jumps(end))


def _block(node: Node | None, after: Step, jumps: _Jumps) -> Step:
    """Build the statements from the last to the first."""
    if node is None:
        return after
    statements = [child for child in node.named_children if child.type != "comment"]
    for statement in reversed(statements):
        after = _statement(statement, after, jumps)
    return after


def _statement(node: Node, after: Step, jumps: _Jumps) -> Step:
    if (build := _BUILDERS.get(node.type)) is not None:
        return build(node, after, jumps)
    if node.type == "return_statement":
        return Step(node, Ends.RETURN)
    if ends := _call_ends(node):
        return Step(node, ends)
    return Step(node, next=[(after, None)])


def _simple(node: Node | None, after: Step) -> Step:
    return after if node is None else Step(node, next=[(after, None)])


def _choice(condition: Node, yes: Step, no: Step) -> Step:
    return Step(condition, next=[(yes, Test(condition)), (no, Test(condition, truth=False))])


def _if(node: Node, after: Step, jumps: _Jumps) -> Step:
    condition = node.child_by_field_name("condition")
    yes = _block(node.child_by_field_name("consequence"), after, jumps)
    other = node.child_by_field_name("alternative")
    no = after if other is None else _statement(other, after, jumps)
    first = yes if condition is None else _choice(condition, yes, no)
    return _simple(node.child_by_field_name("initializer"), first)


def _for(node: Node, after: Step, jumps: _Jumps) -> Step:
    body = node.child_by_field_name("body")
    clause = next((c for c in node.named_children if c != body and c.type != "comment"), None)
    head = Step()
    start = turn = head
    condition, is_counted = clause, None
    if clause is not None and clause.type == "for_clause":
        condition = clause.child_by_field_name("condition")
        turn = _simple(clause.child_by_field_name("update"), head)
        start = _simple(clause.child_by_field_name("initializer"), head)
        is_counted = re.match(r"\w+ := 0; \w+ < [1-9]", text(clause))
    inner = replace(jumps, stop=after, turn=turn, label="")
    if jumps.label:
        inner.labels[jumps.label] = (after, turn)
    entry = _block(body, turn, inner)
    if is_counted and clause is not None:  # has a first turn
        start = _simple(clause.child_by_field_name("initializer"), entry)
    if condition is None:  # ends with a break only
        head.next = [(entry, None)]
    elif condition.type == "range_clause":
        head.node = condition
        head.next = [(entry, None), (after, None)]
    else:
        head.node = condition
        head.next = _choice(condition, entry, after).next
    return start


def _switch(node: Node, after: Step, jumps: _Jumps) -> Step:
    """Build the cases as a chain of conditions, the last first."""
    value = node.child_by_field_name("value")
    inner = _breakable(after, jumps)
    cases = [c for c in node.named_children if c.type.endswith("_case")]
    bodies: list[Step] = []
    fall = after
    for case in reversed(cases):
        fall = _block(_statements(case), after, replace(inner, fall=fall))
        bodies.insert(0, fall)
    chain = next((b for c, b in zip(cases, bodies, strict=True) if c.type == "default_case"), after)
    for case, entry in reversed(list(zip(cases, bodies, strict=True))):
        listed = case.child_by_field_name("value")
        if case.type == "type_case":
            chain = Step(next=[(entry, None), (chain, None)])
        elif listed is not None:
            for each in reversed(listed.named_children):
                chain = _case(value, each, entry, chain)
    return _simple(node.child_by_field_name("initializer"), _simple(value, chain))


def _case(value: Node | None, each: Node, entry: Step, other: Step) -> Step:
    if value is None:
        return _choice(each, entry, other)
    return Step(next=[(entry, Test(value, value=each)), (other, Test(value, False, each))])


def _select(node: Node, after: Step, jumps: _Jumps) -> Step:
    inner = _breakable(after, jumps)
    head = Step()
    for case in node.named_children:
        if case.type in ("communication_case", "default_case"):
            entry = _block(_statements(case), after, inner)
            head.next.append((_simple(case.child_by_field_name("communication"), entry), None))
    return head if head.next else Step(node, Ends.PARK)


def _breakable(after: Step, jumps: _Jumps) -> _Jumps:
    if jumps.label:
        jumps.labels[jumps.label] = (after, None)
    return replace(jumps, stop=after, label="")


def _statements(case: Node) -> Node | None:
    return next((c for c in case.named_children if c.type == "statement_list"), None)


def _labeled(node: Node, after: Step, jumps: _Jumps) -> Step:
    name = text(node.child_by_field_name("label"))
    here = jumps.gotos.setdefault(name, Step())
    inner = [c for c in node.named_children if c.type not in ("label_name", "comment")]
    entry = _statement(inner[0], after, replace(jumps, label=name)) if inner else after
    here.next = [(entry, None)]
    return here


def _jump(node: Node, after: Step, jumps: _Jumps) -> Step:
    label = next((text(c) for c in node.named_children if c.type == "label_name"), "")
    kind = node.type.partition("_")[0]
    if kind == "goto":
        return jumps.gotos.setdefault(label, Step())
    stop, turn = jumps.labels.get(label, (jumps.stop, jumps.turn))
    target = {"break": stop, "continue": turn, "fallthrough": jumps.fall}[kind]
    return target or after


_BUILDERS = {
    "block": _block,
    "statement_list": _block,
    "if_statement": _if,
    "for_statement": _for,
    "expression_switch_statement": _switch,
    "type_switch_statement": _switch,
    "select_statement": _select,
    "labeled_statement": _labeled,
    "break_statement": _jump,
    "continue_statement": _jump,
    "fallthrough_statement": _jump,
    "goto_statement": _jump,
}

_ENDING = re.compile(
    r"(?:.*\.)?(?:(?P<exit>Exit\w*|Fatal\w*)|(?P<panic>[pP]anic\w*|FailNow|Skip\w*))"
)
_OF_TESTS = re.compile(r"(?:.*\.)?(?:t|b|tb|f|T\(\))\.\w+")
"""The methods of a test run its deferred calls, as a panic does."""


def _call_ends(node: Node) -> Ends | None:
    """Return how a statement ends the function, if it is a call that does not return."""
    call = node.named_children[0] if node.type == "expression_statement" else None
    if call is None or call.type != "call_expression":
        return None
    name = text(call.child_by_field_name("function"))
    found = _ENDING.fullmatch(name)
    if not found:
        return None
    return Ends.EXIT if found["exit"] and not _OF_TESTS.fullmatch(name) else Ends.PANIC


def steps(first: Step) -> Sequence[Step]:
    """Return every step that can be reached."""
    found: dict[int, Step] = {}
    todo = [first]
    while todo:
        step = todo.pop()
        if id(step) not in found:
            found[id(step)] = step
            todo += [after for after, _ in step.next]
    return list(found.values())
