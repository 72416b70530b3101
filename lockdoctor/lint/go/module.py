"""The packages of a Go source tree, with lookup of imports and calls across them."""

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import cache

from tree_sitter import Node

from lockdoctor.lint.go.packages import COPIED_CONSTRUCTORS, Package
from lockdoctor.lint.go.scopes import Function, GoFile
from lockdoctor.lint.go.syntax import called_name, find_call_nodes, get_field, node_text
from lockdoctor.lint.go.types import TypeResolver, list_types

_MODULE_PATH = re.compile(rb'^module\s+"?([^\s"]+)', re.MULTILINE)
_OLD_GO = re.compile(rb"^go 1\.(1?\d|20)\b", re.MULTILINE)
_EXPOSED_MUTEX = re.compile(
    rb"(?m)(?:\) \(?(?:\w+ )?|^\s*(?:[A-Z]\w*\s+)?|\{ ?)\*concurrency\.Mutex\b"
)
"""A Mutex that other packages can get: a result, or an embedded or exported field."""
_IMPORT = re.compile(rb'\n(?:import |[ \t]+)(?:[\w.]+ +)?"([^"\n]+)"')
"""Matches every import as gofmt writes it, and a few other strings, without parsing the file."""
_TEST_DOUBLE = re.compile(r"(?i)mock|fake|stub")


