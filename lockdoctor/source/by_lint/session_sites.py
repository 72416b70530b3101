"""Builds the session map: for each call that creates a session, what its function does with it."""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace
from tree_sitter import Node

from lockdoctor.lint.findings import SESSION_LEAK_RULES, Cause, LintRule, Violation
from lockdoctor.lint.go.call_sites import OpeningCall
from lockdoctor.lint.go.dataflow import RELEASE_CALL
from lockdoctor.lint.go.holds import CriticalSection
from lockdoctor.lint.go.packages import Package
from lockdoctor.lint.go.resources import Resource, find_release_handles, trace_paths
from lockdoctor.lint.go.scopes import FUNCTION_NODES, Function, GoFile
from lockdoctor.lint.go.states import Fate, PathEnd
from lockdoctor.lint.go.syntax import get_field, is_within, node_text, walk_ancestors
from lockdoctor.lint.lock_names.name_flow import NameFlow
from lockdoctor.lint.lock_names.name_patterns import NamePattern
from lockdoctor.source.by_lint.caller_sites import LockCallers
from lockdoctor.source.by_lint.session_map import FileOutline, FunctionSpan, SessionSite

_MAIN_PACKAGE = re.compile(rb"^package main\b", re.MULTILINE)


def find_session_sites(callers: LockCallers) -> list[SessionSite]:
    """Return a site for each NewSession call, and for each call of a helper that makes one."""
    analysis = callers.analysis
    ignored = {entry.finding for entry in analysis.ignored}
    findings = (*analysis.findings, *analysis.superseded, *ignored)
    leaks = [finding for finding in findings if finding.rule in SESSION_LEAK_RULES]
    # A call is ruled out by its names, which can make another call a likely leak.
    flow = NameFlow(analysis.module, is_strict=True)
    sites = {
        site.place: site
        for ownership in analysis.ownership
        for site in _describe_sessions(ownership.package, ownership.sessions, leaks, ignored, flow)
    }
    for call in callers.sites:
        if call.helpers and call.shares_session is False:
            names = _select_known(callers.find_names(call, flow))
            sites[call.place] = _describe_helper_call(call, names, leaks, ignored)
    followed = {helper.id for helper in analysis.locks.helpers if callers.is_followed(helper)}
    owners = {
        call.function.id
        for call in callers.sites
        if analysis.locks.is_in_helper(call) and call.shares_session is False
    }
    return [
        replace(site, is_in_helper=True, escapes=False, lock_escapes=False)
        if site.function_id in followed & owners
        else site
        for site in sites.values()
    ]


def _describe_helper_call(
    call: CriticalSection,
    names: tuple[NamePattern, ...],
    leaks: Sequence[Violation],
    ignored: Collection[Violation],
) -> SessionSite:
    """Describe a call of a lock helper whose session begins and ends with the lock."""
    findings = tuple(leak for leak in leaks if leak.place == call.place)
    is_deliberate = any(finding in ignored for finding in findings)
    escapes = is_deliberate or call.is_handed_on or not (call.is_released or findings)
    return SessionSite(
        place=call.place,
        function=call.function.name,
        function_id=call.function.id,
        is_closure=call.function.node.type == "func_literal",
        open_lines=_find_open_lines(call.resource),
        closes=call.is_released,
        unlocks=call.is_released,
        escapes=escapes,
        lock_escapes=escapes,
        lock_names=names,
        release=call.release_name,
        leaks=() if is_deliberate else findings,
    )


def _describe_sessions(
    package: Package,
    sessions: Sequence[Resource],
    leaks: Sequence[Violation],
    ignored: Collection[Violation],
    flow: NameFlow,
) -> Iterator[SessionSite]:
    """
    Yield a site for each of a package's sessions.

    Args:
        sessions: The NewSession calls, and the calls of helpers that return their session.
        leaks: The findings that can explain an open session.
        ignored: The findings that an ignore comment suppresses.
    """
    locks = package.constructors
    for session in sessions:
        function = session.function
        if function.file.is_test:
            continue
        release = find_release_handles(package, session)
        ends = trace_paths(package, session, release.handles, {})
        own_locks = [lock for lock in locks if _is_in_function(lock, function)]
        findings = _select_findings(session, leaks)
        is_deliberate = any(finding in ignored for finding in findings)
        stays_open = any(end.fate is not Fate.CLOSED for end in ends)
        yield SessionSite(
            place=session.place,
            function=function.name,
            function_id=function.id,
            is_closure=function.node.type == "func_literal",
            open_lines=_find_open_lines(session),
            closes=any(end.fate is Fate.CLOSED for end in ends),
            unlocks=RELEASE_CALL.search(node_text(function.node)) is not None,
            escapes=is_deliberate
            or function in function.file.too_complex
            or (release.ends_by_itself and stays_open)
            or any(_is_handed_on(package, session, end, sessions) for end in ends),
            # A function without locks of its own may pass its session to any of the others.
            lock_escapes=any(map(_does_lock_escape, own_locks or locks)),
            lock_names=_find_lock_names(session, own_locks, flow),
            leaks=() if is_deliberate else findings,
        )


