"""
Chooses the fix for a leaked session or lock, by who owns it.

| owner                      | fix                                                            |
| -------------------------- | -------------------------------------------------------------- |
| the function               | defer the release                                              |
| whoever gets the lock next | release on the error paths, and where the lock is released     |
| others too (a session)     | unlock with a live context, and never close                    |
| unknown                    | a description, with no line to paste                           |

A wrong fix ends mutual exclusion silently, which is worse than the leak. Every doubt therefore
leads to a description.
"""

import re
from collections.abc import Iterable, Sequence

from tree_sitter import Node

from lockdoctor.lint.findings import Fix, SuggestedLine
from lockdoctor.lint.go.call_sites import OpeningCall, closing_brace
from lockdoctor.lint.go.control_flow import ExitKind, FlowStep, steps_after
from lockdoctor.lint.go.edits import (
    can_release_before,
    does_work,
    find_error_check,
    find_loop,
    find_statement,
    find_variables,
    first_line,
    is_assigned,
    is_changed_before,
    is_whole_line,
    last_line,
    leaves_name_unused,
    returns_at_once,
    starts_line,
)
from lockdoctor.lint.go.holds import CriticalSection
from lockdoctor.lint.go.module_locks import ModuleLocks
from lockdoctor.lint.go.packages import Package
from lockdoctor.lint.go.release_calls import format_detached, format_release, is_same_release
from lockdoctor.lint.go.releases import (
    ReleaseEffect,
    find_call_ending,
    find_release_method,
    find_releasing_literals,
    is_acquire_name,
)
from lockdoctor.lint.go.repetition import starts_goroutine
from lockdoctor.lint.go.resources import (
    Resource,
    is_cached,
    is_closed_on_success,
    keeps_keys_alive,
    trace_locks_of,
)
from lockdoctor.lint.go.scopes import Function
from lockdoctor.lint.go.states import Fate, PathEnd
from lockdoctor.lint.go.syntax import called_name, find_call_nodes, get_field, is_within, node_text
from lockdoctor.lint.go.types import list_types

_LASTING_NAME = re.compile(r"(?i)lead|elect|regist|singleton|claim|hold|^(start|init|setup|new)")
"""Matches the names of functions whose effect is meant to last after they return."""
_NOT_WHILE_USED = "Do not defer Close here: the session would end as {function} returns."
_NOT_WHILE_HELD = "Do not defer Close here: that would release the lock as {function} returns."


def fix_lock_leak(hold: CriticalSection, leaks: Sequence[PathEnd]) -> Fix:
    """Return the fix for the paths that leave a lock held."""
    if not (hold.is_released or hold.is_handed_on) and _may_outlive(hold.resource, hold):
        return Fix(
            f"If the lock should outlive {hold.function.name}, return or store it, and release it"
            " after the work. Otherwise release it on every path.",
            is_conditional=True,
        )
    code = format_release(hold)
    can_fail = hold.acquisition.kind != "Locker" if not hold.helpers else _can_fail(hold.resource)
    check = find_error_check(hold.resource, can_fail=can_fail)
    fix = None
    if code and check is not None and not _leaves_work_running(hold.resource, leaks):
        fix = _defer_release(hold, leaks, code, check)
        if fix is None and all(_is_held_at(hold, end.step) for end in leaks):
            fix = _release_before_exits(hold.resource, hold.ends, leaks, code, check)
    if fix is None:
        where = _format_exits(hold.function, leaks)
        fix = Fix(f"Release the lock after its last use, on each path to {where}.")
    else:
        fix = _add_context_advice(fix, code, hold.function)
    return _add_condition(fix, hold.function) if _is_kept_on_success(hold) else fix


def _is_kept_on_success(hold: CriticalSection) -> bool:
    """Return whether a function releases its lock only early, as if undoing a failed start."""
    returns = (end for end in hold.leaks if end.step.exit_kind is ExitKind.RETURN)
    succeeds = any(not (end.is_error or end.state.continued_at) for end in returns)
    return succeeds and hold.is_released and hold.is_kept and not hold.is_handed_on


def _add_condition(fix: Fix, function: Function) -> Fix:
    """Return a fix for a lock that may be meant to stay held. It has no line to paste."""
    return Fix(
        f"If the lock should end with {function.name}, {fix.text[0].lower()}{fix.text[1:]}"
        " Otherwise return or store it, so that other code can release it.",
        is_conditional=True,
    )


