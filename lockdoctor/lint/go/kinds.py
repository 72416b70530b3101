"""Finds the calls that take locks and elections of etcd."""

from __future__ import annotations

import re
from collections.abc import Iterator

from msgspec import Struct
from tree_sitter import Node

from lockdoctor.lint.go.openings import ENDLESS, Opening, calls
from lockdoctor.lint.go.packages import Package
from lockdoctor.lint.go.parse import items, part, text
from lockdoctor.lint.go.scopes import Function, assigned, is_local, variable_value

TAKERS = ("Lock", "TryLock", "Campaign")
RELEASERS = ("Unlock", "Resign")

_MAKERS = {"NewMutex": "Mutex", "NewLocker": "Locker", "NewElection": "Election"}
_TYPE = re.compile(r"\*?(\w+)\.(Mutex|Election|Session)")


class Taking(Struct, frozen=True):
    """A call that takes a lock or campaigns."""

    opening: Opening
    lock: str
    """The expression of the lock."""
    made: Node | None
    """The call that made it, if this function or one around it has it."""
    kind: str
    """Mutex, Locker or Election."""

    @property
    def session(self) -> str:
        """The session that the lock was made with."""
        return text(next(iter(items(part(self.made, "arguments"))), None))

    @property
    def context(self) -> str:
        """The first argument, which is the context except for a Locker."""
        return text(next(iter(items(part(self.opening.call, "arguments"))), None))


def is_endless(context: str, function: Function, package: Package) -> bool:
    """Return whether a context is never done."""
    if not context.isidentifier():
        return context in ENDLESS
    made = variable_value(function, context)
    if made is not None or context in function.parameters:
        return text(made) in ENDLESS
    values = [
        text(value)
        for file in package.files
        for use in file.named(context)
        if (around := file.around(use)) is None or not is_local(use, around)
        if (value := assigned(use)) is not None
    ]
    return bool(values) and set(values) <= ENDLESS


class Attempts:
    """The calls of a package that take or release a lock, which can fail."""

    def __init__(self, package: Package) -> None:
        self.calls = [
            (function, call)
            for name in (*TAKERS, *RELEASERS)
            for file, call in calls(package, name)
            if (function := file.around(call))
            and (lock := part(call, "function", "operand"))
            and kind_of(lock, function, package)
        ]

    def of(self, function: Function) -> dict[int, Node]:
        """Return those in a function, by step."""
        return {
            id(step): call
            for around, call in self.calls
            if around is function and (step := function.step_of(call)) is not None
        }

    @property
    def can_release(self) -> bool:
        """Whether the package releases any lock."""
        return any(text(part(call, "function", "field")) in RELEASERS for _, call in self.calls)


def takings(package: Package) -> Iterator[Taking]:
    """Yield each call that takes a lock of etcd's."""
    for name in TAKERS:
        for file, call in calls(package, name):
            function, lock = file.around(call), part(call, "function", "operand")
            if function is None or lock is None:
                continue
            kind = kind_of(lock, function, package)
            if kind == "Locker" or (kind and items(part(call, "arguments"))):
                yield Taking(Opening(call, function), text(lock), made_by(lock, function), kind)


def made_by(value: Node, function: Function) -> Node | None:
    """Return the call of etcd's client that made a lock or an election."""
    made = variable_value(function, text(value)) if value.type == "identifier" else value
    return made if function.file.etcd_call(made) in _MAKERS else None


def kind_of(value: Node, function: Function, package: Package) -> str:
    """Return the type of an expression in etcd's client, such as Mutex, or nothing."""
    made = made_by(value, function)
    if made is not None:
        return _MAKERS[function.file.etcd_call(made)]
    if value.type == "selector_expression":
        return package.field_types.get(text(part(value, "field")), "")
    found = _TYPE.fullmatch(package.type_of(value, function))
    return found[2] if found and function.file.is_etcd(found[1]) else ""
