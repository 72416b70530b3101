"""Finds every acquisition of an etcd lock in a module, and the helpers that it goes through."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cached_property

from tree_sitter import Node

from lockdoctor.lint.go.edits import find_statement
from lockdoctor.lint.go.holds import CriticalSection, Helper, Release, follow_acquisition
from lockdoctor.lint.go.packages import Module, find_acquisitions
from lockdoctor.lint.go.releases import (
    CLOSE_NAME,
    RELEASE_NAME,
    choose_release_name,
    find_ending,
    find_release_method,
    find_releasing_literals,
    is_acquire_name,
)
from lockdoctor.lint.go.resources import Resource
from lockdoctor.lint.go.scopes import Function
from lockdoctor.lint.go.states import Fate
from lockdoctor.lint.go.syntax import get_called, get_field, list_arguments, node_text
from lockdoctor.lint.go.types import GoType, TypeResolver, list_types
from lockdoctor.lint.go.uses import Handle, split_access_path
from lockdoctor.lint.lookups import group_by

_MAX_LAYERS = 7
"""How many helpers can wrap one another."""
_KIND_BY_ETCD_TYPE = {"Mutex": "lock", "Election": "lock", "Session": "session"}
_RELEASE_FUNCTION = rb"\nfunc (\w*(?i:unlock|release|resign)\w*)\("


@dataclass(eq=False)
class ModuleLocks:
    """Every acquisition of an etcd lock in a module, and the helpers that they go through."""

    module: Module
    holds: list[CriticalSection] = field(default_factory=list)
    helpers: dict[Function, Helper] = field(default_factory=dict)

    def is_in_helper(self, hold: CriticalSection) -> bool:
        """Return whether a hold goes on in the callers of its function."""
        return hold.function.outermost in self.helpers and hold.is_kept

    def holds_in(self, function: Function) -> list[CriticalSection]:
        """Return the acquisitions in a function, without those in its literals."""
        return self._by_function.get(function, [])

    @cached_property
    def called_helpers(self) -> set[Function]:
        """The helpers that have a caller in the module."""
        return {helper.function for hold in self.holds for helper in hold.helpers}

    @cached_property
    def _by_function(self) -> dict[Function, list[CriticalSection]]:
        holds = sorted(self.holds, key=lambda hold: hold.call.start_byte)
        return group_by(holds, lambda hold: hold.function)


def find_module_locks(module: Module) -> ModuleLocks:
    """Start at the calls of etcd's client, and follow each helper to its callers."""
    locks = ModuleLocks(module)
    holds = {
        (acquisition.opening.function, acquisition.opening.call.id): hold
        for package in module.find_mutex_users()
        for acquisition in find_acquisitions(package)
        for hold in [follow_acquisition(package, acquisition)]
    }
    todo = list(holds.values())
    for _ in range(_MAX_LAYERS):
        found = {}
        for hold in todo:
            function = hold.function.outermost
            if function not in locks.helpers and (helper := _find_helper(hold)):
                locks.helpers[function] = found[function] = helper
                if hold.package not in module.lock_packages:
                    module.lock_packages.append(hold.package)
        changed = {}
        for function, helper in found.items():
            for caller, call in module.find_callers(function):
                key = (caller, call.id)
                known = holds[key].helpers if key in holds else None
                if known != ():
                    hold = _follow_call(module, caller, call, (*(known or ()), helper))
                    holds[key] = changed[key] = hold
        todo = list(changed.values())
    locks.holds = list(holds.values())
    return locks


def _find_helper(hold: CriticalSection) -> Helper | None:
    """Return the top-level function around an acquisition as a helper, if it is one."""
    function = hold.function.outermost
    if RELEASE_NAME.search(function.name) or (hold.is_followed and not hold.is_kept):
        return None
    if hold.acquisition.kind == "Election" and (hold.helpers or function is not hold.function):
        return None  # leadership is won in the background, and lasts as long as its owner
    find_returned = _find_returned_handles if function is hold.function else _find_retried_handles
    paired = list(_find_paired_handles(hold)) if is_acquire_name(function.name) else []
    # A function that returns a token may expect it back, as in `locker.Unlock(token)`.
    releases = sorted([*find_returned(hold), *paired], key=lambda way: not _is_callable(way))
    return Helper(function, hold, tuple(releases)) if any(map(_is_callable, releases)) else None


def _is_callable(way: Release) -> bool:
    return bool(way.method) or way.handle.kind == "cancel"