class Module:
    """The Go packages that are linted together. They may belong to several `go.mod` files."""

    def __init__(self, files: Iterable[GoFile], go_mods: Mapping[str, bytes]) -> None:
        """
        Group files into packages, one for each directory.

        Args:
            go_mods: The content of each `go.mod`, by its path.
        """
        by_directory: dict[str, list[GoFile]] = {}
        to_absolute = cache(os.path.abspath)
        for file in files:
            by_directory.setdefault(to_absolute(file.path.rpartition(os.sep)[0]), []).append(file)
        self.packages = {name: Package(tuple(group), self) for name, group in by_directory.items()}
        self.types = TypeResolver(self)
        self.lock_packages = [
            package
            for package in self.packages.values()
            if any(file.can_leak for file in package.files)
        ]
        """The packages that use etcd's locks or wrap them. Interfaces are resolved to these."""
        self._package_by_file = {
            file: package for package in self.packages.values() for file in package.files
        }
        self._roots = {
            match[1].decode(errors="replace"): _directory_of(path)
            for path, text in go_mods.items()
            if (match := _MODULE_PATH.search(text))
        }
        for path in (path for path, text in go_mods.items() if _OLD_GO.search(text)):
            top = _directory_of(path) + os.sep
            for name, package in self.packages.items():
                for file in package.files if (name + os.sep).startswith(top) else ():
                    file.is_before_go_1_21 = True
        self._imported: dict[str, Package | None] = {}
        self._files_by_call: dict[str, list[GoFile]] = {}

    def package_of(self, file: GoFile) -> Package:
        return self._package_by_file[file]

    def import_path(self, file: GoFile, name: str) -> str | None:
        """Return the path of the import that a file refers to by this name, if there is one."""
        if name in file.imports:
            return file.imports[name]
        for path in file.imports.values():  # a package need not be named after its directory
            package = self._resolve_import(path)
            if package is not None and package.name == name:
                return path
        return None

    def import_package(self, file: GoFile, name: str) -> Package | None:
        """Return the package that a file imports by this name, unless it is outside the module."""
        path = self.import_path(file, name)
        return None if path is None or file.is_etcd_import(name) else self._resolve_import(path)

    def list_dependencies(self, package: Package) -> set[Package]:
        """Return a package, and those of the module that it imports, directly or not."""
        found, todo = {package}, [package]
        while todo:
            files = (file for file in todo.pop().files if not file.is_test)
            paths = {path for file in files for path in _IMPORT.findall(file.source)}
            imported = set(filter(None, map(self._resolve_import, map(os.fsdecode, paths))))
            todo += imported - found
            found |= imported
        return found

    def _resolve_import(self, path: str) -> Package | None:
        if path not in self._imported:
            self._imported[path] = self._find_by_go_mod(path) or self._find_by_suffix(path)
        return self._imported[path]

    def _find_by_go_mod(self, path: str) -> Package | None:
        for name in sorted(self._roots, key=len, reverse=True):
            if f"{path}/".startswith(f"{name}/"):
                return self.packages.get(os.path.normpath(self._roots[name] + path[len(name) :]))
        return None

    def _find_by_suffix(self, path: str) -> Package | None:
        """Without a go.mod, return the one directory that shares the longest end of the path."""
        parts = path.split("/")
        for start in range(0 if self._roots or len(parts) == 1 else len(parts)):
            suffix = "".join(os.sep + part for part in parts[start:])
            matches = [package for name, package in self.packages.items() if name.endswith(suffix)]
            if matches:
                return matches[0] if len(matches) == 1 else None
        return None

    def find_callees(self, call: Node, file: GoFile) -> tuple[Function, ...]:
        """Return the function that a call invokes; for an interface, those in `lock_packages`."""
        signature = self.types.find_signature(call, file)
        if signature is None or signature[1].type == "function_type":
            return ()
        if signature[1].type != "method_elem":
            return (signature[0].get_function(signature[1]),)
        return tuple(self._find_implementations(call, file, self.lock_packages))

    def has_several_backends(self, call: Node, file: GoFile) -> bool:
        """Return whether a call goes through an interface that several real types implement."""
        name = called_name(call)
        packages = dict.fromkeys(map(self.package_of, self._find_files_calling(name)))
        backends = [
            method
            for method in self._find_implementations(call, file, packages)
            if not _TEST_DOUBLE.search(method.receiver_type + method.file.path.rpartition("/")[2])
        ]
        return len(backends) > 1

    def _find_implementations(
        self, call: Node, file: GoFile, packages: Iterable[Package]
    ) -> Iterator[Function]:
        member = self.types.find_method(call, file)
        if member is None or member.node is None or member.node.type != "method_elem":
            return
        declared = self.types.type_of(get_field(call, "function", "operand"), file)
        is_interface = declared is not None and declared.body.type == "interface_type"
        interface = declared if declared and is_interface else member.owner
        name = node_text(get_field(member.node, "name"))
        for package in packages:
            for method in package.find_functions(name):
                receiver = None if method.file.is_test else self.types.receiver_of(method)
                if receiver is not None and self.types.implements(receiver, interface):
                    yield method

    def find_callers(self, function: Function) -> Iterator[tuple[Function, Node]]:
        """Yield each call of a function or method in the module, with the function it is in."""
        if function.node.type == "func_literal":
            return
        name, home = function.name, self.package_of(function.file)
        parameters = get_field(function.node, "parameters")
        takes_arguments = bool(list_types(parameters))
        is_variadic = "..." in node_text(parameters)
        for file in self._find_files_calling(name) if name[:1].isupper() else home.files:
            for start in () if file.is_context_test else file.find_call_offsets(name):
                has_arguments = file.source[start + len(name) + 1 :][:1] != b")"
                if has_arguments != takes_arguments and not is_variadic:
                    continue
                call = file.call_at(start, name)
                caller = file.enclosing_function(call) if call is not None else None
                if call and caller and function in self.find_callees(call, file):
                    yield caller, call
        if function.is_generic:
            yield from self._find_instantiating_callers(function)

    def _find_instantiating_callers(self, function: Function) -> Iterator[tuple[Function, Node]]:
        """Yield each call of a generic function that names its types, as in `Acquire[T](...)`."""
        text = f"{function.name}[".encode()
        files = (file for file in self._package_by_file if not file.is_context_test)
        for file in (file for file in files if text in file.source):
            for call in find_call_nodes(file.root):
                caller = file.enclosing_function(call) if text in (call.text or b"") else None
                is_explicit = get_field(call, "type_arguments") or get_field(
                    call, "function", "index"
                )
                if caller and is_explicit and function in self.find_callees(call, file):
                    yield caller, call

    def is_mentioned(self, text: str, outside: Package) -> bool:
        """Return whether the source of any other package contains a text."""
        raw = text.encode()
        return any(
            raw in file.source
            for file, home in self._package_by_file.items()
            if home is not outside
        )

    def find_mutex_users(self) -> list[Package]:
        """Return the packages that may call etcd's Lock, also on a Mutex from another package."""
        is_exposed = any(
            _EXPOSED_MUTEX.search(file.source)
            for package in self.lock_packages
            for file in package.files
            if file.can_leak and not file.is_test
        )
        files = self._find_files_calling("Lock") if is_exposed else []
        # A package can pass a session to a copy of NewMutex without importing etcd.
        copying = [file for name in COPIED_CONSTRUCTORS for file in self._find_files_calling(name)]
        return list(dict.fromkeys([*self.lock_packages, *map(self.package_of, files + copying)]))

    def _find_files_calling(self, name: str) -> list[GoFile]:
        if name not in self._files_by_call:
            text = f"{name}(".encode()
            files = self._package_by_file
            self._files_by_call[name] = [file for file in files if text in file.source]
        return self._files_by_call[name]


def _directory_of(path: str) -> str:
    return os.path.dirname(os.path.abspath(path))  # noqa: PTH100, PTH120  # Path is slow
