"""Locks of etcd3 and etcd3gw in Python sources."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import cast

from msgspec import Struct

from lockdoctor.lint.findings import Finding, Place, Related, Role, Rule, Severity, Why

USES_ETCD = re.compile(rb"^\s*(?:import|from)\s+etcd3(?:gw)?\b", re.MULTILINE)
_CLIENT = re.compile(r"etcd3(gw)?\b")
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Module)
_Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Module


def check_python(path: str, source: bytes) -> Iterator[Finding]:
    """
    Yield the findings in one file.

    Raises:
        SyntaxError: It is not Python, or of a newer version.
    """
    tree = ast.parse(source)
    made, lines = _made(tree), source.splitlines()
    for function in ast.walk(tree):
        if isinstance(function, _FUNCTIONS):
            place = _Where(path, lines, getattr(function, "name", ""))
            for name in _locks(function, made):
                yield from _Lock(place, function, name).analyze()
            yield from _entered(place, function, made)


class _Where(Struct, frozen=True):
    """A function in its file."""

    path: str
    lines: Sequence[bytes]
    function: str

    def finding(
        self,
        call: ast.Call,
        rule: Rule,
        severity: Severity,
        why: Why,
        leaves: Sequence[ast.stmt] = (),
    ) -> Finding:
        """Return a finding at a call."""
        line = self.lines[call.lineno - 1]
        column = len(line[: call.col_offset].decode(errors="replace")) + 1
        name = ast.unparse(call.func)
        places = (Place(self.path, each.lineno) for each in leaves[:3])
        return Finding(
            rule=rule,
            severity=severity,
            place=Place(self.path, call.lineno, column),
            why=why,
            call=name,
            function=self.function,
            source=line.decode(errors="replace"),
            width=len(name),
            related=tuple(Related(each, Role.LEAVES) for each in places),
        )


def _made(tree: ast.Module) -> set[ast.expr]:
    """Return the calls that make a lock, such as `client.lock(NAME)` and `etcd3.Lock(NAME)`."""
    imports = [node for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)]
    clients = [each for each in imports if _CLIENT.match(each.module or "")]
    names = {
        name.asname or name.name for each in clients for name in each.names if name.name == "Lock"
    }
    ends = (".lock", "etcd3.Lock", "locks.Lock", "lock.Lock")
    return {
        node
        for node in ast.walk(tree)
        if isinstance(node, ast.Call)
        and (node.args or node.keywords)
        and ((name := ast.unparse(node.func)) in names or name.endswith(ends))
    }


def _entered(place: _Where, function: _Function, made: set[ast.expr]) -> Iterator[Finding]:
    """Yield a note on each lock of a `with`, which ignores the result of `acquire`."""
    for node in _own(function):
        if isinstance(node, ast.With) and "is_acquired" not in ast.unparse(node):
            for call in (item.context_expr for item in node.items):
                if isinstance(call, ast.Call) and call in made:
                    rule, severity = Rule.IGNORED_LOCK_ERROR, Severity.NOTE
                    yield place.finding(call, rule, severity, Why.ENTERED)


def _own(function: _Function) -> Iterator[ast.AST]:
    """Yield the nodes of a function without those of functions in it."""
    todo: list[ast.AST] = list(function.body)
    while todo:
        node = todo.pop()
        yield node
        if not isinstance(node, (*_FUNCTIONS, ast.Lambda, ast.ClassDef)):
            todo += ast.iter_child_nodes(node)


def _locks(function: _Function, made: set[ast.expr]) -> set[str]:
    """Return the variables that get a lock of etcd's in a function."""
    return {
        target.id
        for node in _own(function)
        if isinstance(node, ast.Assign) and node.value in made
        for target in node.targets
        if isinstance(target, ast.Name)
    }


