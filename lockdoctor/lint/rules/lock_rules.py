"""Lint rules for Go locks: unreleased locks, ignored errors, lost leases and nested names."""

import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator

from tree_sitter import Node

from lockdoctor.lint.findings import (
    Cause,
    LintRule,
    NotAnalyzed,
    Place,
    Related,
    Role,
    Severity,
    Violation,
)
from lockdoctor.lint.fixes import fix_lock_leak, fix_parked_lock
from lockdoctor.lint.go.call_sites import OpeningCall, node_position
from lockdoctor.lint.go.contexts import find_context_canceled_on_return
from lockdoctor.lint.go.control_flow import ExitKind, steps_after
from lockdoctor.lint.go.dataflow import strongest_effect
from lockdoctor.lint.go.edits import find_loop, find_variables
from lockdoctor.lint.go.holds import CriticalSection
from lockdoctor.lint.go.module_locks import ModuleLocks
from lockdoctor.lint.go.packages import (
    Acquisition,
    Package,
    find_acquisitions,
    find_calls,
    find_string_value,
    infer_etcd_type,
    is_never_canceled,
)
from lockdoctor.lint.go.releases import is_acquire_name, is_session
from lockdoctor.lint.go.repetition import may_never_end
from lockdoctor.lint.go.resources import find_sessions
from lockdoctor.lint.go.scopes import Function, find_defining_call
from lockdoctor.lint.go.states import Fate, PathEnd
from lockdoctor.lint.go.syntax import (
    called_name,
    get_field,
    is_within,
    list_arguments,
    list_children,
    node_text,
)
from lockdoctor.lint.go.uses import LOCK_KINDS, Effect, Handle

_RELEASES_OTHERWISE = re.compile(r"\.(Close|Orphan|Revoke|Delete)\(")
"""Closing the session or deleting the key releases a lock without the Mutex."""


def check_hold(locks: ModuleLocks, hold: CriticalSection) -> Violation | NotAnalyzed | None:
    """Return the finding for a lock that some path leaves held, or why its fate is unknown."""
    function, resource, rule = hold.function, hold.resource, LintRule.LOCK_NOT_RELEASED
    if not hold.releases and hold.own_session is None:
        return _explain_gap(locks, hold)  # only its session ends it, which the session rules check
    if hold.helpers and hold.ends_by_itself and _is_canceled_on_return(hold):
        return _explain_gap(locks, hold)  # the helper's session probably ends with that context
    # A leader that returns usually takes its process, or the owner of its session, with it.
    is_leader = hold.acquisition.kind == "Election" and hold.own_session is None
    is_bounded = function.is_main or hold.ends_by_itself or is_leader
    severity = Severity.WARNING if is_bounded else Severity.ERROR
    reopened = [end for end in hold.ends if end.fate is Fate.REOPENED]
    # A helper in a finite loop collects several locks, which the function then needs together.
    loop = find_loop(hold.call, function)
    is_collecting = hold.helpers and not may_never_end(locks.module, loop, function.file)
    if any(end.is_deferred for end in reopened) and not is_collecting:
        return resource.make_finding(rule, severity, Cause.DEFERRED_IN_LOOP)
    if skips := [end for end in hold.carried_over if _is_for_one_iteration(hold, end)]:
        if not all(end.state.continued_at for end in skips):  # the end of the body has no line
            return resource.make_finding(rule, severity, Cause.NEXT_ITERATION)
        # A return after the loop leaks only because of the `continue`, and needs no fix of its own.
        returns = [end for end in hold.leaks if not end.state.continued_at]
        return _report_leaks(hold, [*skips, *returns], severity, Cause.NEXT_ITERATION)
    if hold.leaks:
        return _report_leaks(hold, hold.leaks, severity, Cause.RETURNS)
    finding = _check_kept_lock(hold) if hold.must_release else None
    return finding or _check_never_released(locks, hold) or _explain_gap(locks, hold)


