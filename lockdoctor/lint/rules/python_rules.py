"""Lint rules for etcd3 and etcd3gw locks in Python code."""

import ast
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.lint.findings import Cause, Fix, LintRule, Place, Related, Role, Severity, Violation
from lockdoctor.lint.lock_names.name_patterns import NamePattern
from lockdoctor.lint.lock_names.python_names import (
    NameParameter,
    Variables,
    find_lock_name,
    find_name_parameter,
)
from lockdoctor.lint.messages import format_fix
from lockdoctor.lint.python_sharing import PythonFile, Sharing, has_decorator, index_reads
from lockdoctor.lint.python_syntax import UNPARSABLE, list_imports, parse_python
from lockdoctor.lint.release_facts import HANDED_ON, NO_FACT, NOT_RELEASED, Handling, ReleaseFact

_CLIENT = re.compile(r"etcd3(gw)?\b")
_SAFE_CALL = re.compile(
    r"print|.*\.(debug|info|warn|warning|error|exception|critical|log)|traceback\.\w+"
    r"|time\.(time|monotonic|perf_counter)|((threading|asyncio)\.)?(Event|Thread|Timer)"
)
"""Calls that are assumed not to raise. Correct code makes them between `acquire` and `try`."""
_HEARTBEAT_CALL = re.compile(r".*(Thread|Timer|\.(start|set|cancel|join|submit|create_task))")
"""Calls that start or stop a heartbeat. If the lock has one, these are assumed not to raise."""
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Module)
_EXITS = (ast.Return, ast.Raise)
_TRIES = (ast.Try, ast.TryStar)
_BLOCKS = (ast.For, ast.AsyncFor, ast.While, ast.With, ast.AsyncWith)
_JUMPS = (*_EXITS, ast.Continue, ast.Break)
_RELEASED_BY_WITH = ReleaseFact(Handling.DEFERRED, "a `with` block releases it")
_RELEASED_BY_FINALLY = ReleaseFact(Handling.DEFERRED, "a `finally` block releases it")
_Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Module


class PythonLock(Struct, frozen=True, kw_only=True):
    """A call that creates a lock, such as `client.lock(NAME)`."""

    place: Place
    function: str
    function_lines: range
    name: NamePattern
    """Without the `/locks/` that the client puts before it."""
    acquired_at: Place | None
    """The `acquire` call at which a leak of this lock is reported, if there is one."""
    parameter: NameParameter | None
    """The parameter that is the name, if the function is a helper such as `held(name)`."""
    release_fact: ReleaseFact


def uses_etcd(source: bytes) -> bool:
    """Return whether a file imports a client, or mentions one and cannot be parsed."""
    try:
        return b"etcd3" in source and any(map(_CLIENT.match, list_imports(parse_python(source))))
    except UNPARSABLE:
        return True


def list_lock_calls(path: str, source: bytes, modules: set[str]) -> list[Place]:
    """Return the calls such as `client.lock(NAME)` in a file, if it imports one of some modules."""
    tree = parse_python(source)
    if all(modules.isdisjoint(name.split(".")) for name in list_imports(tree)):
        return []
    return [Place(path, call.lineno) for call in _find_calls(tree, ".lock")]


