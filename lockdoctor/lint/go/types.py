"""Finds the declared types of Go expressions, and the functions that calls invoke."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from tree_sitter import Node

from lockdoctor.lint.go.scopes import Function, GoFile
from lockdoctor.lint.go.syntax import (
    get_called,
    get_field,
    list_arguments,
    list_children,
    node_text,
)
from lockdoctor.lint.lookups import cached_method

_MAX_NESTING = 12
"""How many variables, fields or embedded types are followed to find one type."""

_WRAPPING_NODES = frozenset(
    {"pointer_type", "parenthesized_type", "generic_type", "type_elem", "constraint_elem"}
)


class GoType(NamedTuple):
    """A type, as the syntax that defines it. A pointer is the same as what it points to."""

    file: GoFile
    node: Node
    """The `type_spec` of a type that the module declares; otherwise the type's expression."""

    @property
    def name(self) -> str:
        """The name of a type that the module declares; empty for any other type."""
        return node_text(get_field(self.node, "name")) if self.node.type == "type_spec" else ""

    @property
    def body(self) -> Node:
        """The type's definition, such as its `struct {...}`."""
        return (get_field(self.node, "type") if self.name else None) or self.node

    @property
    def etcd_name(self) -> str:
        """The name of a type of etcd's client, such as `Mutex`; empty for any other type."""
        is_etcd = self.node.type == "qualified_type" and self.file.is_etcd_import(
            node_text(get_field(self.node, "package"))
        )
        return node_text(get_field(self.node, "name")) if is_etcd else ""

    @property
    def is_function(self) -> bool:
        """Whether values of the type can be called."""
        return self.body.type == "function_type" or node_text(self.body) == "context.CancelFunc"


class Member(NamedTuple):
    """A field or method of a type, which may be promoted from an embedded one."""

    owner: GoType
    node: Node | None
    """The declaration; None if the owner is a type from outside the module."""
    file: GoFile


class Declarations(Protocol):
    """The top-level declarations of one package."""

    def find_functions(self, name: str) -> list[Function]:
        """Return the functions and methods with this name."""

    def find_type(self, name: str) -> tuple[GoFile, Node] | None:
        """Return the declaration of a type."""

    def find_variable(self, name: str) -> tuple[GoFile, Node] | None:
        """Return the identifier that declares a variable."""


class Imports(Protocol):
    """The packages that each file can refer to."""

    def package_of(self, file: GoFile) -> Declarations:
        """Return the file's own package."""

    def import_path(self, file: GoFile, name: str) -> str | None:
        """Return the path of the import with this name."""

    def import_package(self, file: GoFile, name: str) -> Declarations | None:
        """Return the package that is imported by this name, unless it is outside the module."""


