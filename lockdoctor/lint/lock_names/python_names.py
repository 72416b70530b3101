"""The names that a Python expression can give a lock, as far as its own file shows."""

import ast
import re
from collections import defaultdict
from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from lockdoctor.lint.lock_names.name_patterns import ANY_NAME, NamePattern, concatenate, constant
from lockdoctor.lint.python_syntax import UNPARSABLE, parse_python

_MAX_VARIABLES = 4
"""How many variables in a row are followed. They can refer to each other in a circle."""

# From the first placeholder to the last, so that no nested or escaped one is taken for text.
_PERCENT_FIELDS = re.compile(r"(?:%.*)?%(?:\(.*\))?[^a-zA-Z%]*[hlL]?[a-zA-Z]?", re.DOTALL)
_BRACE_FIELDS = re.compile(r"[{}].*[{}]", re.DOTALL)

_NAME_KEYWORDS = frozenset({"name", "id"})
"""python-etcd3 calls the parameter `name`, and etcd3gw calls it `id`."""


@dataclass
class Variables:
    """The variables of a function or module, indexed once for all of its locks."""

    scope: ast.AST

    @cached_property
    def values(self) -> dict[str, ast.expr | None]:
        """The value of each variable; None unless a single assignment is its only binding."""
        bindings: dict[str, list[ast.AST]] = defaultdict(list)
        assigned: dict[ast.AST, ast.expr] = {}
        for node in ast.walk(self.scope):
            for name in _list_bound_names(node):
                bindings[name].append(node)
            match node:
                case ast.Assign([target], value) | ast.AnnAssign(target, _, ast.expr() as value):
                    assigned[target] = value
        return {
            name: None if others else assigned.get(first)
            for name, (first, *others) in bindings.items()
        }


def find_lock_name(call: ast.Call, scopes: Sequence[Variables]) -> NamePattern:
    """
    Return the pattern of the name in a call such as `client.lock(f"report-{tenant}")`.

    Args:
        scopes: The function with the call, and then its module.
    """
    name = _find_argument(call, 0, _NAME_KEYWORDS)
    return _evaluate(name, scopes, _MAX_VARIABLES)


class NameParameter(NamedTuple):
    """The parameter through which a helper such as `held(name)` gets its lock's name."""

    function: str
    keyword: str
    position: int
    """Among the arguments of a call, which do not include `self`."""

    def list_names(self, source: bytes) -> Iterator[NamePattern]:
        """Yield the name that each call in a file passes; any name if that is unknown."""
        try:
            if self.function.encode() in source:
                yield from self._list_names_in(parse_python(source))
        except UNPARSABLE:
            yield ANY_NAME

    def _list_names_in(self, tree: ast.Module) -> Iterator[NamePattern]:
        calls = {node.func: node for node in ast.walk(tree) if isinstance(node, ast.Call)}
        scopes = [Variables(tree)]
        for node in ast.walk(tree):
            match node:
                case ast.Name(name) | ast.Attribute(attr=name) if node in calls:
                    argument = _find_argument(calls[node], self.position, {self.keyword})
                case ast.Name(name) | ast.Attribute(attr=name) | ast.alias(name, str()):
                    argument = None  # a callback or an alias can be called with any name
                case _:
                    continue
            if name == self.function:
                yield _evaluate(argument, scopes, _MAX_VARIABLES)


def find_name_parameter(call: ast.Call, function: ast.AST) -> NameParameter | None:
    """Return the parameter that is a lock's whole name, if only calls of `function` set it."""
    name = _find_argument(call, 0, _NAME_KEYWORDS)
    if not (isinstance(function, ast.FunctionDef) and isinstance(name, ast.Name)):
        return None
    # A framework calls a route or a task, and Python calls `__init__`.
    decorators = map(ast.unparse, function.decorator_list)
    if function.name.startswith("__") or not all("contextmanager" in text for text in decorators):
        return None
    given = [word.arg for word in function.args.posonlyargs + function.args.args]
    given = [word for word in given if word != "self"]
    bindings = sum(name.id in _list_bound_names(node) for node in ast.walk(function))
    if name.id not in given or bindings > 1:
        return None
    return NameParameter(function.name, name.id, given.index(name.id))


def _find_argument(
    call: ast.Call, position: int, keywords: Container[str | None]
) -> ast.expr | None:
    if any(isinstance(argument, ast.Starred) for argument in call.args[:position]):
        return None
    named = [word.value for word in call.keywords if word.arg in keywords]
    return next(iter(call.args[position:] or named), None)


def _evaluate(node: ast.expr | None, scopes: Sequence[Variables], depth: int) -> NamePattern:
    pieces = [ANY_NAME]
    match node:
        case ast.Constant(str(text)):
            pieces = [constant(text)]
        case ast.JoinedStr(values):
            pieces = [_evaluate(value, scopes, depth) for value in values]
        case ast.FormattedValue(value, conversion=-1, format_spec=None):
            pieces = [_evaluate(value, scopes, depth)]
        case ast.BinOp(left, ast.Add(), right):
            pieces = [_evaluate(left, scopes, depth), _evaluate(right, scopes, depth)]
        case ast.BinOp(template, ast.Mod()):
            pieces = [_blank_fields(_evaluate(template, scopes, depth), _PERCENT_FIELDS)]
        case ast.Call(ast.Attribute(template, "format")):
            pieces = [_blank_fields(_evaluate(template, scopes, depth), _BRACE_FIELDS)]
        case ast.Name(name) if depth:
            pieces = [_evaluate_variable(name, scopes, depth - 1)]
    return concatenate(pieces)


def _blank_fields(template: NamePattern, fields: re.Pattern[str]) -> NamePattern:
    if len(template.parts) > 1:  # a placeholder may begin in the unknown text
        return ANY_NAME
    return NamePattern(tuple(fields.split(template.parts[0])))


def _evaluate_variable(name: str, scopes: Sequence[Variables], depth: int) -> NamePattern:
    """Return the pattern of a variable that one assignment binds, and nothing else."""
    for index, scope in enumerate(scopes):
        if "*" in scope.values:  # `from settings import *` can bind any name
            break
        if name in scope.values:
            value = scope.values[name]
            return ANY_NAME if value is None else _evaluate(value, scopes[index:], depth)
    return ANY_NAME


def _list_bound_names(node: ast.AST) -> Sequence[str]:
    match node:
        case ast.Name(bound, ast.Store()) | ast.arg(bound) | ast.MatchAs(_, str(bound)):
            return [bound]
        case ast.alias(imported, alias):
            return [alias or imported]
        case ast.Global(names) | ast.Nonlocal(names):
            return names
    return []
