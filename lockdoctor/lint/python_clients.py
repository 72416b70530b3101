"""
Follows a Python etcd client from the module that creates it to the modules that import it.

Redis, ZooKeeper and tooz clients have a `lock` method too. So in a file that imports no etcd
library, a call counts only if its receiver can be nothing but an etcd client.
"""

import ast
import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from lockdoctor.lint.lookups import cached_method
from lockdoctor.lint.python_syntax import UNPARSABLE, parse_python
from lockdoctor.lint.source_files import Source

_CONSTRUCTOR = re.compile(r"etcd3(gw)?(\.\w+)*\.(client|\w*Client)\.\(\)")
"""Matches the steps of a call such as `etcd3gw.client.Etcd3Client()`, joined by dots."""

_MAX_STEPS = 12
"""How many names in a row are followed. They can refer to each other in a circle."""

_SCOPES = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda, ast.ClassDef, ast.Module)


class _Import(NamedTuple):
    """A dotted name that an import binds."""

    name: str
    level: int = 0
    """The number of dots before a relative import."""


_Value = ast.AST | _Import | None
"""What a name is bound to; None if that is unknown, as for a parameter."""


class _File:
    """The bindings of one Python file."""

    def __init__(self, path: Path, text: bytes) -> None:
        self.path = path
        self.tree = parse_python(text)
        self._parents = {
            child: node for node in ast.walk(self.tree) for child in ast.iter_child_nodes(node)
        }

    def list_scopes(self, node: ast.AST) -> Iterator[ast.AST]:
        """Yield the functions and classes around a node, and then the module."""
        while node in self._parents:
            node = self._parents[node]
            if isinstance(node, _SCOPES):
                yield node

    def find_values(self, name: str, scopes: Iterable[ast.AST]) -> list[_Value]:
        """Return what a name is bound to, in the first of some scopes that binds it."""
        return next(filter(None, (self._bindings.get((scope, name)) for scope in scopes)), [])

    @cached_property
    def _bindings(self) -> dict[tuple[ast.AST, str], list[_Value]]:
        """By scope and name. A class has the attributes of `self`, such as `self.etcd`."""
        bindings = defaultdict(list)
        declared = {
            (next(self.list_scopes(node)), name)
            for node in self._parents
            if isinstance(node, ast.Global)
            for name in node.names
        }
        for node in self._parents:
            for name, value in self._list_bound(node):
                scopes = list(self.list_scopes(node))
                scope = self.tree if (scopes[0], name) in declared else scopes[0]
                if name.startswith("self."):
                    scope = next(
                        (outer for outer in scopes if isinstance(outer, ast.ClassDef)), scope
                    )
                bindings[scope, name].append(value)
        return bindings

    def _list_bound(self, node: ast.AST) -> Iterator[tuple[str, _Value]]:
        match node:
            case ast.Import(names):
                for alias in names:
                    top = alias.name.partition(".")[0]
                    yield alias.asname or top, _Import(alias.name if alias.asname else top)
            case ast.ImportFrom(module, names, level):
                for alias in names:
                    name = f"{module}.{alias.name}" if module else alias.name
                    yield alias.asname or alias.name, _Import(name, level)
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
                yield name, node
            case ast.arg(name):
                yield name, None
            case ast.Name(ctx=ast.Store()) | ast.Attribute(ast.Name("self"), ctx=ast.Store()):
                parent = self._parents[node]
                if not isinstance(parent, ast.Assign | ast.AnnAssign):
                    yield ast.unparse(node), None
                elif parent.value is not None:
                    yield ast.unparse(node), parent.value


class PythonClients:
    """The Python files of a source tree, each parsed only when a lock's client leads to it."""

    def __init__(self, sources: Iterable[Source]) -> None:
        self._sources = {
            Path(os.path.abspath(source.path)): source  # noqa: PTH100  # keeps symlinks
            for source in sources
            if source.path.endswith(".py")
        }
        self.errors: dict[str, BaseException] = {}
        """Why each file that was needed could not be parsed."""

    def find_lock_calls(self, path: str) -> set[tuple[int, int]]:
        """Return the line and offset of each of a file's `lock` calls on an etcd client."""
        file = self._parse(Path(os.path.abspath(path)))  # noqa: PTH100
        if file is None:
            return set()
        return {
            (node.lineno, node.col_offset)
            for node in ast.walk(file.tree)
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute)
            if node.func.attr == "lock" and self._is_client(file, node.func.value, (), _MAX_STEPS)
        }

    @cached_method
    def _parse(self, path: Path) -> _File | None:
        if (source := self._sources.get(path)) is None:
            return None
        try:
            return _File(path, source.text)
        except UNPARSABLE as error:
            self.errors[source.path] = error
            return None

    @cached_method
    def _is_client(self, file: _File, value: _Value, rest: tuple[str, ...], steps: int) -> bool:
        """
        Return whether a value leads to an etcd client.

        Args:
            rest: What is still to be applied to it: the names of attributes, and "()" for a call.
        """
        values: list[_Value] = []
        match value:
            case _ if not steps:
                return False
            case _Import():
                return self._is_imported_client(file, value, rest, steps - 1)
            case ast.Attribute(ast.Name("self"), name):
                values = file.find_values(f"self.{name}", file.list_scopes(value))
            case ast.Attribute(owner, name):
                values, rest = [owner], (name, *rest)
            case ast.Call(function):
                values, rest = [function], ("()", *rest)
            case ast.Name(name):
                scopes = (
                    scope
                    for scope in file.list_scopes(value)
                    if not isinstance(scope, ast.ClassDef)
                )
                values = file.find_values(name, scopes)
            case ast.FunctionDef() if rest[:1] == ("()",):
                returns = (node for node in ast.walk(value) if isinstance(node, ast.Return))
                values = [node.value for node in returns if next(file.list_scopes(node)) is value]
                rest = rest[1:]
        return self._are_clients(file, values, rest, steps - 1)

    def _are_clients(
        self, file: _File, values: Iterable[_Value], rest: tuple[str, ...], steps: int
    ) -> bool:
        # A client that is created on first use starts as None.
        real = [
            value
            for value in values
            if not (isinstance(value, ast.Constant) and value.value is None)
        ]
        return bool(real) and all(self._is_client(file, value, rest, steps) for value in real)

    def _is_imported_client(
        self, file: _File, imported: _Import, rest: tuple[str, ...], steps: int
    ) -> bool:
        parts = (*imported.name.split("."), *rest)
        if not imported.level and _CONSTRUCTOR.fullmatch(".".join(parts)):
            return True
        # In `app.db.client`, the module may be `app.db` or `app`.
        for length in reversed(range(len(parts))):
            for module in self._find_modules(file, parts[:length], imported.level):
                values = module.find_values(parts[length], [module.tree])
                return self._are_clients(module, values, parts[length + 1 :], steps)
        return False

    def _find_modules(self, importer: _File, parts: tuple[str, ...], level: int) -> Iterator[_File]:
        """Yield the files that an import can name, the nearest to the importing file first."""
        directories = list(importer.path.parents)
        if level:
            directories = directories[level - 1 : level]
        elif not parts:
            return
        else:  # Python looks inside a package only if it runs a script from there
            directories.sort(key=lambda directory: directory / "__init__.py" in self._sources)
        for directory in directories:
            path = directory.joinpath(*parts)
            candidates = [path / "__init__.py", *([Path(f"{path}.py")] if parts else [])]
            yield from filter(None, map(self._parse, candidates))