def check_python(
    path: str, source: bytes, only: Collection[tuple[int, int]] | None = None
) -> tuple[list[Violation], dict[Place, bool], list[PythonLock]]:
    """
    Return the findings in one Python file, whether each of its locks was followed, and the locks.

    Args:
        only: The line and offset of each call that creates an etcd lock, if others may not.

    Raises:
        SyntaxError: The file is not valid Python.
    """
    tree = parse_python(source)
    constructors, lines = _find_lock_constructors(tree), source.splitlines()
    if only is not None:
        constructors = {call for call in constructors if (call.lineno, call.col_offset) in only}
    findings: list[Violation] = []
    locks: list[PythonLock] = []
    followed = {node.context_expr for node in ast.walk(tree) if isinstance(node, ast.withitem)}
    facts = dict.fromkeys(followed, _RELEASED_BY_WITH)
    file = PythonFile(tree, Variables(tree))
    for function in ast.walk(tree):
        if isinstance(function, _FUNCTIONS):
            first_line = getattr(function, "lineno", 0)
            scope = _Scope(path, lines, getattr(function, "name", ""), first_line)
            uses, variables = _VariableUses(file, function), (Variables(function), file.variables)
            acquired_at: dict[ast.expr, Place] = {}
            for name, assigned in _find_lock_variables(function, constructors).items():
                tracker = _LockTracker(scope, uses, name)
                findings += tracker.analyze()
                facts[assigned[-1]] = tracker.describe_release()
                if tracker.acquire_call is not None:
                    followed.add(assigned[-1])  # the tracker takes a variable for a single lock
                    acquired_at |= dict.fromkeys(assigned, scope.locate(tracker.acquire_call))
            findings += _check_with_blocks(scope, function, constructors)
            locks += (
                PythonLock(
                    place=scope.locate(call),
                    function=scope.function,
                    function_lines=range(first_line, getattr(function, "end_lineno", 0) + 1),
                    name=find_lock_name(call, variables),
                    acquired_at=acquired_at.get(call),
                    parameter=find_name_parameter(call, function),
                    release_fact=facts.get(call, NO_FACT),
                )
                for call in _walk_body(function.body)
                if isinstance(call, ast.Call) and call in constructors
            )
    return findings, {Place(path, call.lineno): call in followed for call in constructors}, locks


class _Scope(Struct, frozen=True):
    """The file and function being linted, which is what a finding needs besides its call."""

    path: str
    lines: Sequence[bytes]
    function: str
    function_line: int

    def locate(self, call: ast.Call) -> Place:
        before = self.lines[call.lineno - 1][: call.col_offset]
        return Place(self.path, call.lineno, len(before.decode(errors="replace")) + 1)

    def finding(
        self,
        call: ast.Call,
        rule: LintRule,
        severity: Severity,
        why: Cause,
        exits: Iterable[tuple[int, Role]] = (),
    ) -> Violation:
        """Build a finding at a call, with up to three leaking `exits` as related locations."""
        line = self.lines[call.lineno - 1]
        name = ast.unparse(call.func)
        # Almost any call can raise, so a return says more.
        listed = sorted(exits, key=lambda pair: pair[1] is Role.RAISES)[:3]
        return Violation(
            rule=rule,
            severity=severity,
            place=self.locate(call),
            cause=why,
            call=name,
            function=self.function,
            function_id=(self.path, self.function, self.function_line),
            source=line.decode(errors="replace"),
            width=len(name),
            related=tuple(
                Related(Place(self.path, number), role) for number, role in sorted(listed)
            ),
        )


def _find_lock_constructors(tree: ast.Module) -> set[ast.expr]:
    """Return the calls that create a lock, such as `client.lock(NAME)` and `etcd3.Lock(NAME)`."""
    imports = [node for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)]
    clients = [node for node in imports if _CLIENT.match(node.module or "")]
    names = {
        name.asname or name.name for node in clients for name in node.names if name.name == "Lock"
    }
    return _find_calls(tree, ".lock", "etcd3.Lock", "locks.Lock", "lock.Lock", names=names)


def _find_calls(tree: ast.Module, *suffixes: str, names: Collection[str] = ()) -> set[ast.expr]:
    """Return the calls with arguments whose function has one of some names or endings."""
    return {
        node
        for node in ast.walk(tree)
        if isinstance(node, ast.Call)
        and (node.args or node.keywords)
        and ((name := ast.unparse(node.func)) in names or name.endswith(suffixes))
    }


def _check_with_blocks(
    scope: _Scope, function: _Function, constructors: set[ast.expr]
) -> Iterator[Violation]:
    """Yield a warning for each `with` on a lock, whose block runs even if `acquire` fails."""
    for node in _walk_body(function.body):
        if isinstance(node, ast.With) and "is_acquired" not in ast.unparse(node):
            for call in (item.context_expr for item in node.items):
                if isinstance(call, ast.Call) and call in constructors:
                    rule, severity = LintRule.IGNORED_LOCK_ERROR, Severity.WARNING
                    yield scope.finding(call, rule, severity, Cause.ENTERED)


def _walk_body(body: Sequence[ast.stmt]) -> Iterator[ast.AST]:
    """Yield the nodes of statements, without descending into nested functions and classes."""
    todo: list[ast.AST] = list(body)
    while todo:
        node = todo.pop()
        yield node
        if not isinstance(node, (*_FUNCTIONS, ast.Lambda, ast.ClassDef)):
            todo += ast.iter_child_nodes(node)


