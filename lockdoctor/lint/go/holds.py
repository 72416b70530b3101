"""Follows a lock from the call that acquires it, directly or through a helper, to each exit."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple

from tree_sitter import Node

from lockdoctor.lint.findings import Place
from lockdoctor.lint.go.call_sites import OpeningCall, find_session_context
from lockdoctor.lint.go.control_flow import ExitKind
from lockdoctor.lint.go.dataflow import strongest_effect
from lockdoctor.lint.go.edits import find_statement
from lockdoctor.lint.go.packages import Acquisition, Package, find_constructed_type
from lockdoctor.lint.go.releases import (
    CLOSE_NAME,
    RELEASE_NAME,
    ReleaseEffect,
    find_call_ending,
    find_ending,
    find_releasing_literals,
    is_acquire_name,
    is_session,
)
from lockdoctor.lint.go.resources import (
    ReleaseHandles,
    Resource,
    find_release_handles,
    is_cached,
    trace_paths,
)
from lockdoctor.lint.go.scopes import Function, find_assigned_value, find_defining_call
from lockdoctor.lint.go.states import Fate, PathEnd
from lockdoctor.lint.go.syntax import (
    called_name,
    find_call_nodes,
    get_field,
    is_within,
    list_arguments,
    list_children,
    node_text,
)
from lockdoctor.lint.go.uses import LOCK_KINDS, Effect, Handle, split_access_path

_SELF_ENDING_SESSION = re.compile(r"\.Orphan\(|WithContext\(")
"""Marks a helper function whose session ends without Close: it is orphaned or has a context."""


class Release(NamedTuple):
    """How to release a lock: by calling a handle's method, or the handle itself."""

    handle: Handle
    method: str = ""
    signature: Node | None = None
    """The declaration or type of what is called; None for etcd's own methods."""


@dataclass(frozen=True, eq=False)
class Helper:
    """A function that returns with a lock held, which its caller must release."""

    function: Function
    hold: CriticalSection
    """The acquisition inside it."""
    releases: tuple[Release, ...]
    """The ways to release the lock, the intended one first. Roots are as the helper names them."""

    @cached_property
    def releasers(self) -> list[Function]:
        """The functions in the helper's package that its intended release may be."""
        package, way = self.hold.package, self.releases[0]
        if name := way.method or way.handle.path:
            return package.find_functions(name)
        # The result is a function literal, or else a method value such as `lock.Release`.
        values = re.findall(r"\.(\w+)\s*[,\n]", node_text(self.function.node))
        return find_releasing_literals(package, self.function) or [
            method
            for name in values
            if RELEASE_NAME.search(name) or name == "Close"
            for method in package.find_functions(name)
        ]

    @cached_property
    def closes_session(self) -> bool:
        """Whether the intended release can close the lock's session too."""
        return (
            self.releases[0].handle.kind == "session"
            or any(helper.closes_session for helper in self.hold.helpers)
            or any(
                ReleaseEffect.CLOSES_SESSION in find_ending(self.hold.package, releaser)
                for releaser in self.releasers
            )
        )