def _explain_gap(locks: ModuleLocks, hold: CriticalSection) -> NotAnalyzed | None:
    """Return why a lock without a finding may still leak; None if every path releases it."""
    function, place = hold.function, hold.place
    if hold.has_unfollowed_session:
        return NotAnalyzed(place, "this lock's session comes from a function that is not followed")
    keeps_on_error = any(end.is_error and hold.is_unreleased(end) for end in hold.ends)
    if locks.is_in_helper(hold) and not keeps_on_error:
        if function.outermost in locks.called_helpers:
            return None  # each caller is checked in its turn
        return NotAnalyzed(place, f"{function.name} hands out this lock, and no caller is in sight")
    if not hold.ends:  # as in `lockFor(name).Lock(ctx)`, where the lock has no variable
        return NotAnalyzed(place, "the release of this lock is not followed")
    if hold.is_handed_on:
        return NotAnalyzed(place, "this lock is passed to code that is not followed")
    # When the process ends, the lease expires.
    if all(
        end.fate is Fate.CLOSED or end.is_deferred or end.step.exit_kind is ExitKind.EXIT
        for end in hold.ends
    ):
        return None
    return NotAnalyzed(
        place, f"{function.name} can keep this lock, and its release is not followed"
    )


def _report_leaks(
    hold: CriticalSection, leaks: list[PathEnd], severity: Severity, why: Cause
) -> Violation:
    exits = hold.resource.related_exits(end.step for end in leaks)
    fix = fix_lock_leak(hold, leaks)
    return hold.resource.make_finding(LintRule.LOCK_NOT_RELEASED, severity, why, exits, fix)


def _is_canceled_on_return(hold: CriticalSection) -> bool:
    """Return whether a helper gets a context that its caller cancels when it returns."""
    arguments = map(node_text, list_arguments(hold.call))
    return any(find_context_canceled_on_return(hold.function, name) for name in arguments)


def _is_for_one_iteration(hold: CriticalSection, carried: PathEnd) -> bool:
    """Return whether a lock that a path carries into the next iteration should have ended."""
    loop, function = find_loop(hold.call, hold.function), hold.function
    if loop is None or not hold.is_released or hold.is_handed_on or hold.resource.unknown_results:
        return False
    if all(
        any(is_within(name, loop) for name, _ in function.find_declarations(handle.root))
        for handle in hold.variables
        if handle.kind in LOCK_KINDS
    ):
        return True  # its variable ends with the iteration, so nothing can release it later
    if hold.acquisition.kind == "Election":
        return False  # a leader may campaign again without resigning
    # The lock is made before the loop. A path that unlocks and goes on shows that each one should.
    releases = [
        end.step.node.start_byte
        for end in hold.ends
        if end.fate is Fate.CLOSED and end.step.node
        if hold.resource.step in set(steps_after([end.step]))
    ]
    if carried.state.continued_at and carried.step.node:
        return any(carried.step.node.start_byte < start for start in releases)
    # Through a helper such as `Lock(key)`, the loop may collect one lock for each key.
    return bool(releases) and hold.must_release


def _check_kept_lock(hold: CriticalSection) -> Violation | None:
    """Return a warning if a lock can never be released: it is held at `select {}`, or dropped."""
    resource, rule = hold.resource, LintRule.LOCK_NOT_RELEASED
    parked = [end for end in hold.ends if _parks_with_lock(end)]
    if parked and hold.acquisition.kind != "Election":  # a leader is meant to keep its key
        related = resource.related_exits([end.step for end in parked], Role.PARKS)
        fix = fix_parked_lock(hold, parked)
        return resource.make_finding(rule, Severity.WARNING, Cause.PARKS, related, fix)
    stored = [end for end in hold.ends if end.fate is Fate.STORED]
    if dropped := _find_dropping_delete(hold.package, stored):
        return resource.make_finding(
            rule, Severity.WARNING, Cause.DROPPED, (Related(dropped, Role.DROPPED),)
        )
    return None