def outline_files(
    files: Sequence[GoFile], locking: Collection[GoFile]
) -> Iterator[tuple[str, FileOutline]]:
    """Yield the outlines of one directory's files, if it is a program or uses sessions or locks."""
    files = [file for file in files if not file.is_test]
    if not any(f.can_leak or f in locking or _MAIN_PACKAGE.search(f.source) for f in files):
        return
    for file in files:
        functions = tuple(
            _outline_function(file, node)
            for node in file.root.named_children
            if node.type in FUNCTION_NODES
        )
        lines = tuple(file.source.decode(errors="replace").replace("\r\n", "\n").split("\n"))
        is_main = _MAIN_PACKAGE.search(file.source) is not None
        yield file.path, FileOutline(is_main=is_main, functions=functions, lines=lines)


def _outline_function(file: GoFile, node: Node) -> FunctionSpan:
    keywords = file.find_nodes(rb"\b(func) ?\(", node.start_byte, node.end_byte)
    literals = tuple(
        _line_range(literal)
        for literal in (keyword.parent for keyword in keywords)
        if literal is not None and literal.type == "func_literal"
        if all(outer.type != "func_literal" for outer in walk_ancestors(literal))
    )
    return FunctionSpan(node_text(get_field(node, "name")), _line_range(node), literals)


def _line_range(node: Node) -> range:
    return range(node.start_point[0] + 1, node.end_point[0] + 2)


def _is_in_function(call: OpeningCall, function: Function) -> bool:
    return call.function.file is function.file and is_within(call.call, function.node)


def _find_open_lines(session: OpeningCall) -> range:
    """Return the lines after the call. In a loop, the previous session can be open before it."""
    first = _line_range(session.call).stop
    for node in walk_ancestors(session.call, session.function.node):
        if node.type == "for_statement":
            first = _line_range(node).start
    return range(first, _line_range(session.function.node).stop)


def _select_findings(session: Resource, leaks: Iterable[Violation]) -> tuple[Violation, ...]:
    """Return the findings at a session's call, then those on the locks acquired after it."""
    place, lines = session.place, _find_open_lines(session)
    findings = [
        finding
        for finding in leaks
        if finding.place.file == place.file and finding.cause is not Cause.EXITS
        if finding.place == place
        or (finding.rule is LintRule.LOCK_NOT_RELEASED and finding.place.line in lines)
    ]
    return tuple(sorted(findings, key=lambda finding: finding.place != place))


def _is_handed_on(
    package: Package, session: Resource, end: PathEnd, sessions: Iterable[Resource]
) -> bool:
    """
    Return whether a path gives the session to code that may keep it.

    A helper that only returns it does not, if every caller is known and so is a site itself.
    """
    if end.fate is not Fate.STORED:
        return end.fate is Fate.ESCAPED
    function = session.function
    is_only_returned = all(handle.root.isdigit() for handle in end.surviving_handles)
    if not is_only_returned or function.name[:1].isupper() or function.node.type == "func_literal":
        return True
    callers = sum(other.inner is session for other in sessions)
    pattern = rb"\b" + re.escape(function.name.encode()) + rb"\b"
    mentions = sum(
        node.type.endswith("identifier")
        for file in package.files
        if not file.is_test
        for node in file.find_nodes(pattern)
    )
    return mentions > callers + 1  # the one other mention is its declaration


def _does_lock_escape(lock: OpeningCall) -> bool:
    """Return whether a new Mutex or Election is used for anything but calls in its function."""
    target = lock.target
    if target is None:
        parent = lock.call.parent
        return parent is None or parent.type not in {"selector_expression", "expression_statement"}
    if target.type != "identifier" or target.parent is None or target.parent.parent is None:
        return True
    is_declared_here = target.parent.parent.type == "short_var_declaration"
    return not is_declared_here or any(
        not _is_local_call(use) or _is_in_goroutine_or_callback(use, lock.function)
        for use in lock.function.find_uses(node_text(target))
        if use != target
    )


def _is_local_call(use: Node) -> bool:
    """Return whether a use calls a lock's method, and gives the caller no way to release it."""
    call = use.parent and use.parent.parent
    if call is None or get_field(call, "function", "operand") != use:
        return False  # also a method value, as in `return mutex.Unlock`
    statement = call.parent and call.parent.parent
    is_returned = statement is not None and statement.type == "return_statement"
    return not (is_returned and node_text(get_field(use.parent, "field")) == "Key")


def _is_in_goroutine_or_callback(use: Node, function: Function) -> bool:
    """Return whether a use can run after its function has returned, as a deferred one cannot."""
    is_in_literal = False
    for node in walk_ancestors(use, function.node):
        if node.type == "go_statement":
            return True
        is_in_literal = node.type != "defer_statement" and (
            is_in_literal or node.type == "func_literal"
        )
    return is_in_literal


def _find_lock_names(
    session: Resource, locks: Sequence[OpeningCall], flow: NameFlow
) -> tuple[NamePattern, ...]:
    """Return the names of a session's locks; nothing if any is unknown."""
    if session.target is None or session.source is not None:
        return ()
    arguments = [get_field(lock.call, "arguments") for lock in locks]
    for use in session.function.find_uses(node_text(session.target)):
        is_method_call = use.parent is not None and use.parent.type == "selector_expression"
        if use != session.target and not is_method_call and use.parent not in arguments:
            return ()  # other code gets the session, and may lock any name
    return _select_known(
        [name for lock in locks for name in flow.find_names([(lock.function, lock.call)])]
    )


def _select_known(names: Sequence[NamePattern]) -> tuple[NamePattern, ...]:
    return tuple(names) if all(name.known_chars for name in names) else ()