def _add_context_advice(fix: Fix, code: str, function: Function) -> Fix:
    if "context." not in code:
        return fix
    # etcd's client retries until its context ends, and a detached one has no deadline.
    text = f"{fix.text} Give the release its own timeout, which starts after the work."
    if imports := _advise_imports(function, "context"):
        return Fix(f"{text} {imports}")
    return Fix(text, fix.single_line)


def _advise_imports(function: Function, *packages: str) -> str:
    missing = [f"`{name}`" for name in packages if name not in function.file.imports]
    return f"Import {' and '.join(missing)}." if missing else ""


def fix_canceled_release(call: Node, context: Node, function: Function) -> Fix:
    """
    Return the fix for a release whose context may have ended: a function literal around the call.

    A timeout that is created next to a `defer` would start before the work, and pass during it.
    """
    detached, source = format_detached(node_text(context), function.file), function.file.source
    around = source[call.start_byte : context.start_byte], source[context.end_byte : call.end_byte]
    before, after = (text.decode(errors="replace") for text in around)
    parent = call.parent or call
    keyword = {"defer_statement": "defer ", "go_statement": "go "}.get(parent.type, "")
    variables = find_variables(f"{before} {after}")
    # `defer` evaluates the lock's variable at once, but a literal does so only when it runs.
    may_change = keyword and (
        find_loop(call, function)
        or any(
            is_assigned(use) and use.start_byte > call.start_byte
            for name in variables
            for use in function.find_uses(name)
        )
    )
    if (
        may_change
        or not node_text(call).isprintable()
        or not variables.isdisjoint({"releasing", "stop"})
        # A line that drops the only use of a variable would not compile.
        or leaves_name_unused([context], detached, function)
    ):
        return Fix()
    is_used = not keyword and parent.type != "expression_statement"
    code = (
        f"{keyword}func() {'error ' if is_used else ''}{{",
        f"    releasing, stop := context.WithTimeout({detached}, 10*time.Second)",
        "    defer stop()",
        f"    {'return ' if is_used else ''}{before}releasing{after}",
        "}()",
    )
    advice = f"Replace `{keyword}{node_text(call)}`, so that a new timeout starts after the work:"
    return Fix(f"{_advise_imports(function, 'context', 'time')} {advice}".lstrip(), code=code)


def fix_parked_lock(hold: CriticalSection, parked: Sequence[PathEnd]) -> Fix:
    """Return the fix for a lock that is held at `select {}`, where no deferred call runs."""
    session = hold.own_session
    code = _format_close(session) if session and _serves_one_lock(session) else format_release(hold)
    advice = "For a singleton, add an ignore comment instead."
    park, block = parked[0].step.node, find_statement(hold.call).parent
    has_place = park and block and is_within(park, block) and starts_line(park, hold.function.file)
    is_in_use = _leaves_work_running(hold.resource, parked)
    if not code or park is None or not has_place or len(parked) > 1 or is_in_use:
        return Fix(f"Release the lock after its last use, before `select {{}}`. {advice}")
    line = SuggestedLine(first_line(park) - 1, code)
    fix = Fix(f"Add `{code}` after line {line.after_line}. {advice}", line)
    return _add_context_advice(fix, code, hold.function)


def _serves_one_lock(session: Resource) -> bool:
    """Return whether closing a session ends nothing else, such as a registration."""
    parents = (use.parent for use in session.function.find_uses(node_text(session.target)))
    users = [parent for parent in parents if parent and parent.type == "argument_list"]
    return len(users) == 1 and not keeps_keys_alive(session)


def _defer_release(
    hold: CriticalSection, leaks: Sequence[PathEnd], code: str, check: Node
) -> Fix | None:
    """Return a fix that defers the release, if the lock stays in the function until it returns."""
    stays_held = any(
        end.fate is not Fate.CLOSED and end not in leaks and end.step.exit_kind not in _ABRUPT
        for end in hold.ends
    )
    if stays_held or find_loop(hold.call, hold.function) or not _is_acquired_after(hold, check):
        return None
    results = [node_text(node) for node in list_types(get_field(hold.function.node, "result"))]
    # A second release could free the lock of the next holder, so the existing ones must go.
    removed, replaced, old_calls = [], [], []
    for step in _find_closers(hold.resource, hold.ends):
        node = step.node
        calls = find_call_nodes(node)
        if node is None or not calls or not is_whole_line(node, hold.function.file):
            return None
        if not is_same_release(hold, calls[0], code):
            return None
        old_calls.append(calls[0])
        prefix = node_text(node).removesuffix(node_text(calls[0]))
        if prefix == "defer " or (prefix in ("", "_ = ") and returns_at_once(step, hold.function)):
            removed.append(first_line(node))
        elif prefix == "return " and results == ["error"]:
            replaced.append(first_line(node))
        else:
            return None
    if leaves_name_unused(old_calls, code, hold.function):
        return None
    line = SuggestedLine(last_line(check), f"defer {code}")
    changes = [f"remove {_format_lines(removed)}"] if removed else []
    changes += [f"replace {_format_lines(replaced)} with `return nil`"] if replaced else []
    text = ", and ".join([f"Add `{line.text}` after line {line.after_line}", *changes])
    return Fix(f"{text}.", None if changes else line)


