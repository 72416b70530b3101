"""Tells which functions and methods of a module release an etcd lock or close its session."""

import enum
import re
from difflib import SequenceMatcher

from tree_sitter import Node

from lockdoctor.lint.go.packages import RELEASE_METHODS, Package, infer_etcd_type
from lockdoctor.lint.go.scopes import Function, find_defining_call
from lockdoctor.lint.go.syntax import called_name, get_field, list_arguments, node_text
from lockdoctor.lint.go.types import GoType

RELEASE_NAME = re.compile(r"(?i:un_?lock|release(?![sd])|resign|relinquish)|^[fF]ree(?![a-z])")
"""Matches the names of functions that release a lock."""

CLOSE_NAME = re.compile(r"(?i)^(close|stop|cancel|clean|clear|shutdown|destroy|revoke|done$)")
"""Matches the names of functions that end an object, and with it any lock that it holds."""

_ACQUIRE_NAME = re.compile(
    r"(?:^(?:try|r|w|rw|d)?l|[a-z]L|^[A-Z]{0,2}L)ock(?![a-z])|(?i:acquire|obtain|campaign)"
)
_MAX_DEPTH = 8


class ReleaseEffect(enum.IntFlag):
    """How a call can end the hold of a lock."""

    NONE = 0
    UNLOCKS = enum.auto()
    CLOSES_SESSION = enum.auto()


def is_acquire_name(name: str) -> bool:
    """Return whether a function is named like one that acquires a lock, such as `TryLock`."""
    return _ACQUIRE_NAME.search(name) is not None and RELEASE_NAME.search(name) is None


def find_ending(package: Package, function: Function, depth: int = 0) -> ReleaseEffect:
    """Return how a function, or any that it calls, can end a hold. Control flow is ignored."""
    endings = package.module.package_of(function.file).endings
    if function not in endings and depth <= _MAX_DEPTH:
        endings[function] = ending = ReleaseEffect.NONE  # the answer for a recursive call
        for call in function.calls:
            ending |= find_call_ending(package, call, function, depth)
        endings[function] = ending
    return ReleaseEffect(endings.get(function, 0))


def find_call_ending(
    package: Package, call: Node, function: Function, depth: int = 0
) -> ReleaseEffect:
    """Return how one call can end a hold."""
    module, name = package.module, called_name(call)
    home = module.package_of(function.file)
    function = function.file.enclosing_function(call) or function
    operand = get_field(call, "function", "operand")
    if operand is not None and name in RELEASE_METHODS and infer_etcd_type(operand, function, home):
        return ReleaseEffect.UNLOCKS
    if name == "Revoke" or (name in ("Close", "Orphan") and is_session(operand, function, home)):
        return ReleaseEffect.CLOSES_SESSION
    ending = ReleaseEffect.NONE
    # Resolving every call would parse most of the module.
    if RELEASE_NAME.search(name) or CLOSE_NAME.search(name) or home.find_functions(name):
        for callee in module.find_callees(call, function.file):
            ending |= find_ending(package, callee, depth + 1)
    return ending


def is_session(value: Node | None, function: Function, package: Package) -> bool:
    """Return whether an expression is an etcd session."""
    if value is None:
        return False
    call = find_defining_call(function, node_text(value)) if value.type == "identifier" else None
    return (
        function.file.etcd_function_name(call) == "NewSession"
        or infer_etcd_type(value, function, package) == "Session"
    )


def is_release(package: Package, function: Function) -> bool:
    """Return whether calling a function with a held lock, or on it, releases that lock."""
    if RELEASE_NAME.search(function.name):
        return True
    if any(is_acquire_name(called_name(call)) and list_arguments(call) for call in function.calls):
        return False  # what it releases is a lock of its own
    ending = find_ending(package, function)
    if ReleaseEffect.UNLOCKS in ending:
        return True
    receiver = package.module.types.receiver_of(function)
    closes = ReleaseEffect.CLOSES_SESSION in ending or CLOSE_NAME.search(function.name) is not None
    return closes and not (receiver and writes_keys(package, receiver))