def _find_returned_handles(hold: CriticalSection) -> Iterator[Release]:
    """Yield the results of a function through which its caller can release the lock."""
    function, types = hold.function, hold.package.module.types
    ends = [end for end in hold.ends if not end.is_error]
    returned = {handle.root for end in ends for handle in end.surviving_handles}
    escapes = any(end.fate is Fate.ESCAPED for end in ends)
    for index, result in enumerate(types.result_types(function.file, function.node)):
        if result is None or not (escapes or str(index) in returned):
            continue
        if result.is_function:
            yield Release(Handle(str(index), "", "cancel"), "", result.body)
        elif (way := _release_by_type(hold, str(index), result)).method or str(index) in returned:
            yield way


def _find_retried_handles(hold: CriticalSection) -> Iterator[Release]:
    """Yield the results of a function that acquires its lock in a callback, as for a retry."""
    function, types = hold.function.outermost, hold.package.module.types
    is_callback = hold.function.node.parent and hold.function.node.parent.type == "argument_list"
    if not is_callback or find_statement(hold.function.node).type == "go_statement":
        return
    for index, result in enumerate(types.result_types(function.file, function.node)):
        if result and result.is_function and find_releasing_literals(hold.package, function):
            yield Release(Handle(str(index), "", "cancel"), "", result.body)
        elif RELEASE_NAME.search((way := _release_by_type(hold, str(index), result)).method):
            yield way


def _find_paired_handles(hold: CriticalSection) -> Iterator[Release]:
    """Yield the counterpart of a function such as `Lock`: a method, a parameter or a function."""
    function, package = hold.function.outermost, hold.package
    types = package.module.types
    given = [way for way in hold.releases if way.handle.root in function.parameter_names]
    if given and function is hold.function:
        yield from given
        return
    if function.receiver_type:
        way = _release_by_type(hold, function.receiver or "_", types.receiver_of(function))
        yield from [way] if RELEASE_NAME.search(way.method) or CLOSE_NAME.search(way.method) else []
        return
    counterparts = {
        node_text(name): file.get_function(name.parent)
        for file in package.files
        for name in file.find_nodes(_RELEASE_FUNCTION)
        if name.parent and not file.is_test and find_ending(package, file.get_function(name.parent))
    }
    if name := choose_release_name(list(counterparts), function.name):
        yield Release(Handle("", name, "cancel"), "", counterparts[name].node)


def _release_by_type(hold: CriticalSection, root: str, owner: GoType | None) -> Release:
    """Return how a value of some type releases the lock. The method is empty if it has none."""
    method = find_release_method(hold.package, owner, hold.function.name)
    if owner is not None and owner.etcd_name == "Session" and hold.shares_session is not False:
        method = ""  # closing it would release the lock, but also those of others
    signature = _find_signature(hold.package.module.types, owner, method) if method else None
    kind = _KIND_BY_ETCD_TYPE.get(owner.etcd_name if owner else "", "helper")
    return Release(Handle(root, "", kind), method, signature)


def _find_signature(types: TypeResolver, owner: GoType | None, method: str) -> Node | None:
    """Return the node with a release's parameters. `sync.Locker` and `io.Closer` have none."""
    member = types.find_member(owner, method)
    if member is None or member.owner.etcd_name:
        return None
    if member.node is not None and member.node.type == "field_declaration":
        function = types.resolve(member.file, get_field(member.node, "type"))
        return function.body if function else None
    return member.node or member.owner.node


def _follow_call(
    module: Module, caller: Function, call: Node, helpers: tuple[Helper, ...]
) -> CriticalSection:
    """Return the hold that begins at a call of a helper."""
    helper = helpers[0]
    releases = tuple(
        way._replace(handle=handle)
        for way in helper.releases
        if (handle := _name_at_call(way.handle, call, helper.function))
    )
    # If the caller has no name for one of them, it may release the lock unseen.
    releases = releases if len(releases) == len(helper.releases) else ()
    returned = tuple(way.handle for way in releases if way.handle.root.isdigit())
    results = [node_text(node) for node in list_types(get_field(helper.function.node, "result"))]
    resource = Resource(
        call,
        caller,
        source=helper.hold.acquisition.opening,
        kind="lock",
        caller_handles=returned,
        result_types=tuple(results),
    )
    return CriticalSection(
        module.package_of(caller.file), resource, helper.hold.acquisition, releases, helpers
    )


def _name_at_call(handle: Handle, call: Node, helper: Function) -> Handle | None:
    """Return the caller's name for one of a helper's handles, or None if it has none."""
    operand = get_field(get_called(call), "operand")
    if handle.root.isdigit():
        return handle
    if not handle.root:  # a function of the helper's package
        qualifier = node_text(operand)
        names = (qualifier, f".{handle.path}") if qualifier else (handle.path, "")
        return Handle(*names, handle.kind)
    if handle.root in helper.parameter_names:
        operand = next(
            iter(list_arguments(call)[helper.parameter_names.index(handle.root) :]), None
        )
    path = split_access_path(operand)
    return Handle(path[0], path[1] + handle.path, handle.kind) if path else None