@dataclass
class _Lock:
    """One lock in a function."""

    place: _Where
    function: _Function
    name: str
    taken: ast.Call | None = None
    leaks: list[ast.stmt] = field(default_factory=list)

    def analyze(self) -> Iterator[Finding]:
        """Yield what is wrong with the lock."""
        calls = list(self._calls())
        acquired = [call for method, call in calls if method == "acquire"]
        if not acquired:
            return
        statements = {node.value for node in _own(self.function) if isinstance(node, ast.Expr)}
        is_checked = any(method == "is_acquired" for method, _ in calls)
        for call in acquired:
            if call in statements and not is_checked and "timeout=None" not in ast.unparse(call):
                yield self.place.finding(call, Rule.IGNORED_LOCK_ERROR, Severity.ERROR, Why.RESULT)
        if self._is_handed_on():
            return
        if self._run(self.function.body, held=False, guarded=False):
            self.leaks.append(self.function.body[-1])
        if self.leaks and self.taken is not None:
            severity = Severity.WARNING  # no client renews the lease by itself
            rule, why = Rule.LOCK_NOT_RELEASED, Why.EXPIRES
            yield self.place.finding(self.taken, rule, severity, why, self.leaks)

    def _calls(self, inside: ast.AST | None = None) -> Iterator[tuple[str, ast.Call]]:
        """Yield each call of a method of the lock, after the method's name."""
        for node in _own(self.function) if inside is None else ast.walk(inside):
            method = node.func if isinstance(node, ast.Call) else None
            if isinstance(method, ast.Attribute) and ast.unparse(method.value) == self.name:
                yield method.attr, cast("ast.Call", node)

    def _is_handed_on(self) -> bool:
        """Return whether the lock is used in another way than by its methods."""
        methods = {
            id(each.value) for each in _own(self.function) if isinstance(each, ast.Attribute)
        }
        return any(
            isinstance(node, ast.Name)
            and node.id == self.name
            and isinstance(node.ctx, ast.Load)
            and id(node) not in methods
            for node in ast.walk(self.function)
        )

    def _run(self, body: Sequence[ast.stmt], *, held: bool, guarded: bool) -> bool:
        """Return whether the lock is held after some statements, and collect the leaks."""
        for statement in body:
            if isinstance(statement, ast.If):
                held = self._branch(statement, held=held, guarded=guarded)
            elif isinstance(statement, ast.Try):
                held = self._try(statement, held=held, guarded=guarded)
            elif isinstance(statement, (ast.For, ast.While, ast.With)):
                held = self._run(statement.body, held=held, guarded=guarded)
            elif not isinstance(statement, (*_FUNCTIONS, ast.ClassDef)):
                can_raise = held and not guarded and self._can_raise(statement)
                self.leaks += [statement] if can_raise else []
                held = self._does(statement, held=held)
            if isinstance(statement, (ast.Return, ast.Raise)):
                self.leaks += [statement] if held and not guarded else []
                return False
        return held

    @cached_property
    def results(self) -> set[str]:
        """The expressions that show whether the lock was acquired."""
        return {
            ast.unparse(target)
            for node in _own(self.function)
            if isinstance(node, ast.Assign) and any(self._calls(node.value))
            for target in node.targets
        } | {f"{self.name}.is_acquired()"}

    def _can_raise(self, statement: ast.stmt) -> bool:
        """Return whether a statement calls other code than the lock's and the logger's."""
        own = {id(call) for _, call in self._calls(statement)}
        return any(
            isinstance(node, ast.Call)
            and id(node) not in own
            and not re.match(r"(log\w*|self\.log\w*)\.|print$", ast.unparse(node.func))
            for node in ast.walk(statement)
        )

    def _does(self, node: ast.AST, *, held: bool) -> bool:
        for method, call in self._calls(node):
            if method == "acquire":
                self.taken, held = call, True
            elif method == "release":
                held = False
        return held

    def _branch(self, statement: ast.If, *, held: bool, guarded: bool) -> bool:
        """Follow both ways; in the block of `if not lock.acquire()`, it is not held."""
        after = self._does(statement.test, held=held)
        is_denied = isinstance(statement.test, ast.UnaryOp)
        tested = (
            statement.test.operand if isinstance(statement.test, ast.UnaryOp) else statement.test
        )
        unlocked = (after and not held) or ast.unparse(tested) in self.results
        first = self._run(
            statement.body, held=after and not (unlocked and is_denied), guarded=guarded
        )
        second = self._run(
            statement.orelse, held=after and not (unlocked and not is_denied), guarded=guarded
        )
        ends = isinstance(statement.body[-1], (ast.Return, ast.Raise, ast.Continue, ast.Break))
        return second if ends else first and second

    def _try(self, statement: ast.Try, *, held: bool, guarded: bool) -> bool:
        releases = any(
            method == "release" for each in statement.finalbody for method, _ in self._calls(each)
        )
        inner = guarded or releases
        after = self._run(statement.body, held=held, guarded=inner)
        for handler in statement.handlers:
            self._run(handler.body, held=held, guarded=inner)
        after = self._run(statement.orelse, held=after, guarded=inner)
        return self._run(statement.finalbody, held=after and not releases, guarded=guarded)