_ABRUPT = (ExitKind.EXIT, ExitKind.PANIC)


def _is_acquired_after(hold: CriticalSection, check: Node) -> bool:
    """Return whether no result, such as `ok` or a nil handle, can still mean "not acquired"."""
    source = hold.function.file.source
    tested = source[hold.call.end_byte : check.end_byte].decode(errors="replace")
    later = source[check.end_byte : hold.function.node.end_byte].decode(errors="replace")
    for index, type_name in enumerate(hold.resource.result_types or ()):
        name = re.escape(node_text(hold.find_target(index)))
        if not name or type_name == "error":
            continue
        if type_name == "bool" and not re.search(rf"!{name}\b", tested):
            return False
        if re.search(rf"(?<![\w.]){name} [=!]= nil", later):
            return False
    return True


def _is_held_at(hold: CriticalSection, exit_step: FlowStep) -> bool:
    """Return whether an exit is reached only with the lock: not with `!ok`, or a nil handle."""
    if any(end.step is exit_step for end in hold.busy_ends):
        return False
    source, node = hold.function.file.source, exit_step.node or hold.function.node
    return all(
        test.search(source, hold.call.end_byte, node.start_byte)
        or not test.search(source, node.start_byte, hold.function.node.end_byte)
        for handle in hold.resource.caller_handles
        for name in [node_text(hold.find_target(int(handle.root)))]
        for test in [re.compile(rf"(?<![\w.]){re.escape(name)} [=!]= nil".encode())]
    )


def _find_closers(resource: Resource, ends: Iterable[PathEnd]) -> list[FlowStep]:
    """Return the steps that release a resource, or that defer its release."""
    function, steps = resource.function, {}
    for end in ends:
        if end.fate is Fate.CLOSED:
            step = function.find_step(end.closed_by) if end.closed_by is not None else end.step
            steps[step] = step or end.step
    return list(steps.values())


def _release_before_exits(
    resource: Resource, ends: Sequence[PathEnd], leaks: Sequence[PathEnd], code: str, check: Node
) -> Fix | None:
    """Return a fix that releases on the line before each leaking return, if that is safe."""
    closers = _find_closers(resource, ends)
    exits = {end.step for end in leaks}
    hands_on = any(
        end.step in exits and end not in leaks and end.fate is not Fate.CLOSED for end in ends
    )
    if hands_on or not all(
        can_release_before(step, check, closers, resource)
        and not is_changed_before(step, code, check, resource.function)
        for step in exits
    ):
        return None
    lines = sorted(first_line(step.node) for step in exits if step.node)
    single = SuggestedLine(lines[0] - 1, code) if len(lines) == 1 else None
    return Fix(f"Add `{code}` before {_format_lines(lines)}.", single)


def _can_fail(resource: Resource) -> bool:
    return any(name in ("error", "bool") for name in resource.result_types or ())


def _leaves_work_running(opening: OpeningCall, leaks: Iterable[PathEnd]) -> bool:
    """Return whether a leaking path has started a goroutine that may still need the lock."""
    started = [step for step in steps_after([opening.step]) if starts_goroutine(step.node)]
    running = [*started, *steps_after(started, opening.step)]
    return any(end.step in running for end in leaks)


def _may_outlive(opening: OpeningCall, hold: CriticalSection | None) -> bool:
    """Return whether something that a function never releases may be meant to stay held."""
    function, step = opening.function, (hold.resource if hold else opening).step
    if function.is_main or function.serves_request:
        return False
    after = list(steps_after([step]))
    return (
        is_acquire_name(function.name)
        or _LASTING_NAME.search(function.name) is not None
        or any(starts_goroutine(step.node) for step in after)
        # A Mutex without a variable cannot be unlocked, so its author may want it to last.
        or (hold is not None and not (hold.releases and _works_while_held(hold, after)))
        or (hold is not None and hold.acquisition.kind == "Election")
    )