def _is_failure_path(node: ast.AST, *, after_line: int) -> bool:
    """Return whether a node is an exception handler, or an `if` after a line that exits early."""
    if isinstance(node, ast.If):
        return node.lineno > after_line and not node.orelse and isinstance(node.body[-1], _EXITS)
    return isinstance(node, ast.ExceptHandler)


def _can_time_out(acquire: ast.Call) -> bool:
    timeouts = [*acquire.args, *(word.value for word in acquire.keywords if word.arg == "timeout")]
    return not timeouts or ast.unparse(timeouts[0]) != "None"


def _catches_all(handler: ast.ExceptHandler) -> bool:
    return handler.type is None or ast.unparse(handler.type) in {"Exception", "BaseException"}


def _find_lock_variables(
    function: _Function, constructors: set[ast.expr]
) -> dict[str, list[ast.expr]]:
    """Return the calls that create an etcd lock, by the variable that a function assigns it to."""
    calls: dict[str, list[ast.expr]] = {}
    for node in _walk_body(function.body):
        if isinstance(node, ast.Assign | ast.AnnAssign) and node.value in constructors:
            for target in _list_targets(node):
                if isinstance(target, ast.Name):
                    calls.setdefault(target.id, []).append(node.value)
    return calls


def _list_targets(assignment: ast.Assign | ast.AnnAssign) -> Sequence[ast.expr]:
    return assignment.targets if isinstance(assignment, ast.Assign) else [assignment.target]


@dataclass
class _VariableUses:
    """How a function uses its variables, indexed once for all of its locks."""

    file: PythonFile
    function: _Function

    @cached_property
    def method_calls(self) -> dict[str, list[tuple[str, ast.Call]]]:
        """For each variable, the name and node of each method call on it."""
        calls: dict[str, list[tuple[str, ast.Call]]] = defaultdict(list)
        for node in _walk_body(self.function.body):
            match node:
                # `lock.lease.revoke()` and `client.revoke_lease(lock.lease.id)` free the lock too.
                case ast.Call(
                    ast.Attribute(ast.Attribute(ast.Name(variable), "lease"), "revoke")
                ) | ast.Call(
                    ast.Attribute(attr="revoke_lease"),
                    [ast.Attribute(ast.Attribute(ast.Name(variable), "lease"), "id")],
                ):
                    calls[variable].append(("release", node))
                case ast.Call(ast.Attribute(ast.Name(variable), method)):
                    calls[variable].append((method, node))
        return calls

    @cached_property
    def reads(self) -> dict[str, list[ast.Name]]:
        return index_reads(self.function)

    def is_outer(self, name: str) -> bool:
        """Return whether the function declares a variable `global` or `nonlocal`."""
        nodes = _walk_body(self.function.body)
        return any(isinstance(n, ast.Global | ast.Nonlocal) and name in n.names for n in nodes)

    def is_released_elsewhere(self, name: str) -> bool:
        """Return whether other code in the file releases a `global` or `nonlocal` lock."""
        scopes = (node for node in ast.walk(self.file.tree) if isinstance(node, _FUNCTIONS))
        others = (_VariableUses(self.file, node) for node in scopes if node is not self.function)
        return self.is_outer(name) and any(
            other.is_outer(name) or not other.has_local(name)
            for other in others
            if any(method == "release" for method, _ in other.method_calls[name])
        )

    def has_local(self, name: str) -> bool:
        """Return whether a function binds a name, which hides a variable of its module."""
        return self.function is not self.file.tree and name in Variables(self.function).values

    @cached_property
    def is_fixture(self) -> bool:
        """Whether it is a pytest fixture, which pytest resumes normally even after a failure."""
        return has_decorator(self.function, "fixture")