def is_release_call(package: Package, call: Node, function: Function) -> bool:
    """Return whether calling a method of a lock helper's value releases its lock."""
    module, name = package.module, called_name(call)
    member = module.types.find_method(call, function.file)
    if member is not None and node_text(member.owner.node).startswith("sync."):
        # The value itself can be a sync.Locker. A field of that type guards only its memory.
        is_whole = node_text(get_field(call, "function", "operand")).isidentifier()
        return is_whole and name == "Unlock" and node_text(member.owner.node) == "sync.Locker"
    if callees := module.find_callees(call, function.file):
        # An interface may have other back ends, which say nothing about etcd's.
        with_etcd = [callee for callee in callees if find_ending(package, callee)]
        return any(is_release(package, callee) for callee in with_etcd or callees)
    return bool(RELEASE_NAME.search(name) or CLOSE_NAME.search(name) or name == "Orphan")


def writes_keys(package: Package, lock_type: GoType) -> bool:
    """Return whether a lock type writes keys without a lease, which outlive its session."""
    return any(
        called_name(call) in ("Put", "OpPut") and "Lease(" not in node_text(call)
        for method in list_methods(package, lock_type)
        if is_acquire_name(method.name)
        for call in method.calls
    )


def list_methods(package: Package, owner: GoType) -> list[Function]:
    """Return the methods that the module declares for a type, without the promoted ones."""
    pattern = rb"func \((?:\w+ )?\*?" + owner.name.encode() + rb"(?:\[[^\]]*\])?\) ?(\w+)[(\[]"
    return [
        file.get_function(node.parent)
        for file in (package.module.package_of(owner.file).files if owner.name else ())
        if not file.is_test
        for node in file.find_nodes(pattern)
        if node.parent is not None and node.parent.type == "method_declaration"
    ]


def find_releasing_literals(package: Package, function: Function) -> list[Function]:
    """Return the function literals inside a function that can end a hold."""
    inner = dict.fromkeys(filter(None, map(function.file.enclosing_function, function.calls)))
    return [
        literal for literal in inner if literal is not function and find_ending(package, literal)
    ]


def find_release_method(package: Package, owner: GoType | None, acquire: str) -> str:
    """Return the method of a type that releases what `acquire` acquired; empty if it has none."""
    if owner is None:
        return ""
    types = package.module.types
    by_etcd_type = {"Mutex": "Unlock", "Election": "Resign", "Session": "Close"}
    if not owner.name and owner.body.type != "interface_type":
        by_name = {"io.Closer": "Close", "sync.Locker": "Unlock"}
        return by_etcd_type.get(owner.etcd_name) or by_name.get(node_text(owner.node), "")
    methods = list_methods(package, owner)
    names = [method.name for method in methods if RELEASE_NAME.search(method.name)] or [
        method.name
        for method in methods
        if find_ending(package, method) and is_release(package, method)
    ]
    names += [
        name
        for method in types.interface_methods(owner)
        if owner.body.type == "interface_type"
        if RELEASE_NAME.search(name := node_text(get_field(method, "name"))) or name == "Close"
    ]
    for name in ("Unlock", "Release", "Resign"):  # promoted, or a field that holds a function
        member = types.find_member(owner, name)
        if member and (member.node or by_etcd_type.get(member.owner.etcd_name) == name):
            names.append(name)
    return choose_release_name(names, acquire)


def choose_release_name(names: list[str], acquire: str) -> str:
    """Return the name that pairs best with an acquiring function: `RUnlock` for `RLock`."""
    expected = re.sub(r"^(try|must|wait)_?", "", acquire.lower())
    for verb, opposite in (("acquire", "release"), ("campaign", "resign"), ("lock", "unlock")):
        if verb in expected:
            expected = expected.replace(verb, opposite, 1)
            break
    return max(
        names,
        key=lambda name: (
            name[:1].isupper() or not acquire[:1].isupper(),
            RELEASE_NAME.search(name) is not None,
            SequenceMatcher(None, expected, name.lower()).ratio(),
        ),
        default="",
    )
