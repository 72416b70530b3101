"""Finds the expressions that Go code assigns to a variable or a field."""

import re
from collections.abc import Iterator
from typing import NamedTuple

from tree_sitter import Node

from lockdoctor.lint.go.packages import Package
from lockdoctor.lint.go.scopes import Function, GoFile, list_struct_fields
from lockdoctor.lint.go.states import is_within
from lockdoctor.lint.go.syntax import get_field, list_children, node_text

_SPECS = frozenset({"var_spec", "const_spec"})
_STATEMENTS = frozenset(
    {"short_var_declaration", "assignment_statement", "range_clause", "receive_statement"}
)


class Write(NamedTuple):
    """A place where a variable or a field gets a value."""

    file: GoFile
    target: Node
    statement: Node
    value: Node | None
    """None for the zero value, and if it is unknown, as in a `range` clause or after `&name`."""
    result: int = 0
    """Which result of `value` it gets, if that is a call."""

    @property
    def operator(self) -> str:
        """`=`, `+=` or `&` (whose user may write anything); empty for a declaration."""
        return node_text(get_field(self.statement, "operator"))

    @property
    def is_declaration(self) -> bool:
        """Whether it declares the variable."""
        return self.statement.type in _SPECS or any(
            child.type == ":=" for child in self.statement.children
        )

    def always_precedes(self, use: Node) -> bool:
        """Return whether every path to a later use runs this statement."""
        block = self.statement.parent
        while block is not None and block.type.startswith(("var_", "const_", "for_clause")):
            block = block.parent
        return block is not None and is_within(use, block)


def as_write(file: GoFile, target: Node) -> Write | None:
    """Return the write of which an expression is the target; None if it is only read there."""
    parent = target.parent
    if parent is None:
        return None
    if parent.type == "unary_expression" and node_text(get_field(parent, "operator")) == "&":
        return Write(file, target, parent, None)
    if parent.type in _SPECS:
        statement, targets = parent, parent.children_by_field_name("name")
        targets = [name for name in targets if name.is_named]
        values = list_children(get_field(parent, "value"))
    elif parent.parent is not None and parent.parent.type in _STATEMENTS:
        statement = parent.parent
        targets = list_children(get_field(statement, "left"))
        right = get_field(statement, "right")
        values = list_children(right) if right and right.type == "expression_list" else []
    else:
        return None
    if target not in targets:
        return None
    index = targets.index(target)
    if len(values) == len(targets):
        return Write(file, target, statement, values[index])
    return Write(file, target, statement, values[0] if values else None, index)


def find_reaching_writes(use: Node, function: Function) -> tuple[list[Write], bool]:
    """
    Find the writes in a function whose value a variable, field or element can have at a use.

    Returns:
        The writes, the last one first, and whether it cannot also have an older value.
    """
    file, text = function.file, node_text(use)
    pattern = re.escape(text.encode()) + rb"(?![\w.\[(])"
    writes: list[Write] = []
    for target in reversed([*file.find_nodes(pattern, function.node.start_byte, use.start_byte)]):
        write = as_write(file, target) if node_text(target) == text else None
        if write is None or is_within(use, write.statement):
            continue
        is_certain = write.operator != "&" and write.always_precedes(use)
        if write.is_declaration and not is_certain:
            # This is another variable of the same name, and so are the targets in its block.
            writes = [other for other in writes if not write.always_precedes(other.target)]
            continue
        writes.append(write)
        if is_certain:
            return writes, True
    return writes, False


def find_package_writes(package: Package, name: str) -> list[Write]:
    """Return the declaration of a package's constant or variable, and each assignment to it."""
    return [
        write
        for file in _list_files(package, name)
        for target in file.find_references(name)
        if (write := as_write(file, target))
        if not (function := file.enclosing_function(target)) or not function.declares(name)
    ]


def find_field_writes(package: Package, name: str) -> Iterator[Write]:
    """Yield each assignment to a field of this name, in any struct of a package."""
    for file, target in package.find_field_uses(name):
        if not file.is_test and (write := as_write(file, target)):
            yield write


def find_struct_literals(package: Package, type_name: str) -> list[tuple[GoFile, Node]]:
    """Return a package's literals of one of its struct types."""
    return [
        (file, node.parent)
        for file in _list_files(package, type_name)
        for node in file.find_nodes(rb"(" + type_name.encode() + rb")\{")
        if node.parent is not None and node.parent.type == "composite_literal"
        if node_text(node) == type_name
    ]


def list_structs(package: Package) -> dict[str, list[str]]:
    """Return the fields of each struct type, in order."""
    structs = {}
    for file in _list_files(package, "struct"):
        for node in file.find_nodes(rb"\b(\w+)\s+struct\b"):
            if node.parent is not None and node.parent.type == "type_spec":
                structs[node_text(node)] = list_struct_fields(node.parent)
    return structs


def _list_files(package: Package, word: str) -> list[GoFile]:
    """Return the files that contain a word, so that no other has to be parsed. Tests don't run."""
    raw = word.encode()
    return [f for f in package.files if raw in f.source and not f.is_test]