def _check_never_released(locks: ModuleLocks, hold: CriticalSection) -> Violation | None:
    """Return a finding if no path releases a lock that cannot be for the life of the process."""
    function = hold.function
    held = [end for end in hold.ends if end.step.exit_kind is ExitKind.RETURN]
    if hold.is_released or hold.is_handed_on or not held or not all(map(hold.is_dropped, held)):
        return None
    is_for_caller = (
        function.outermost in locks.helpers
        or is_acquire_name(function.name)
        or any(end.step is hold.resource.step for end in held)  # `return m.Lock(ctx)`
    )
    if is_for_caller or hold.acquisition.kind == "Election" or hold.ends_by_itself:
        return None
    if function.serves_request:
        return _report_leaks(hold, held, Severity.ERROR, Cause.NEVER)
    if _is_named_by_parameter(hold):
        return _report_leaks(hold, held, Severity.WARNING, Cause.NEVER)
    return None


def _is_named_by_parameter(hold: CriticalSection) -> bool:
    """Return whether a function has one lock for each value of a parameter: `"stock/" + sku`."""
    function = hold.function
    made = [find_defining_call(function, handle.root) for handle in hold.handles]
    names = [
        node_text(argument)
        for call in (hold.call, *made)
        for argument in list_arguments(call)
        if argument.type in ("binary_expression", "call_expression") and '"' in node_text(argument)
    ]
    return not find_variables(" ".join(names)).isdisjoint(function.parameter_names)


def _parks_with_lock(end: PathEnd) -> bool:
    """Return whether a path reaches `select {}` with no way left to unlock."""
    is_lost = end.fate is Fate.LEAKED or (end.fate is Fate.STORED and not _surviving_locks([end]))
    return end.step.exit_kind is ExitKind.PARK and is_lost


def _surviving_locks(ends: Iterable[PathEnd]) -> set[Handle]:
    """Return the handles of the locks that outlive the function on any of these paths."""
    return {handle for end in ends for handle in end.surviving_handles if handle.kind == "lock"}


def _find_dropping_delete(package: Package, stored_ends: list[PathEnd]) -> Place | None:
    """Return the `delete` that drops a lock from a map whose entries are never unlocked."""
    locks = _surviving_locks(stored_ends)
    if not locks or not all("[]" in handle.path and not handle.root.isdigit() for handle in locks):
        return None
    deletion = None
    for handle in {
        handle for end in stored_ends for handle in end.surviving_handles if "[]" in handle.path
    }:
        map_path, _, element_path = handle.path.partition("[]")
        name = map_path.rpartition(".")[2] or handle.root
        if name[:1].isupper():
            return None  # other packages can reach it
        variables = ((file, use) for file in package.files for use in file.find_references(name))
        for file, use in package.find_field_uses(name) if map_path else variables:
            function = file.enclosing_function(use)
            if function is None:
                continue
            if (
                strongest_effect(package, function, use, f"[]{element_path}", handle.kind)
                >= Effect.RETURNS
            ):
                return None
            if use.parent and node_text(get_field(use.parent.parent, "function")) == "delete":
                if _RELEASES_OTHERWISE.search(node_text(function.node)):
                    return None
                deletion = deletion or node_position(file, use.parent.parent or use)
    return deletion


_KEEPS_LEASE = ("WithLease(", "WithIgnoreLease(")


def check_lease_kept(package: Package) -> Iterator[Violation]:
    """Yield a finding for each Put that detaches a lock's key from its lease."""
    for name, key_index in (("Put", 1), ("OpPut", 0)):
        for function, call in find_calls(package, name):
            arguments = list_arguments(call)
            if len(arguments) <= key_index or "..." in node_text(arguments[-1]):
                continue
            key = arguments[key_index]
            if key.type == "identifier":
                key = find_defining_call(function, node_text(key)) or key
            options = "".join(map(node_text, arguments[key_index + 1 :]))
            if _is_lock_key(key, function, package) and not any(
                option in options for option in _KEEPS_LEASE
            ):
                put = OpeningCall(call, function)
                yield put.make_finding(LintRule.KEY_LOSES_LEASE, Severity.ERROR, Cause.DEFAULT)