def _works_while_held(hold: CriticalSection, after: Sequence[FlowStep]) -> bool:
    """Return whether a function works on its way to an exit at which it still has the lock."""
    working = [step for step in after if does_work(step.node, hold.function.file)]
    reached = [*working, *steps_after(working)]
    return any(hold.is_unreleased(end) and end.step in reached for end in hold.ends)


def fix_session_leak(
    locks: ModuleLocks, session: Resource, ends: Sequence[PathEnd], leaks: Sequence[PathEnd]
) -> Fix:
    """Return the fix for the paths that leave a session open."""
    function = session.function
    holds = [
        hold for hold in locks.holds_in(function) if hold.call.end_byte >= session.call.end_byte
    ]
    held = next((hold for hold in holds if hold.call == session.call), None)
    if held is not None and (held.leaks or not held.is_released):
        # A helper opened the session, and the value that it returns stands for both.
        return fix_lock_leak(held, held.leaks or [*filter(held.is_unreleased, held.ends)] or leaks)
    lock_ends = trace_locks_of(locks.module.package_of(function.file), session)
    is_handed_on = any(end.fate in (Fate.STORED, Fate.ESCAPED) for end in [*ends, *lock_ends])
    # Orphan stops the keepalives, and keeps the lock until its TTL on purpose. Close would not.
    is_orphaned = _calls_orphan(locks, function)
    if not (is_handed_on or is_orphaned or any(hold.is_handed_on for hold in holds)):
        return _fix_local_session(session, holds, ends, leaks)
    where = _format_exits(function, leaks)
    warning = (_NOT_WHILE_HELD if holds else _NOT_WHILE_USED).format(function=function.name)
    failures = [end for end in leaks if end.is_error]
    if len(failures) < len(leaks):  # a successful return leaks too, where Close could be too early
        if is_orphaned:
            return Fix(f"Close or orphan the session on each path to {where}. {warning}")
        return fix_unowned_session(locks, session, failures)
    if is_cached(session):  # the next call would find a closed session, and use it
        return Fix(f"Close the session and set it to nil on each path to {where}. {warning}")
    fix = _close_before_exits(session, ends, leaks)
    fix = fix or Fix(f"Close the session if {function.name} fails ({where}).")
    return Fix(f"{fix.text} {warning}", fix.single_line)


def _fix_local_session(
    session: Resource,
    holds: Sequence[CriticalSection],
    ends: Sequence[PathEnd],
    leaks: Sequence[PathEnd],
) -> Fix:
    """Return the fix for a session that its function is not seen to hand on."""
    function = session.function
    if not is_closed_on_success(ends) and _is_owner_unknown(session, holds):
        return Fix(
            "Close the session once its lease and locks are no longer needed. Closing it"
            f" releases them, so defer Close only if they should end with {function.name}."
        )
    code, check = _format_close(session), find_error_check(session)
    is_in_use = any(_leaves_work_running(hold.resource, leaks) for hold in holds)
    if code and check and not is_in_use and find_loop(session.call, function) is None:
        line = SuggestedLine(last_line(check), f"defer {code}")
        fix = Fix(f"Add `{line.text}` after line {line.after_line}.", line)
    else:
        where = _format_exits(function, leaks)
        general = Fix(f"Close the session after its last use, on each path to {where}.")
        fix = _close_before_exits(session, ends, leaks) or general
    return _add_condition(fix, function) if any(map(_is_kept_on_success, holds)) else fix


def _close_before_exits(
    session: Resource, ends: Sequence[PathEnd], leaks: Sequence[PathEnd]
) -> Fix | None:
    code, check = _format_close(session), find_error_check(session)
    if not code or check is None or _leaves_work_running(session, leaks):
        return None
    return _release_before_exits(session, ends, leaks, code, check)


def _calls_orphan(locks: ModuleLocks, function: Function) -> bool:
    """Return whether a function, or one that it calls, orphans a session."""
    callees = (f for call in function.calls for f in locks.module.find_callees(call, function.file))
    return any(".Orphan(" in node_text(user.node) for user in (function, *callees))