@dataclass
class _LockTracker:
    """Tracks one lock variable through a function, to find paths that leave it held."""

    scope: _Scope
    uses: _VariableUses
    name: str
    acquire_call: ast.Call | None = None
    """The most recent `acquire` call seen; None if the lock is not followed."""
    leaks: dict[int, Role] = field(default_factory=dict)
    """The lines that can leave the function while the lock is held, and how."""
    has_leaking_exit: bool = False
    """Whether any of those lines is a `return` or `raise` statement."""

    def analyze(self) -> Iterator[Violation]:
        """Yield findings for an ignored `acquire` result, and for exits without a release."""
        calls, body = self.uses.method_calls[self.name], self.uses.function.body
        acquired = [call for method, call in calls if method == "acquire"]
        if not acquired:
            return
        is_checked = any(method == "is_acquired" for method, _ in calls)
        for call in acquired:
            is_ignored = isinstance(self.uses.file.parents[call], ast.Expr) and not is_checked
            if is_ignored and _can_time_out(call):
                yield self.scope.finding(
                    call, LintRule.IGNORED_LOCK_ERROR, Severity.ERROR, Cause.RESULT
                )
        if not self._must_release():
            return
        if self._walk_statements(body, held=False, guarded=False):
            self.leaks[body[-1].end_lineno or body[-1].lineno] = Role.LEAVES
        if self.leaks and self._only_prepares_for_try():
            self.acquire_call = None
        if self.leaks and self.acquire_call is not None:
            # These clients send no keepalives, so the lease expires unless a heartbeat is running.
            # The path may have stopped the heartbeat, so that case is only a warning too.
            rule, severity = LintRule.LOCK_NOT_RELEASED, Severity.WARNING
            why = Cause.REFRESHED if self._heartbeat_uses else Cause.EXPIRES
            found = self.scope.finding(self.acquire_call, rule, severity, why, self.leaks.items())
            yield replace(found, fix=self._add_condition(found)) if self._may_be_kept else found

    @cached_property
    def _may_be_kept(self) -> bool:
        """Whether the function looks like a `start`, which releases its lock only if it fails."""
        calls = self.uses.method_calls[self.name]
        acquired_at = min(call.lineno for method, call in calls if method == "acquire")
        releases = {call for method, call in calls if method == "release"}
        if not releases:
            return self.uses.is_outer(self.name)
        return releases <= self._list_calls_on_failure(after_line=acquired_at)

    def _add_condition(self, finding: Violation) -> Fix:
        advice, function = format_fix(finding), self.scope.function or "the program"
        text = f"If the lock should end with {function}, {advice[0].lower()}{advice[1:]}"
        return Fix(text, is_conditional=True)

    @cached_property
    def _is_handed_on(self) -> bool:
        """Whether other code may release the lock, such as the `stop` that goes with a `start`."""
        if Sharing.MAY_RELEASE in self._sharing.values():
            return True
        return self._may_be_kept and self.uses.is_released_elsewhere(self.name)

    def _list_calls_on_failure(self, *, after_line: int) -> set[ast.Call]:
        """Return the calls on the lock in exception handlers, and in early exits after a line."""
        return {
            call
            for node, calls in self._calls_in.items()
            if _is_failure_path(node, after_line=after_line)
            for _, call in calls
        }

    def describe_release(self) -> ReleaseFact:
        """Return the one fact about the release, after `analyze`; NO_FACT unless one is certain."""
        if any(isinstance(self.uses.file.parents[use], ast.withitem) for use in self._sharing):
            return _RELEASED_BY_WITH
        methods = {method for method, _ in self.uses.method_calls[self.name]}
        if "acquire" not in methods:
            return NO_FACT
        blocks = (node for node in self._calls_in if isinstance(node, _TRIES))
        if cleanup := [
            step for block in blocks for step in block.finalbody if self._releases([step])
        ]:
            # A release that is nested in the block, such as under an `if`, may not run.
            is_certain = any(isinstance(step, ast.Expr) for step in cleanup)
            return _RELEASED_BY_FINALLY if is_certain else NO_FACT
        if self._is_handed_on:
            return HANDED_ON
        if "release" not in methods:
            return NOT_RELEASED
        if Role.RAISES in self.leaks.values():
            return ReleaseFact(Handling.NOT_DEFERRED, "an exception skips its release")
        return NO_FACT

    @cached_property
    def _sharing(self) -> dict[ast.Name, Sharing]:
        """What each use of the lock lets other code do with it."""
        file, function = self.uses.file, self.uses.function
        return {use: file.classify_use(use, function) for use in self.uses.reads[self.name]}

    @cached_property
    def _heartbeat_uses(self) -> set[ast.Name]:
        return {use for use, sharing in self._sharing.items() if sharing is Sharing.HEARTBEAT}

    @cached_property
    def _shared_at(self) -> list[int]:
        """The lines that give other code access to the lock."""
        return [use.lineno for use, how in self._sharing.items() if how is not Sharing.NONE]

    def _only_prepares_for_try(self) -> bool:
        """
        Return whether the leaks are just calls before a `try` whose `finally` releases the lock.

        Correct code starts its heartbeat there, in more ways than `_is_safe` can recognize, or
        records a metric. Only a lock that no other code uses is reported for such calls.
        """
        if self.has_leaking_exit or not self._shared_at:
            return False
        blocks = (node for node in self._calls_in if isinstance(node, _TRIES))
        last_leak = max(self.leaks)
        return any(block.lineno > last_leak and self._releases(block.finalbody) for block in blocks)

    def _must_release(self) -> bool:
        """Return whether this function, and no other code, is responsible for the release."""
        if self._is_handed_on:
            return False
        if not self._shared_at:
            return True
        first_shared_at = min(self._shared_at)
        # A leader starts a heartbeat and returns, to keep the lock for the life of the process. It
        # releases the lock only if its startup fails, and a `finally` would end its leadership.
        on_failure = self._list_calls_on_failure(after_line=first_shared_at)
        return any(
            method == "release" and call.lineno >= first_shared_at and call not in on_failure
            for method, call in self.uses.method_calls[self.name]
        )

    @cached_property
    def _calls_in(self) -> dict[ast.AST, list[tuple[str, ast.Call]]]:
        """For each node that contains method calls on the lock, their names and nodes."""
        calls: dict[ast.AST, list[tuple[str, ast.Call]]] = {}
        # `_walk_body` goes backward through the source.
        for method, call in reversed(self.uses.method_calls[self.name]):
            node: ast.AST = call
            while node is not self.uses.function:
                calls.setdefault(node, []).append((method, call))
                node = self.uses.file.parents[node]
        return calls

    def _releases(self, body: Sequence[ast.stmt]) -> bool:
        calls = (call for statement in body for call in self._calls_in.get(statement, ()))
        return any(method == "release" for method, _ in calls)

    def _walk_statements(self, body: Sequence[ast.stmt], *, held: bool, guarded: bool) -> bool:
        """
        Walk statements, record the leaks, and return whether the lock is held afterwards.

        Args:
            held: Whether the lock is held before the first statement.
            guarded: Whether an enclosing `finally` block releases the lock.
        """
        for statement in body:
            if not (held or statement in self._calls_in or isinstance(statement, _EXITS)):
                continue  # it can neither acquire the lock nor leak it
            held = self._walk_statement(statement, held=held, guarded=guarded)
            if isinstance(statement, _EXITS):
                if held and not guarded:
                    self.has_leaking_exit = True
                    is_return = isinstance(statement, ast.Return)
                    self.leaks[statement.lineno] = Role.LEAVES if is_return else Role.RAISES
                return False
        return held

    def _walk_statement(self, statement: ast.stmt, *, held: bool, guarded: bool) -> bool:
        if isinstance(statement, ast.If):
            return self._walk_if(statement, held=held, guarded=guarded)
        if isinstance(statement, ast.Match):
            return self._walk_match(statement, held=held, guarded=guarded)
        if isinstance(statement, _TRIES):
            return self._walk_try(statement, held=held, guarded=guarded)
        if isinstance(statement, _BLOCKS):
            return self._walk_statements(statement.body, held=held, guarded=guarded)
        if isinstance(statement, (*_FUNCTIONS, ast.ClassDef)):
            return held
        if held and not guarded and self._can_raise(statement):
            self.leaks[statement.lineno] = Role.RAISES
        return self._apply_calls(statement, held=held)

    @cached_property
    def acquire_results(self) -> set[str]:
        """The expressions that show whether the lock was acquired."""
        return {
            ast.unparse(target)
            for node in self._calls_in
            if isinstance(node, ast.Assign | ast.AnnAssign)
            for target in _list_targets(node)
        } | {f"{self.name}.is_acquired()"}

    def _can_raise(self, statement: ast.stmt) -> bool:
        """Return whether a statement yields, or makes a call that is likely to fail sometimes."""
        own = {call for _, call in self._calls_in.get(statement, ())}
        for node in _walk_body([statement]):
            # An exception in the caller's `with` block is raised at the `yield`, and so is
            # GeneratorExit when a caller leaves its loop early.
            if isinstance(node, ast.Yield | ast.YieldFrom) and not self.uses.is_fixture:
                return True
            if isinstance(node, ast.Call) and node not in own and not self._is_safe(node):
                return True
        return False

    def _is_safe(self, call: ast.Call) -> bool:
        """Return whether a call only logs, reads a clock, or starts or stops the heartbeat."""
        name = ast.unparse(call.func)
        if _SAFE_CALL.fullmatch(name):
            return True
        if self._heartbeat_uses and _HEARTBEAT_CALL.fullmatch(name):
            return True
        return not self._heartbeat_uses.isdisjoint(call.args)

    def _apply_calls(self, node: ast.AST, *, held: bool) -> bool:
        """Return whether the lock is held after the `acquire` and `release` calls in a node."""
        for method, call in self._calls_in.get(node, ()):
            if method == "acquire":
                self.acquire_call, held = call, True
            elif method == "release":
                held = False
        return held

    def _walk_if(self, statement: ast.If, *, held: bool, guarded: bool) -> bool:
        """Walk both branches of an `if`, and return whether the lock is held afterwards."""
        after = self._apply_calls(statement.test, held=held)
        is_negated = isinstance(statement.test, ast.UnaryOp)
        tested = (
            statement.test.operand if isinstance(statement.test, ast.UnaryOp) else statement.test
        )
        # If the condition is the result of `acquire`, only its success branch holds the lock.
        tests_acquire = (after and not held) or ast.unparse(tested) in self.acquire_results
        held_after_body = self._walk_statements(
            statement.body, held=after and not (tests_acquire and is_negated), guarded=guarded
        )
        held_after_else = self._walk_statements(
            statement.orelse, held=after and not (tests_acquire and not is_negated), guarded=guarded
        )
        body_exits = isinstance(statement.body[-1], _JUMPS)
        return held_after_else if body_exits else held_after_body and held_after_else

    def _walk_match(self, statement: ast.Match, *, held: bool, guarded: bool) -> bool:
        """Walk each case of a `match`, and return whether the lock is held afterwards."""
        before = self._apply_calls(statement.subject, held=held)
        if before and (not held or ast.unparse(statement.subject) in self.acquire_results):
            # The patterns test the result of `acquire`, so it is unknown which cases hold the lock.
            self.acquire_call = None
            return False
        bodies = [case.body for case in statement.cases]
        after = [self._walk_statements(body, held=before, guarded=guarded) for body in bodies]
        # As after an `if`, the lock is held only if it is after every case that goes on.
        going_on = [
            is_held
            for is_held, body in zip(after, bodies, strict=True)
            if not isinstance(body[-1], _JUMPS)
        ]
        return all(going_on) if going_on else before

    def _recovers(self, handler: ast.ExceptHandler, *, is_still_held: bool) -> bool:
        """
        Return whether a handler releases the lock, or continues to the code that must release it.

        Args:
            is_still_held: Whether the lock is held after the `try` statement if nothing raises.
        """
        # `except Exception: lock.release(); raise` does the job of a `finally` block. A release
        # that is nested in the handler, such as under an `if`, may not run.
        if self._releases([step for step in handler.body if isinstance(step, ast.Expr)]):
            return True
        return is_still_held and not any(isinstance(node, _JUMPS) for node in ast.walk(handler))

    def _walk_try(self, statement: ast.Try | ast.TryStar, *, held: bool, guarded: bool) -> bool:
        """Walk a `try` statement, and return whether the lock is held afterwards."""
        releases = self._releases(statement.finalbody)
        is_guarded = guarded or releases
        earlier_leaks = set(self.leaks)
        after = self._walk_statements(statement.body, held=held, guarded=is_guarded)
        is_still_held = after and not self._releases(statement.orelse)
        if any(map(_catches_all, statement.handlers)) and all(
            self._recovers(handler, is_still_held=is_still_held) for handler in statement.handlers
        ):
            self.leaks = {
                line: role
                for line, role in self.leaks.items()
                if line in earlier_leaks or role is not Role.RAISES
            }
        for handler in statement.handlers:
            self._walk_statements(handler.body, held=held, guarded=is_guarded)
        after = self._walk_statements(statement.orelse, held=after, guarded=is_guarded)
        return self._walk_statements(
            statement.finalbody, held=after and not releases, guarded=guarded
        )