@dataclass(eq=False)
class CriticalSection:
    """One call that acquires a lock, and what becomes of the lock in the calling function."""

    package: Package
    resource: Resource
    acquisition: Acquisition
    """The call of etcd's client that acquires the lock, however many helpers deep."""
    releases: tuple[Release, ...]
    """The ways to release the lock, the intended one first. A numeric root is a result's index."""
    helpers: tuple[Helper, ...] = ()
    """The helpers that the call can invoke; empty if it calls etcd's client itself."""

    @property
    def function(self) -> Function:
        return self.resource.function

    @property
    def call(self) -> Node:
        return self.resource.call

    @property
    def place(self) -> Place:
        return self.resource.place

    @property
    def is_followed(self) -> bool:
        """Whether every handle that can release the lock is known."""
        # After `NewMutex(s, name).Lock(ctx)` nothing can call Unlock, which leaves the session.
        is_unnamed = self.acquisition.constructor == get_field(self.call, "function", "operand")
        has_session = not self.helpers and self.acquisition.session.isidentifier()
        return bool(self.releases) or (is_unnamed and has_session)

    @property
    def release_name(self) -> str:
        """The name of the method or function that releases the lock; empty if it is unknown."""
        if not self.releases:
            return ""
        handle, method, _ = self.releases[0]
        target = self.find_target(int(handle.root)) if handle.root.isdigit() else None
        name = method or handle.path.lstrip(".") or node_text(target) or handle.root
        return name if name.isidentifier() and name != "_" else ""

    @cached_property
    def ends_by_itself(self) -> bool:
        """Whether the session is orphaned or ends with a context, or a timer releases the lock."""
        if self.helpers:
            return any(
                helper.hold.ends_by_itself or "time.AfterFunc(" in node_text(helper.function.node)
                for helper in self.helpers
            )
        function, call = self.function, self._session_call
        creator = self.package.resolve_call(call, function.file) if call is not None else None
        return (
            bool(function.find_calls(f"{self.acquisition.session}.Orphan"))
            or (creator is not None and bool(_SELF_ENDING_SESSION.search(node_text(creator.node))))
            or find_session_context(call) is not None
            or self._session_release.ends_by_itself
        )

    @cached_property
    def _session_call(self) -> Node | None:
        session = "" if self.helpers else self.acquisition.session
        is_variable = re.fullmatch(r"[\w.]+", session)
        return find_defining_call(self.function, session) if is_variable else None

    @cached_property
    def own_session(self) -> Resource | None:
        """The lock's session, if the same function creates it with NewSession."""
        call, file = self._session_call, self.function.file
        is_own = file.etcd_function_name(call) == "NewSession" and self._is_here(call)
        return Resource(call, self.function) if call is not None and is_own else None

    @cached_property
    def has_unfollowed_session(self) -> bool:
        """Whether the session comes from a function that lint cannot see, and may stay open."""
        call, function = self._session_call, self.function
        if call is None or self.own_session or not self._is_here(call):
            return False
        if call.type != "call_expression" or self.package.module.find_callees(call, function.file):
            return False
        # As in `s, err := k.newSession()`, where the field may hold a getter or a constructor.
        ends = trace_paths(self.package, Resource(call, function), (), {})
        return any(end.fate is not Fate.CLOSED for end in ends)

    def _is_here(self, call: Node | None) -> bool:
        return call is not None and self.function.file.enclosing_function(call) is self.function

    @cached_property
    def _session_release(self) -> ReleaseHandles:
        """The handles that end the function's own session."""
        session = self.own_session
        return find_release_handles(self.package, session) if session else ReleaseHandles()

    @cached_property
    def handles(self) -> list[Handle]:
        """The handles that can release the lock and that exist before the call."""
        handles = [way.handle for way in self.releases if not way.handle.root.isdigit()]
        constructor = None if self.helpers else self.acquisition.constructor
        session = split_access_path(next(iter(list_arguments(constructor)), None))
        handles += [Handle(*session, "session")] if session and not session[1] else []
        # The function may end a session in a field, or wait for its end. It can be this lock's.
        handles += [
            Handle(*path, "session")
            for call in self.function.calls
            if called_name(call) in ("Close", "Orphan", "Done")
            if (path := split_access_path(operand := get_field(call, "function", "operand")))
            if path[1] and is_session(operand, self.function, self.package)
        ]
        handles += filter(None, [self._session_release.lasting_context])
        return [*handles, *self._find_owners(), *self._session_release.handles]

    def _find_owners(self) -> Iterator[Handle]:
        """Yield the structs that contain the Mutex, if the function has one close its session."""
        lock = self.acquisition.lock
        for call in () if self.helpers else self.function.calls:
            owner = get_field(call, "function", "operand")
            if (
                CLOSE_NAME.search(called_name(call))
                and f"{lock}.".startswith(f"{node_text(owner)}.")
                and (path := split_access_path(owner))
                and ReleaseEffect.CLOSES_SESSION
                in find_call_ending(self.package, call, self.function)
            ):
                yield Handle(*path, "helper")

    @cached_property
    def ends(self) -> list[PathEnd]:
        """How each path from the call ends."""
        if not self.is_followed:
            return []
        return trace_paths(
            self.package, self.resource, self.handles, {}, is_lenient=not self.must_release
        )

    @cached_property
    def failure_ends(self) -> list[PathEnd]:
        """How each path ends on which a helper does not acquire the lock."""
        failed = replace(self.resource, has_failed=True)
        return trace_paths(self.package, failed, self.handles, {}, is_lenient=True)

    @cached_property
    def busy_ends(self) -> list[PathEnd]:
        """How each path ends on which a helper returns false, whatever its error is."""
        types = self.resource.result_types or ()
        if "bool" not in types:
            return []
        flags = tuple(name if name == "bool" else "" for name in types)
        busy = replace(self.resource, has_failed=True, result_types=flags)
        return trace_paths(self.package, busy, self.handles, {}, is_lenient=True)

    @cached_property
    def must_release(self) -> bool:
        """Whether the function created the Mutex, so that it leaks even if no path releases it."""
        acquisition, step = self.acquisition, self.resource.step
        if self.helpers or step is None or not self.is_followed:
            return False
        if not self.function.file.etcd_function_name(acquisition.constructor):
            return False  # a project's own Mutex may have other ways to release the lock
        if self.ends_by_itself:
            return False  # the lock may be meant to last until its context or its TTL ends
        if acquisition.session.isidentifier() and self._is_here(self._session_call):
            return True
        if acquisition.kind == "Election":
            return False  # a leader is meant to keep its key
        return (self._is_here(acquisition.constructor) and not step.exit_kind) or any(
            strongest_effect(self.package, self.function, use, lock.path, "lock") is Effect.CLOSES
            for lock, _, _ in self.releases
            for use in self.function.find_uses(lock.root)
        )

    @cached_property
    def variables(self) -> set[Handle]:
        """The handles as the function names them, including those that the call assigns."""
        assigned = (
            Handle(target[0], target[1] + way.handle.path, way.handle.kind)
            for way in self.releases
            if way.handle.root.isdigit()
            if (target := split_access_path(self.find_target(int(way.handle.root))))
        )
        return {*self.handles, *assigned}

    def find_target(self, index: int) -> Node | None:
        """Return the variable or field that one of the call's results is assigned to."""
        return OpeningCall(self.call, self.function, index).target

    def is_unreleased(self, end: PathEnd) -> bool:
        """Return whether a path leaves the lock held, and has not handed it on."""
        return end.fate is Fate.LEAKED or (
            end.fate is Fate.STORED and end.surviving_handles <= self.variables
        )

    def is_dropped(self, end: PathEnd) -> bool:
        """Return whether a path leaves the lock held, and no other function can release it."""
        given = {self.function.receiver, *self.function.parameter_names}
        locks = [handle for handle in self.variables if handle.kind in LOCK_KINDS]
        return (
            self.is_unreleased(end)
            and not any(handle in locks for handle in end.surviving_handles)
            and not any(handle.root in given for handle in locks)
        )

    @cached_property
    def is_released(self) -> bool:
        """Whether the function releases the lock on at least one path."""
        return any(end.fate is Fate.CLOSED and self._is_deliberate(end) for end in self.ends)

    def _is_deliberate(self, end: PathEnd) -> bool:
        """Return whether a path releases the lock, and does not merely outlast its session."""
        closer = end.closed_by or end.step.node
        if node_text(closer).startswith("<-"):
            return False
        # Any method of the lock's owner may release it on some path, such as one that reconnects.
        is_own = all(
            self.function.declares(way.root) for way in self.variables if way.kind != "session"
        )
        names = map(called_name, find_call_nodes(closer))
        return is_own or any(
            name == self.release_name
            or self.function.declares(name)
            or RELEASE_NAME.search(name)
            or CLOSE_NAME.search(name)
            for name in names
        )

    @cached_property
    def is_handed_on(self) -> bool:
        """Whether any path returns or stores the lock, or passes it to other code."""
        return any(
            end.fate in (Fate.STORED, Fate.ESCAPED) and not self.is_unreleased(end)
            for end in self.ends
        )

    @cached_property
    def is_kept(self) -> bool:
        """Whether the function's last successful path leaves the lock held, as a helper does."""
        ends = [end for end in self.ends if not end.is_error and end.fate is not Fate.REOPENED]
        ends = [end for end in ends if end.step.exit_kind in (None, ExitKind.RETURN)]
        last = max(map(self._position, ends), default=None)
        at_last = [end for end in ends if self._position(end) == last]
        # A goroutine that releases the lock does so after the function has returned.
        return bool(at_last) and all(
            end.fate is not Fate.CLOSED
            or (not end.closed_by and node_text(end.step.node).startswith("go "))
            for end in at_last
        )

    def _position(self, end: PathEnd) -> int:
        node = end.step.node
        return self.function.node.end_byte if node is None else node.start_byte

    @cached_property
    def leaks(self) -> list[PathEnd]:
        """
        The paths that return with the lock held although they should not.

        A lock can be meant to outlive a function. Unless the function created the Mutex, a path
        is therefore a leak only if another one shows that the lock is meant to be released.
        """
        return [end for end in self.ends if self.is_unreleased(end) and self._is_leak(end)]

    @cached_property
    def carried_over(self) -> list[PathEnd]:
        """The paths that reach the call again with the lock held, each ending at its `continue`."""
        ends = (
            PathEnd(Fate.LEAKED, end.state.continued_at or end.step, end.state)
            for end in self.ends
            if end.fate is Fate.REOPENED and not end.is_deferred
            if end.state.handles <= self.variables  # else it was stored, to be released later
        )
        return [end for end in ends if not (end.state.continued_at and self._may_lack_lock(end))]

    def _may_lack_lock(self, end: PathEnd) -> bool:
        """Return whether a path may have failed to acquire the lock, or have lost it."""
        node = end.step.node
        is_checked = node is not None and any(is_within(node, test) for test in self._opaque_checks)
        return is_checked or self._may_have_failed(end) or self._may_be_lost(node)

    def _is_leak(self, end: PathEnd) -> bool:
        if self._may_lack_lock(end):
            return False
        if self.is_released and self.is_kept and not end.is_error and self._is_copy:
            return False  # another method may be meant to release it, through the original
        if self.must_release and end.fate is Fate.LEAKED:
            return end.step.exit_kind in (ExitKind.RETURN, ExitKind.PANIC)
        if end.step.exit_kind is not ExitKind.RETURN:
            return False
        if not self.is_dropped(end):
            # The lock is in a field. After a success, another method may be meant to release it.
            return self.is_released and (end.is_error or not self.is_kept)
        is_meant_to_last = (
            self.ends_by_itself
            or is_acquire_name(self.function.name)
            or self.acquisition.kind == "Election"
        )
        if end.is_error:
            return self.is_released or self.is_handed_on
        return self.is_released and not (self.is_kept and is_meant_to_last)

    @cached_property
    def _is_copy(self) -> bool:
        """Whether the lock's variable is a copy of a field or global, as after `m := w.mutex`."""
        function = self.function
        origins = (
            split_access_path(find_assigned_value(function.file, name))
            for way in self.releases
            for name, _ in function.find_declarations(way.handle.root)
        )
        return any(path or not function.declares(root) for root, path in filter(None, origins))

    def _may_be_lost(self, node: Node | None) -> bool:
        """Return whether a statement follows a signal from the lock, as in `case <-lk.Lost():`."""
        while node is not None and node.type not in ("communication_case", "func_literal"):
            node = node.parent
        channel = get_field(node, "communication", "right", "operand")
        if channel is None:
            return False
        call = find_defining_call(self.function, node_text(channel)) or channel
        owner = get_field(get_field(call, "function") or call, "operand")
        return (
            self.call in (call, find_defining_call(self.function, node_text(owner)))
            or any(node_text(call).startswith(f"{h.root}{h.path}.") for h in self.variables)
            or is_session(owner, self.function, self.package)
        )

    @cached_property
    def _opaque_checks(self) -> list[Node]:
        """The statement that tests the call's error with a function, as in `if failed(err)`."""
        statement = find_statement(self.call)
        siblings = list_children(statement.parent)
        following = siblings[siblings.index(statement) :][:2] if statement in siblings else []
        if statement.type in ("if_statement", "expression_switch_statement"):
            following = [statement]
        errors = {node_text(self.find_target(index)) for index in range(3)} & self.function.errors
        return [
            test
            for test in following
            if get_field(test, "alternative") is None
            and (test == statement or not get_field(test, "initializer"))
            for call in find_call_nodes(get_field(test, "condition") or get_field(test, "value"))
            if any(node_text(argument) in errors for argument in list_arguments(call))
        ][:1]

    def _may_have_failed(self, end: PathEnd) -> bool:
        """Return whether an exit depends on a result of the call that may mean "not acquired"."""
        names = [
            re.escape(node_text(target))
            for index in self.resource.unknown_results
            if (target := self.find_target(index)) is not None and node_text(target) != "_"
        ]
        if self.resource.unknown_results and self.find_target(0) is None:
            names.append(re.escape(node_text(self.call)))
        tests = self.function.file.find_nodes(
            rb"\b(?:if|switch)\b", self.function.node.start_byte, self._position(end)
        )
        return bool(names) and any(
            re.search(
                rf"(?<![\w.])({'|'.join(names)})(?!\w)",
                node_text(get_field(test.parent, "condition") or get_field(test.parent, "value")),
            )
            for test in tests
        )

    def _find_constructors(self) -> list[OpeningCall]:
        """Return the calls that can have made the lock: those in the package that declares it."""
        module, operand = self.package.module, get_field(self.call, "function", "operand")
        declared = module.types.type_of(operand, self.function.file)
        return module.package_of(declared.file if declared else self.function.file).constructors

    @cached_property
    def shares_session(self) -> bool | None:
        """Whether other locks use the lock's session too, or None if that is unknown."""
        if self.helpers:
            return self.helpers[0].hold.shares_session
        constructor = self.acquisition.constructor
        constructors = (
            [OpeningCall(constructor, self.function)] if constructor else self._find_constructors()
        )
        made = None if constructor else find_defining_call(self.function, self.acquisition.lock)
        if made is not None and find_constructed_type(made, self.function, self.package):
            constructors = [OpeningCall(made, self.function)]  # a Mutex that it stores in a field
        answers = {_is_shared(lock) for lock in constructors}
        return answers.pop() if len(answers) == 1 else None


def _is_shared(constructor: OpeningCall) -> bool | None:
    """Return whether a new lock gets a session that exists already; None if that is unknown."""
    function, session = constructor.function, next(iter(list_arguments(constructor.call)), None)
    if split_access_path(session) is None:
        return None
    call = find_defining_call(function, node_text(session))
    if call is None:
        return True
    if function.file.etcd_function_name(call) != "NewSession":
        return None
    is_reused = is_cached(Resource(call, function))
    return is_reused or function.file.enclosing_function(call) is not function


def follow_acquisition(package: Package, acquisition: Acquisition) -> CriticalSection:
    """Return the hold that begins at a call of Lock, TryLock or Campaign."""
    call, function = acquisition.opening.call, acquisition.opening.function
    lock = split_access_path(get_field(call, "function", "operand"))
    method = "Resign" if acquisition.kind == "Election" else "Unlock"
    releases = (Release(Handle(*lock, "lock"), method),) if lock else ()
    return CriticalSection(package, Resource(call, function, kind="lock"), acquisition, releases)
