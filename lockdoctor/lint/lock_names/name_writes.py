"""Finds the expressions that Go code assigns to a variable or a field."""

import re
from collections.abc import Iterator

from tree_sitter import Node

from lockdoctor.lint.go.packages import Package
from lockdoctor.lint.go.scopes import Function, GoFile, Write, as_write, list_struct_fields
from lockdoctor.lint.go.syntax import is_within, node_text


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