@dataclass(eq=False)
class TypeResolver:
    """Resolves types from declarations alone, and parses only the files that declare them."""

    module: Imports
    _types: dict[tuple[GoFile, int, int], GoType | None] = field(default_factory=dict)
    _members: dict[tuple[GoType, str], Member | None] = field(default_factory=dict)
    _depth: int = 0

    def resolve(self, file: GoFile, node: Node | None) -> GoType | None:
        """Return the type that a type expression in a file denotes."""
        for _ in range(_MAX_NESTING):
            if node is None:
                return None
            if node.type in _WRAPPING_NODES:
                node = next(iter(list_children(node)), None)
                continue
            if node.type == "qualified_type":
                package = self.module.import_package(file, node_text(get_field(node, "package")))
                found = package and package.find_type(node_text(get_field(node, "name")))
            elif node.type in ("type_identifier", "identifier"):
                found = self.module.package_of(file).find_type(node_text(node))
            else:
                found = None
            if not found or found[1].type == "type_spec":
                return GoType(*(found or (file, node)))
            file, node = found[0], get_field(found[1], "type")  # an alias
        return None

    def type_of(self, value: Node | None, file: GoFile, index: int = 0) -> GoType | None:
        """
        Return the declared type of an expression, or None if it is unknown.

        Args:
            index: Which result, if the expression is a call with several.
        """
        if value is None or self._depth > _MAX_NESTING:
            return None
        key = (file, value.id, index)
        if key not in self._types:
            self._types[key] = None  # the answer for a definition that refers to itself
            self._depth += 1
            try:
                self._types[key] = self._infer(value, file, index)
            finally:
                self._depth -= 1
        return self._types[key]

    def _infer(self, value: Node, file: GoFile, index: int) -> GoType | None:
        kind = value.type
        if kind == "identifier":
            return self._variable_type(value, file)
        if kind == "call_expression":
            return self._call_type(value, file, index)
        if kind == "selector_expression":
            return self._selector_type(value, file)
        if kind in ("parenthesized_expression", "unary_expression"):
            inner = self.type_of(next(iter(list_children(value)), None), file)
            return self.element_type(inner) if node_text(value).startswith("<-") else inner
        if kind == "index_expression" and not index:
            return self.element_type(self.type_of(get_field(value, "operand"), file))
        is_typed = kind in ("composite_literal", "type_assertion_expression") and not index
        return self.resolve(file, get_field(value, "type")) if is_typed else None

    def element_type(self, container: GoType | None) -> GoType | None:
        """Return the type of the values in a map, slice, array or channel."""
        if container is None:
            return None
        element = get_field(container.body, "value") or get_field(container.body, "element")
        return self.resolve(container.file, element)

    def _variable_type(self, variable: Node, file: GoFile) -> GoType | None:
        name = file.find_declaration(variable)
        if name is not None:
            return self._declared_type(file, name)
        found = self.module.package_of(file).find_variable(node_text(variable))
        return self._declared_type(*found) if found else None

    def _declared_type(self, file: GoFile, name: Node) -> GoType | None:
        """Return the type of a variable, given the identifier that declares it."""
        parent = name.parent
        if parent is None or get_field(parent, "type") is not None:
            return self.resolve(file, get_field(parent, "type"))
        if parent.type == "var_spec":
            names, right = parent.children_by_field_name("name"), get_field(parent, "value")
        else:
            names, right = list_children(parent), get_field(parent.parent, "right")
        position = names.index(name)
        if parent.parent is not None and parent.parent.type == "range_clause":
            return self.element_type(self.type_of(right, file)) if position else None
        values = list_children(right) if right and right.type == "expression_list" else [right]
        if len(values) == len(names):
            return self.type_of(values[position], file)
        return self.type_of(values[0], file, position) if values else None

    def _selector_type(self, selector: Node, file: GoFile) -> GoType | None:
        operand, name = get_field(selector, "operand"), node_text(get_field(selector, "field"))
        if self.is_package_name(operand, file):
            package = self.module.import_package(file, node_text(operand))
            found = package.find_variable(name) if package else None
            return self._declared_type(*found) if found else None
        member = self.find_member(self.type_of(operand, file), name)
        if member is None or member.node is None or member.node.type != "field_declaration":
            return None
        return self.resolve(member.file, get_field(member.node, "type"))

    def _call_type(self, call: Node, file: GoFile, index: int) -> GoType | None:
        if node_text(get_field(call, "function")) in ("new", "make"):
            return self.resolve(file, next(iter(list_arguments(call)), None))
        signature = self.find_signature(call, file)
        results = self.result_types(*signature) if signature else []
        return results[index] if index < len(results) else None

    def is_package_name(self, node: Node | None, file: GoFile) -> bool:
        """Return whether an expression names an import, and no variable hides that import."""
        return (
            node is not None
            and node.type == "identifier"
            and self.module.import_path(file, node_text(node)) is not None
            and file.find_declaration(node) is None
        )

    def find_signature(self, call: Node, file: GoFile) -> tuple[GoFile, Node] | None:
        """Return the declaration of the function, method or function type that a call uses."""
        called = get_field(call, "function")
        if called is None or called.type == "func_literal":
            return (file, called) if called else None
        named = get_called(call)
        operand, name = get_field(named, "operand"), node_text(get_field(named, "field"))
        package = None
        if named and named.type == "identifier" and file.find_declaration(named) is None:
            package, name = self.module.package_of(file), node_text(named)
        elif self.is_package_name(operand, file):
            package = self.module.import_package(file, node_text(operand))
        elif member := self.find_method(call, file):
            return (member.file, member.node) if member.node else None
        for function in package.find_functions(name) if package else ():
            if not function.receiver_type:
                return function.file, function.node
        value = self.type_of(called, file)
        return (value.file, value.body) if value and value.body.type == "function_type" else None

    def find_method(self, call: Node, file: GoFile) -> Member | None:
        """Return the method that a call invokes, by the declared type of its receiver."""
        called = get_called(call)
        if called is None or called.type != "selector_expression":
            return None
        receiver = self.type_of(get_field(called, "operand"), file)
        member = self.find_member(receiver, node_text(get_field(called, "field")))
        is_field = member and member.node and member.node.type == "field_declaration"
        return None if is_field else member

    def result_types(self, file: GoFile, signature: Node) -> list[GoType | None]:
        """Return the type of each result of a function, method or function type."""
        return [self.resolve(file, node) for node in list_types(get_field(signature, "result"))]

    def receiver_of(self, method: Function) -> GoType | None:
        """Return the type that a method belongs to; None for a function."""
        receiver = list_children(get_field(method.node, "receiver"))
        return self.resolve(method.file, get_field(receiver[0], "type")) if receiver else None

    def find_member(self, owner: GoType | None, name: str) -> Member | None:
        """Return a type's field or method with this name, looking into embedded types too."""
        if owner is None:
            return None
        if (owner, name) not in self._members:
            self._members[owner, name] = None  # the answer for a type that embeds itself
            self._members[owner, name] = self._search_member(owner, name)
        return self._members[owner, name]

    def _search_member(self, owner: GoType, name: str) -> Member | None:
        if owner.node.type == "qualified_type":
            return Member(owner, None, owner.file)
        embedded = []
        for declaration in _list_declarations(owner.body):
            names = [node_text(node) for node in declaration.children_by_field_name("name")]
            if not names:
                embedded.append(get_field(declaration, "type") or declaration)
                names = re.findall(r"(\w+)(?:\[.*)?$", node_text(embedded[-1]))
            if name in names and declaration.type != "type_elem":
                return Member(owner, declaration, owner.file)
        for method in self.module.package_of(owner.file).find_functions(name):
            if owner.name and method.receiver_type == owner.name:
                return Member(owner, method.node, method.file)
        if owner.body.type in ("type_identifier", "qualified_type") and owner.name:
            embedded.append(owner.body)
        found = [self.find_member(self.resolve(owner.file, node), name) for node in embedded]
        # The members of a type from outside the module are unknown, so it is the last resort.
        members = sorted(filter(None, found), key=lambda member: member.node is None)
        is_ambiguous = len(members) > 1 and members[0].node is None
        return members[0] if members and not is_ambiguous else None

    def interface_methods(self, interface: GoType, depth: int = 0) -> Iterator[Node]:
        """Yield an interface's methods, including those that it embeds from the module."""
        for declaration in _list_declarations(interface.body):
            if get_field(declaration, "name") is not None:
                yield declaration
            elif depth < _MAX_NESTING and (inner := self.resolve(interface.file, declaration)):
                yield from self.interface_methods(inner, depth + 1)

    @cached_method
    def implements(self, concrete: GoType, interface: GoType) -> bool:
        """Return whether a type has an interface's methods, by name and the number of values."""
        return all(
            found is not None and (found.node is None or _arity(found.node) == _arity(wanted))
            for wanted in self.interface_methods(interface)
            for found in [self.find_member(concrete, node_text(get_field(wanted, "name")))]
        )


def list_types(declarations: Node | None) -> list[Node | None]:
    """Return one type expression for each value in a list of parameters or results."""
    if declarations is None or declarations.type != "parameter_list":
        return [declarations] if declarations else []
    return [
        get_field(declaration, "type")
        for declaration in list_children(declarations)
        for _ in declaration.children_by_field_name("name") or [declaration]
    ]


def _arity(signature: Node) -> list[int]:
    return [len(list_types(get_field(signature, part))) for part in ("parameters", "result")]


def _list_declarations(body: Node) -> list[Node]:
    """Return the fields of a struct, or the methods and embedded types of an interface."""
    if body.type == "struct_type":
        return list_children(next(iter(list_children(body)), None))
    return list_children(body) if body.type == "interface_type" else []