def _is_lock_key(key: Node, function: Function, package: Package) -> bool:
    """Return whether an expression is a `Key()` call on an etcd lock or election."""
    lock = get_field(key, "function", "operand") if called_name(key) == "Key" else None
    return lock is not None and bool(infer_etcd_type(lock, function, package))


def check_nested_names(package: Package) -> Iterator[Violation]:
    """
    Yield a finding for each lock whose name is a parent of another lock's name.

    A Mutex waits for every older key under its name plus a slash, including the other lock's keys.
    """
    locks_by_name: dict[str, OpeningCall] = {}
    for lock in package.constructors:
        if name := find_string_value(list_arguments(lock.call)[-1], package):
            locks_by_name.setdefault(name, lock)
    names = sorted(locks_by_name)
    for name, lock in locks_by_name.items():
        index = bisect_left(names, f"{name}/")
        if index < len(names) and names[index].startswith(f"{name}/"):
            related = (Related(locks_by_name[names[index]].place, Role.OTHER_NAME),)
            yield lock.make_finding(
                LintRule.NESTED_LOCK_NAMES, Severity.WARNING, Cause.DEFAULT, related
            )


def check_ignored_errors(package: Package) -> Iterator[Violation]:
    """Yield a finding for each Lock, TryLock, Campaign or NewSession whose error is discarded."""
    for acquisition in find_acquisitions(package):
        # A Locker has no error to check: it panics instead.
        if acquisition.kind != "Locker" and _is_error_ignored(acquisition.opening.call):
            yield acquisition.opening.make_finding(
                LintRule.IGNORED_LOCK_ERROR, Severity.ERROR, Cause.DEFAULT
            )
    for session in find_sessions(package):
        if _is_error_ignored(session.call):
            yield session.make_finding(
                LintRule.IGNORED_LOCK_ERROR, Severity.WARNING, Cause.DISCARDED
            )


def _is_error_ignored(call: Node) -> bool:
    """Return whether a call's last result, its error, is unused or assigned to `_`."""
    parent = call.parent
    if parent is None or parent.type == "expression_statement":
        return True
    statement = parent.parent
    if statement is None or statement.type not in ("short_var_declaration", "assignment_statement"):
        return False
    targets = list_children(get_field(statement, "left"))
    return parent == get_field(statement, "right") and node_text(targets[-1]) == "_"


def check_optional_rules(package: Package) -> Iterator[Violation]:
    """Yield the optional notes: a lock without a deadline, or a session that nobody watches."""
    for acquisition in find_acquisitions(package):
        opening = acquisition.opening
        if acquisition.kind == "Mutex" and is_never_canceled(
            acquisition.context, opening.function, package
        ):
            yield opening.make_finding(LintRule.LOCK_WITHOUT_DEADLINE, Severity.NOTE, Cause.DEFAULT)
        if acquisition.session.isidentifier() and not _is_session_watched(package, acquisition):
            yield opening.make_finding(LintRule.LOST_LOCK_NOT_WATCHED, Severity.NOTE, Cause.DEFAULT)


def _is_session_watched(package: Package, acquisition: Acquisition) -> bool:
    """Return whether the function uses the session's Done or Ctx, or passes the session on."""
    function, name = acquisition.opening.function.outermost, acquisition.session
    if find_defining_call(function, name) is None and any(
        is_session(get_field(call, "function", "operand"), watcher, package)
        for watcher, call in find_calls(package, "Done")
    ):
        return True  # the session comes from elsewhere, and may be watched there
    for use in function.find_uses(name):
        parent = use.parent
        if parent is None or (
            parent.type == "argument_list" and not function.file.etcd_function_name(parent.parent)
        ):
            return True
        if node_text(parent).endswith((".Done", ".Ctx")) or parent.type in (
            "literal_element",
            "return_statement",
        ):
            return True
    return False
