"""
Works out which names a call can lock, by evaluating the expression that NewMutex gets.

The evaluation starts at etcd's Lock call and goes backward, through variables, fields, results and
the parameters of the helpers in between. Whatever it cannot follow can be any text.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import NamedTuple

from tree_sitter import Node

from lockdoctor.lint.go.packages import (
    COPIED_CONSTRUCTORS,
    LOCK_CONSTRUCTORS,
    Module,
    Package,
    find_constructed_type,
)
from lockdoctor.lint.go.scopes import Function, GoFile, Write, base_type_name
from lockdoctor.lint.go.syntax import (
    called_name,
    get_field,
    list_arguments,
    list_children,
    node_text,
)
from lockdoctor.lint.lock_names.name_patterns import ANY_NAME, NamePattern, constant
from lockdoctor.lint.lock_names.name_text import (
    Names,
    format_names,
    join_names,
    limit_names,
    parse_literal,
)
from lockdoctor.lint.lock_names.name_writes import (
    find_field_writes,
    find_package_writes,
    find_reaching_writes,
    find_struct_literals,
    list_structs,
)
from lockdoctor.lint.lookups import cached_method

MAX_DEPTH = 40
MAX_STEPS = 2_000
"""Limits on the expressions that are evaluated for one call: nested, and in all."""

_KEEPS_NAME = frozenset({"string", "path.Clean", "filepath.Clean", "filepath.ToSlash"})
_TRIMS = frozenset(f"strings.Trim{end}" for end in ("", "Left", "Right", "Prefix", "Suffix"))
_SLASH = (constant("/"),)


class _Scope(NamedTuple):
    """Where an expression is evaluated: in a top-level function, entered through one call."""

    file: GoFile
    function: Function | None
    call: Node | None = None
    """None if any caller may have entered it."""
    caller: _Scope | None = None


class _Struct(NamedTuple):
    """The value of a struct literal."""

    literal: Node
    scope: _Scope

    @property
    def type_name(self) -> str:
        return base_type_name(get_field(self.literal, "type")).rpartition(".")[2]


class _Slice(NamedTuple):
    """A slice of strings whose length is known."""

    items: tuple[Names, ...]


type _Value = NamePattern | _Struct | _Slice
"""A Mutex stands for its name, and ANY_NAME for any unknown value."""


@dataclass
class NameFlow:
    """Evaluates the names of the locks in one module."""

    module: Module
    is_strict: bool = False
    """
    Whether to make no assumption that could rule out a true name.

    Otherwise the module is taken to contain every call of a function, and a value that is not
    followed to be like the structs beside it: that is usually a cache, or another back end.
    """
    _active: set[tuple[Node, Node | None]] = field(default_factory=set)
    _steps: int = 0

    def __post_init__(self) -> None:
        """Cache the searches of whole packages, which every call of a helper repeats."""
        self._list_structs = cache(list_structs)
        self._find_global_writes = cache(find_package_writes)
        self._find_literals = cache(find_struct_literals)
        self._find_callees = cache(self.module.find_callees)

    def find_names(self, calls: Sequence[tuple[Function, Node]]) -> Names:
        """Return the names for a chain of calls: a caller's, its helpers', and etcd's own."""
        scope, entry = None, None
        for function, call in calls:
            scope, entry = _Scope(function.file, function.outermost, entry, scope), call
        if scope is None or entry is None:
            return [ANY_NAME]
        self._steps = 0
        is_constructor = bool(scope.file.etcd_function_name(entry))
        lock = entry if is_constructor else get_field(entry, "function", "operand")
        locks = self._evaluate(lock, scope)
        # A struct with etcd's Lock method embeds the Mutex.
        mutexes = (
            self._read_struct(lock, "Mutex") if isinstance(lock, _Struct) else [lock]
            for lock in locks
        )
        return _as_names([mutex for found in mutexes for mutex in found])

    def _evaluate(self, node: Node | None, scope: _Scope, result: int = 0) -> list[_Value]:
        """Return the values that an expression can have; for a call, those of one result."""
        self._steps += 1
        is_spent = self._steps > MAX_STEPS or len(self._active) > MAX_DEPTH
        if node is None or is_spent or (node, scope.call) in self._active:
            return [ANY_NAME]
        self._active.add((node, scope.call))
        try:
            return [*self._list_values(node, scope, result)]
        finally:
            self._active.remove((node, scope.call))

    def _evaluate_names(self, node: Node | None, scope: _Scope) -> Names:
        return _as_names(self._evaluate(node, scope))

    def _list_values(self, node: Node, scope: _Scope, result: int) -> Iterator[_Value]:
        kind, children = node.type, list_children(node)
        operator = node_text(get_field(node, "operator"))
        if kind.endswith("string_literal"):
            yield parse_literal(node_text(node))
        elif kind in {"parenthesized_expression", "literal_element", "type_assertion_expression"}:
            yield from self._evaluate(next(iter(children), None), scope)
        elif kind == "unary_expression" and operator in {"&", "*"}:
            yield from self._evaluate(get_field(node, "operand"), scope)
        elif kind == "binary_expression" and operator == "+":
            yield from join_names([self._evaluate_names(child, scope) for child in children])
        elif kind == "composite_literal" and node_text(get_field(node, "type")) == "[]string":
            yield self._evaluate_list(list_children(get_field(node, "body")), scope)
        elif kind == "composite_literal":
            yield _Struct(node, scope)
        elif kind == "call_expression":
            yield from self._read_result(node, scope, result)
        elif kind in {"identifier", "selector_expression", "index_expression"}:
            yield from self._read_variable(node, scope)
        elif kind != "nil":
            yield ANY_NAME

    def _evaluate_list(self, nodes: Sequence[Node], scope: _Scope) -> _Slice:
        """Evaluate the items of a literal or an argument list, which may end in `parts...`."""
        items: list[Names] = []
        for node in nodes:
            if node.type == "variadic_argument":
                items += _as_items(self._evaluate(list_children(node)[0], scope))
            else:
                items.append(self._evaluate_names(node, scope))
        return _Slice(tuple(items))

    def _read_result(self, call: Node, scope: _Scope, result: int) -> Iterator[_Value]:
        """Yield what a call returns."""
        name = node_text(get_field(call, "function"))
        arguments = list_arguments(call)
        first, last = (arguments[0], arguments[-1]) if arguments else (None, None)
        if self._is_named_by_argument(call, scope.file):
            yield from self._evaluate_names(last, scope)
        elif name in _KEEPS_NAME or (name in _TRIMS and node_text(last) == '"/"'):
            yield from self._evaluate_names(first, scope)
        elif name == "fmt.Sprintf":
            values = self._evaluate_list(arguments[1:], scope).items
            yield from format_names(self._evaluate_names(first, scope), values)
        elif name in {"path.Join", "filepath.Join"}:
            yield from join_names(self._evaluate_list(arguments, scope).items, _SLASH)
        elif name == "strings.Join":
            items = _as_items(self._evaluate(first, scope))
            yield from join_names(items, self._evaluate_names(last, scope))
        elif functions := self._find_callees(call, scope.file):
            for function in functions:
                inside = _Scope(function.file, function, call, scope)
                yield from self._read_returns(function, inside, result)
        else:
            yield ANY_NAME

    def _is_named_by_argument(self, call: Node, file: GoFile) -> bool:
        """Return whether a call creates a lock that is named by its last argument."""
        if name := file.etcd_function_name(call):
            return name in LOCK_CONSTRUCTORS
        caller = file.enclosing_function(call) if called_name(call) in COPIED_CONSTRUCTORS else None
        if caller is None or not find_constructed_type(call, caller, self.module.package_of(file)):
            return False
        # A function that passes the name on to another constructor may add a prefix.
        callees = self._find_callees(call, file)
        names = {called_name(inner) for callee in callees for inner in callee.calls}
        return names.isdisjoint(LOCK_CONSTRUCTORS)

    def _read_returns(self, function: Function, scope: _Scope, result: int) -> Iterator[_Value]:
        span = function.node.start_byte, function.node.end_byte
        for keyword in function.file.find_nodes(rb"\breturn\b", *span):
            statement = keyword.parent
            if keyword.type != "return" or not statement or function.enclosing_literals(keyword):
                continue
            values = list_children(next(iter(list_children(statement)), None))
            if len(values) > 1:
                yield from self._evaluate(next(iter(values[result:]), None), scope)
            elif values:
                yield from self._evaluate(values[0], scope, result)
            else:
                yield ANY_NAME

    def _read_variable(self, use: Node, scope: _Scope) -> Iterator[_Value]:
        """Yield the values of a variable, a field or a map's element."""
        function, name = scope.function, node_text(use)
        writes, is_complete = find_reaching_writes(use, function) if function else ([], False)
        for write in writes:
            yield from self._read_write(write, scope)
        if is_complete:
            return
        if use.type == "selector_expression":
            yield from self._read_selector(use, scope)
        elif use.type != "identifier" or (
            function
            and any(inner.has_in_signature(name) for inner in function.enclosing_literals(use))
        ):
            yield ANY_NAME
        elif function and function.has_in_signature(name):
            yield from self._read_parameter(name, function, scope)
        else:
            yield from self._read_global(self.module.package_of(scope.file), name)

    def _read_write(self, write: Write, scope: _Scope) -> list[_Value]:
        if write.value is None and write.statement.type == "var_spec":
            is_string = node_text(get_field(write.statement, "type")) == "string"
            return [constant("")] if is_string else []
        values = self._evaluate(write.value, scope, write.result)
        if write.operator == "+=":
            return [*join_names([self._evaluate_names(write.target, scope), _as_names(values)])]
        return values

    def _read_global(self, package: Package, name: str) -> list[_Value]:
        values = [
            value
            for write in self._find_global_writes(package, name)
            if write.value or not write.is_declaration
            for value in self._read_write(write, _enter(write.file, write.target))
        ]
        return values or [ANY_NAME]

    def _read_parameter(self, name: str, function: Function, scope: _Scope) -> Iterator[_Value]:
        """Yield the argument of the call that entered a function, or else those of all calls."""
        if name in function.results:
            return
        if scope.call is not None and scope.caller is not None:
            yield from self._read_argument(name, function, scope.call, scope.caller)
            return
        # An unknown receiver is enough: its fields are looked up by their names.
        calls = [] if self.is_strict or name == function.receiver else self._find_callers(function)
        for file, call in calls:
            yield from self._read_argument(name, function, call, _enter(file, call))
        if not calls:
            yield ANY_NAME

    @cached_method
    def _find_callers(self, function: Function) -> list[tuple[GoFile, Node]]:
        calls = self.module.find_callers(function)
        return [(caller.file, call) for caller, call in calls if not caller.file.is_test]

    def _read_argument(
        self, name: str, function: Function, call: Node, caller: _Scope
    ) -> list[_Value]:
        if name == function.receiver:
            # Behind an interface, the variable can also hold another back end.
            values = self._evaluate(get_field(call, "function", "operand"), caller)
            structs = [value for value in values if isinstance(value, _Struct)]
            own = [struct for struct in structs if struct.type_name == function.receiver_type]
            has_unknown = self.is_strict and len(structs) < len(values)
            return [*own, ANY_NAME] if has_unknown or not own else [*own]
        arguments = list_arguments(call)
        declared = list_children(get_field(function.node, "parameters"))
        names = function.parameter_names
        index = names.index(name)
        if declared[-1].type.startswith("variadic") and name == names[-1]:
            return [self._evaluate_list(arguments[index:], caller)]
        return self._evaluate(next(iter(arguments[index:]), None), caller)

    def _read_selector(self, use: Node, scope: _Scope) -> Iterator[_Value]:
        """Yield the values of `package.Name` or `owner.field`."""
        operand, name = get_field(use, "operand"), node_text(get_field(use, "field"))
        package = self.module.package_of(scope.file)
        is_variable = scope.function and scope.function.declares(node_text(operand))
        if not is_variable and (
            imported := self.module.import_package(scope.file, node_text(operand))
        ):
            yield from self._read_global(imported, name)
            return
        owners = self._evaluate(operand, scope) or [ANY_NAME]
        for owner in dict.fromkeys(o if isinstance(o, _Struct) else None for o in owners):
            if owner is not None:
                yield from self._read_struct(owner, name, scope)
            elif name[:1].isupper():
                yield ANY_NAME  # any package can set it, and so can a config file
            else:
                type_name = package.infer_type(operand, scope.file)
                yield from self._read_any_struct(package, type_name, name) or [ANY_NAME]

    def _read_struct(self, owner: _Struct, name: str, user: _Scope | None = None) -> list[_Value]:
        """Return the values of one struct's field: from its literal, and from later assignments."""
        package = self.module.package_of(owner.scope.file)
        values = self._read_literal(owner, name)
        scopes = {scope.function: scope for scope in _list_callers(user, owner.scope)}
        for write in self._find_field_writes(package, owner.type_name, name):
            scope = _enter(write.file, write.target)
            root = node_text(write.target).partition(".")[0]
            # A local variable of any other function is another struct, which is being built there.
            if scope.function in scopes or (
                scope.function and scope.function.has_in_signature(root)
            ):
                values += self._read_write(write, scopes.get(scope.function, scope))
        # The literal may have only the default, which a config file or a flag replaces.
        is_setting = name[:1].isupper() and name != "Mutex" and not _is_argument(owner.literal)
        return [*values, ANY_NAME] if is_setting or not values else values

    def _read_any_struct(self, package: Package, type_name: str, name: str) -> list[_Value]:
        """Return the values of a field in every struct of a type; if that is unknown, of any."""
        types = [t for t, fields in self._list_structs(package).items() if name in fields]
        type_name = type_name if type_name in types else ""
        values = [
            value
            for candidate in ([type_name] if type_name else types)
            for file, literal in self._find_literals(package, candidate)
            for value in self._read_literal(_Struct(literal, _enter(file, literal)), name)
        ]
        for write in self._find_field_writes(package, type_name, name):
            values += self._read_write(write, _enter(write.file, write.target))
        return values

    def _read_literal(self, owner: _Struct, name: str) -> list[_Value]:
        package = self.module.package_of(owner.scope.file)
        fields = iter(self._list_structs(package).get(owner.type_name, ()))
        for element in list_children(get_field(owner.literal, "body")):
            *key, value = list_children(element) if element.type == "keyed_element" else [element]
            if name == (node_text(key[0]) if key else next(fields, "")):
                return self._evaluate(value, owner.scope)
        return []

    @cached_method
    def _find_field_writes(self, package: Package, type_name: str, name: str) -> list[Write]:
        """Return the assignments to a field, except to another type's field of the same name."""
        structs, writes = self._list_structs(package), []
        for write in find_field_writes(package, name):
            written = package.infer_type(get_field(write.target, "operand"), write.file)
            if type_name in {"", written} or name not in structs.get(written, ()):
                writes.append(write)
        return writes


def _enter(file: GoFile, node: Node) -> _Scope:
    """Return the scope of a node, whichever call has entered its function."""
    function = file.enclosing_function(node)
    return _Scope(file, function and function.outermost)


def _list_callers(*scopes: _Scope | None) -> Iterator[_Scope]:
    """Yield some scopes, and those from which they were entered."""
    for scope in scopes:
        if scope is not None:
            yield from (*_list_callers(scope.caller), scope)


def _is_argument(literal: Node) -> bool:
    parent = literal.parent
    if parent is not None and parent.type == "unary_expression":
        parent = parent.parent
    return parent is not None and parent.type == "argument_list"


def _as_names(values: Sequence[_Value]) -> Names:
    names = limit_names(value if isinstance(value, NamePattern) else ANY_NAME for value in values)
    return names or [ANY_NAME]


def _as_items(values: Sequence[_Value]) -> Sequence[Names]:
    """Return the items of a slice; if they are not known, one item of any text."""
    return values[0].items if len(values) == 1 and isinstance(values[0], _Slice) else [[ANY_NAME]]