def _is_owner_unknown(session: Resource, holds: Sequence[CriticalSection]) -> bool:
    """Return whether a session that is never closed may serve something beyond its function."""
    function, name = session.function, node_text(session.target)
    if function.is_main:
        return False
    uses = [use.parent for use in function.find_uses(name) if use.parent] if name else []
    if keeps_keys_alive(session):
        return True
    if any(
        function.enclosing_literals(use) and not node_text(use).endswith(".Done") for use in uses
    ):
        return True  # a closure may use it after the function has returned
    lasting = [hold for hold in holds if hold.is_kept or not hold.is_released]
    if holds and not lasting:
        return False
    results = {node_text(node) for node in list_types(get_field(function.node, "result"))}
    is_lent = any(
        use.type == "argument_list" and not function.file.etcd_function_name(use.parent)
        for use in uses
    )
    if is_lent and results - {"error"} and not function.serves_request:
        return True  # a result may contain a lock that another function made from it
    return _may_outlive(session, lasting[-1] if lasting else None)


def fix_unowned_session(
    locks: ModuleLocks,
    session: Resource,
    failures: Sequence[PathEnd],
    *,
    closes_on_errors: bool = False,
) -> Fix:
    """
    Return the fix for a session that nothing closes, although its lock outlives the function.

    Args:
        failures: The error paths that leave it open.
        closes_on_errors: Whether the error paths depend on a deferred Close that has to go.
    """
    function = session.function
    package = locks.module.package_of(function.file)
    warning = _NOT_WHILE_HELD.format(function=function.name)
    if is_cached(session):
        return Fix(
            "Close the session at shutdown. Other locks share it, so do not close it sooner."
        )
    holds = locks.holds_in(function)
    if not any(hold.is_kept or closes_on_errors for hold in holds):
        # The lock may be acquired more than once, so its release must not close the session.
        return Fix(
            "Keep the session with what uses it, and close it when that is no longer needed. "
            + _NOT_WHILE_USED.format(function=function.name)
        )
    places = [f"wherever {function.name} fails"] if closes_on_errors else []
    if failures:
        places.append(
            f"where {called_name(holds[0].call)} fails ({_format_exits(function, failures)})"
        )
    unlock = find_unlock(locks, package, function)
    if unlock is None:
        places.append("wherever the lock is released")
    else:
        where = f"line {first_line(unlock.call)}"
        if unlock.function.file is not function.file:
            where = f"{unlock.function.file.path}:{first_line(unlock.call)}"
        inner = called_name(unlock.call)
        if inner == unlock.function.name:
            inner = node_text(get_field(unlock.call, "function"))
        name = unlock.function.name
        if unlock.function.outermost is function:
            is_started = find_statement(unlock.function.node).type == "go_statement"
            name = "its goroutine" if is_started else "the function that it returns,"
        places.append(f"in {name} after {inner} ({where}), even if that fails")
    advice = f"Close {'the session' if closes_on_errors else 'it'} {', and '.join(places)}."
    return Fix(advice if closes_on_errors else f"{advice} {warning}")


def find_unlock(locks: ModuleLocks, package: Package, function: Function) -> OpeningCall | None:
    """Return the call that releases the lock that a helper hands out, if there is only one."""
    helper = locks.helpers.get(function)
    if helper is not None:
        method = helper.releases[0].method or helper.releases[0].handle.path
    else:
        types = locks.module.types
        owners = [*types.result_types(function.file, function.node), types.receiver_of(function)]
        methods = (find_release_method(package, owner, function.name) for owner in owners)
        method = next(filter(None, methods), "")
    calls = [
        OpeningCall(call, releaser)
        for releaser in (
            package.find_functions(method) if method else find_releasing_literals(package, function)
        )
        for call in (() if releaser.file.is_test else releaser.calls)
        if ReleaseEffect.UNLOCKS in find_call_ending(package, call, releaser)
    ]
    return calls[0] if len(calls) == 1 else None


def _format_close(session: Resource) -> str:
    """Return the Go call that closes a session; empty if the function has no plain name for it."""
    is_plain = session.source is None or any(
        handle.root == str(session.index) and not handle.path and handle.kind == "session"
        for handle in session.caller_handles
    )
    name = node_text(session.target)
    return f"{name}.Close()" if is_plain and name not in ("", "_") else ""


def _format_exits(function: Function, ends: Iterable[PathEnd]) -> str:
    return _format_lines(first_line(end.step.node or closing_brace(function)) for end in ends)


def _format_lines(numbers: Iterable[int]) -> str:
    *others, last = map(str, sorted(set(numbers)))
    return f"lines {', '.join(others)} and {last}" if others else f"line {last}"
