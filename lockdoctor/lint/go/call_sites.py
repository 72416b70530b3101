"""Calls that open a session, keepalive or lock, and the findings reported at them."""

from collections.abc import Iterable
from dataclasses import dataclass

from tree_sitter import Node

from lockdoctor.lint.findings import (
    Cause,
    Fix,
    LintRule,
    Place,
    Related,
    Role,
    Severity,
    Violation,
    line_at,
)
from lockdoctor.lint.go.control_flow import FlowStep
from lockdoctor.lint.go.scopes import Function, GoFile
from lockdoctor.lint.go.syntax import (
    called_name,
    get_field,
    list_arguments,
    list_children,
    list_targets,
    node_text,
)

BACKGROUND_CONTEXTS = frozenset({"context.Background()", "context.TODO()"})
"""Contexts that are never canceled."""


@dataclass(frozen=True, eq=False)
class OpeningCall:
    """A call that opens a resource (a session, keepalive or lock), and the function it is in."""

    call: Node
    function: Function
    index: int = 0
    """The position of the resource among the call's results."""
    source: OpeningCall | None = None
    """If this calls a helper: the etcd call that actually opens the resource."""

    @property
    def place(self) -> Place:
        return node_position(self.function.file, self.call)

    @property
    def step(self) -> FlowStep | None:
        """The call's step in the control-flow graph, or None if it is unreachable."""
        return self.function.find_step(self.call)

    @property
    def target(self) -> Node | None:
        """The variable or field that the resource is assigned to, if any."""
        targets = list_targets(self.call)
        if not targets:
            return None
        values = list_children(self.call.parent)
        index = self.index if len(values) == 1 else values.index(self.call)
        return targets[index] if index < len(targets) else None

    def related_exits(
        self, exits: Iterable[FlowStep], role: Role = Role.LEAVES
    ) -> tuple[Related, ...]:
        """Return the first three of the exits that leak the resource, as related locations."""
        function = self.function
        nodes = {step.node or closing_brace(function) for step in exits if step is not self.step}
        return tuple(
            Related(
                node_position(function.file, node),
                Role.CONTINUES if node.type == "continue_statement" else role,
            )
            for node in sorted(nodes, key=lambda node: node.start_byte)[:3]
        )

    def make_finding(
        self,
        rule: LintRule,
        severity: Severity,
        why: Cause,
        related: tuple[Related, ...] = (),
        fix: Fix | None = None,
    ) -> Violation:
        """Build a finding at this call. For a helper, the etcd call becomes a related location."""
        if self.source is not None:
            opened = self.source.place
            opens = called_name(self.source.call) in ("NewSession", "KeepAlive")
            related = (*related, Related(opened, Role.OPENED if opens else Role.ACQUIRED))
        file, body = self.function.file, self.function.node
        name = node_text(get_field(self.call, "function"))
        return Violation(
            rule=rule,
            severity=severity,
            place=self.place,
            cause=why,
            call=" ".join(name.split()),
            function=self.function.name,
            function_id=self.function.id,
            literal_line=body.start_point[0] + 1 if body.type == "func_literal" else None,
            source=line_at(file.source, self.call.start_byte - self.call.start_point[1]),
            width=len(name.split("\n", 1)[0]),
            related=related,
            fix=fix or Fix(),
        )


def closing_brace(function: Function) -> Node:
    """Return a function's closing brace, which stands for its implicit return."""
    return (get_field(function.node, "body") or function.node).children[-1]


def find_option(call: Node | None, name: str) -> Node | None:
    """Return the value of an option of NewSession, such as `WithLease`, if the call has it."""
    options = (option for option in list_arguments(call) if called_name(option) == name)
    return next((value for option in options for value in list_arguments(option)), None)


def find_session_context(call: Node | None) -> Node | None:
    """Return the context that a NewSession call gets, unless it can never be canceled."""
    context = find_option(call, "WithContext")
    is_lasting = (
        node_text(context) in BACKGROUND_CONTEXTS or called_name(context) == "WithoutCancel"
    )
    return None if is_lasting else context


def node_position(file: GoFile, node: Node) -> Place:
    """Return a syntax node's line and column. Columns count characters, not bytes."""
    row, column = node.start_point
    line = file.source[node.start_byte - column : node.start_byte]
    return Place(file.path, row + 1, len(line.decode(errors="replace")) + 1)
