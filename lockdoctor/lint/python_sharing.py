"""What other code in a Python file can do with a lock that a function shares with it."""

import ast
import enum
from collections import defaultdict
from dataclasses import dataclass, field
from functools import cached_property

from lockdoctor.lint.lock_names.python_names import Variables
from lockdoctor.lint.lookups import cached_method, group_by

_Helper = ast.FunctionDef | ast.AsyncFunctionDef
_SCOPES = (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda, ast.ClassDef, ast.Module)

_READ_ONLY = frozenset({"is_acquired", "name", "ttl", "uuid", "remaining_ttl", "granted_ttl"})
"""Attributes of a lock or its lease. `key` and `id` are absent, since either can free the lock."""
_REVOKES = ("revoke", "revoke_lease")
_THREADS = ("Thread", "Timer")
"""These take a function as their second argument, and its arguments as a sequence or a dict."""
_RUNNERS = ("submit", "partial", "to_thread", "spawn")
"""These take a function, followed by its arguments."""


class Sharing(enum.IntEnum):
    """What a use of a lock lets other code do. Of several uses, the highest counts."""

    NONE = enum.auto()
    BORROWED = enum.auto()
    """Other code uses the lock, but neither releases it nor refreshes it in the background."""
    HEARTBEAT = enum.auto()
    """A thread, timer or callback refreshes the lock, and does not release it."""
    MAY_RELEASE = enum.auto()


@dataclass
class PythonFile:
    """A parsed file, indexed once to follow all of its locks into closures and helpers."""

    tree: ast.Module
    variables: Variables
    _visited: set[tuple[ast.arg, bool]] = field(default_factory=set)
    """The parameters that the current use has reached, and whether in the background."""

    @cached_property
    def parents(self) -> dict[ast.AST, ast.AST]:
        return {child: node for node in ast.walk(self.tree) for child in ast.iter_child_nodes(node)}

    @cached_property
    def _helpers(self) -> dict[str, list[_Helper]]:
        helpers = (node for node in ast.walk(self.tree) if isinstance(node, _Helper))
        return group_by(helpers, lambda helper: helper.name)

    def classify_use(self, use: ast.Name, owner: ast.AST) -> Sharing:
        """Classify one use of a lock's variable in `owner`, the function that acquires the lock."""
        self._visited.clear()
        if self._find_scope(use) is not owner:
            return self._follow(use, is_background=True)
        parent = self.parents[use]
        if isinstance(parent, ast.Yield) and has_decorator(owner, "contextmanager"):
            return Sharing.BORROWED  # the `with` block leaves the release to its context manager
        sharing = self._follow(use, is_background=False)
        if not isinstance(parent, ast.Attribute) or sharing is Sharing.HEARTBEAT:
            return sharing
        if parent.attr == "release" and not self._is_called(parent):
            return Sharing.MAY_RELEASE  # as in `stack.callback(lock.release)`
        return self._classify_lease(parent) if parent.attr == "lease" else Sharing.NONE

    @cached_property
    def _revoked_fields(self) -> set[str]:
        """The attributes in code that revokes a lease, such as `self.lease.revoke()`."""
        methods = filter(_names_revoke, self.parents)
        revokes = (self.parents[m] if isinstance(self.parents[m], ast.Call) else m for m in methods)
        nodes = (node for revoke in revokes for node in ast.walk(revoke))
        return {ast.unparse(node) for node in nodes if isinstance(node, ast.Attribute)}

    def _classify_lease(self, lease: ast.Attribute) -> Sharing:
        """Classify `lock.lease` by whether a caller or another method can revoke it."""
        user = self.parents[lease]
        if isinstance(user, ast.Attribute) and user.attr != "id":
            # `self.revoke = lock.lease.revoke` hands the release on. `lock.lease.ttl` does not.
            is_unused = isinstance(self.parents[user], ast.Expr)  # the call's () are missing
            is_handed_on = _names_revoke(user) and not (self._is_called(user) or is_unused)
            return self._classify_kept_lease(lease) if is_handed_on else Sharing.NONE
        while isinstance(user, ast.Attribute | ast.Tuple):
            user = self.parents[user]
        match user:
            case ast.Return():
                return Sharing.MAY_RELEASE
            case ast.Call(args=[first, *_]) if _names_revoke(first):
                return self._classify_kept_lease(lease)  # `partial(revoke_lease, lock.lease.id)`
            case ast.Assign([target, *_]) | ast.AnnAssign(target) if self._keeps_lease(target):
                return self._classify_kept_lease(lease)
        return Sharing.NONE

    def _classify_kept_lease(self, lease: ast.Attribute) -> Sharing:
        """Classify a lease that other code can revoke later."""
        statement: ast.AST = lease
        while not isinstance(statement, ast.stmt):
            statement = self.parents[statement]
        # If the same block releases the lock, the lease is kept only for a shutdown.
        is_released = ast.unparse(lease.value) in self._list_released(self.parents[statement])
        return Sharing.BORROWED if is_released else Sharing.MAY_RELEASE

    # Each use inside a target or a block would repeat the walk of it.
    @cached_method
    def _keeps_lease(self, target: ast.expr) -> bool:
        """Return whether assigning a lease to a target may let another method revoke it."""
        return _unpacks_into_fields(target) or ast.unparse(target) in self._revoked_fields

    @cached_method
    def _list_released(self, block: ast.AST) -> set[str]:
        """Return the expressions whose `release` is called in a statement's body."""
        nodes = (node for statement in getattr(block, "body", []) for node in ast.walk(statement))
        called = (node.func for node in nodes if isinstance(node, ast.Call))
        methods = (method for method in called if isinstance(method, ast.Attribute))
        return {ast.unparse(method.value) for method in methods if method.attr == "release"}

    def _follow(self, lock: ast.expr, *, is_background: bool) -> Sharing:
        """Classify an expression that is a lock or its lease, by the code around it."""
        match parent := self.parents[lock]:
            case ast.Attribute(attr="lease"):
                return self._follow(parent, is_background=is_background)
            case ast.Attribute(attr="refresh") if is_background or not self._is_called(parent):
                return Sharing.HEARTBEAT
            case ast.Attribute(attr=name) if name == "refresh" or name in _READ_ONLY:
                return Sharing.BORROWED
            case ast.Attribute():
                return Sharing.MAY_RELEASE
        return self._follow_argument(lock, is_background=is_background)

    def _follow_argument(self, lock: ast.expr, *, is_background: bool) -> Sharing:
        """Classify a lock by what the function that receives it does, if that is in this file."""
        written = self.parents[lock]
        while isinstance(written, ast.Tuple | ast.List | ast.Dict | ast.keyword):
            written = self.parents[written]
        if not isinstance(written, ast.Call):
            return Sharing.MAY_RELEASE
        call = _unwrap_call(written)
        is_awaited = isinstance(self.parents[written], ast.Await)
        results = []
        for helper in self._find_helpers(call.func):
            parameter = _find_parameter(helper, call, lock)
            if parameter is None:
                return Sharing.MAY_RELEASE
            is_task = isinstance(helper, ast.AsyncFunctionDef) and not is_awaited
            runs_later = is_background or is_task or call is not written
            results.append(self._follow_parameter(helper, parameter, is_background=runs_later))
        return max(results, default=Sharing.MAY_RELEASE)

    def _follow_parameter(
        self, helper: _Helper, parameter: ast.arg, *, is_background: bool
    ) -> Sharing:
        sharing = Sharing.BORROWED
        # A timer's function passes the lock to itself, to schedule the next refresh.
        if (parameter, is_background) in self._visited:
            return sharing
        self._visited.add((parameter, is_background))
        for use in index_reads(helper)[parameter.arg]:
            is_in_closure = self._find_scope(use) is not helper
            sharing = max(sharing, self._follow(use, is_background=is_background or is_in_closure))
        return sharing

    def _find_helpers(self, called: ast.expr) -> list[_Helper]:
        """Return the functions that an expression can name; none if it may name another."""
        match called:
            case ast.Name(name) if name not in self.variables.values:
                return self._helpers.get(name, [])
            case ast.Attribute(ast.Name("self" | "cls"), name):
                return self._helpers.get(name, [])
        return []

    def _find_scope(self, node: ast.AST) -> ast.AST:
        while not isinstance(node, _SCOPES):
            node = self.parents[node]
        return node

    def _is_called(self, method: ast.Attribute) -> bool:
        parent = self.parents[method]
        return isinstance(parent, ast.Call) and parent.func is method


def _names_revoke(node: ast.AST) -> bool:
    return isinstance(node, ast.Attribute) and node.attr in _REVOKES


def _unpacks_into_fields(target: ast.expr) -> bool:
    """Return whether an assignment's target is a tuple such as `self.name, self.lease`."""
    items = ast.walk(target) if isinstance(target, ast.Tuple) else ()
    return any(isinstance(item, (ast.Attribute, ast.Subscript)) for item in items)


def index_reads(function: ast.AST) -> dict[str, list[ast.Name]]:
    """Return where a function and its closures read each variable."""
    reads = defaultdict(list)
    for node in ast.walk(function):
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load):
            reads[node.id].append(node)
    return reads


def has_decorator(function: ast.AST, word: str) -> bool:
    """Return whether any of a function's decorators contains a word."""
    decorators = getattr(function, "decorator_list", ())
    return any(word in ast.unparse(decorator) for decorator in decorators)


def _unwrap_call(call: ast.Call) -> ast.Call:
    """Return `beat(lock)` for a call such as `Thread(target=beat, args=[lock])`, or else `call`."""
    name = ast.unparse(call.func)
    if name.rpartition(".")[2] in _RUNNERS and call.args:
        return ast.Call(call.args[0], call.args[1:], call.keywords)
    given = {word.arg: word.value for word in call.keywords}
    given.update(zip(("function", "args"), call.args[1:], strict=False))
    function = given.get("target") or given.get("function")
    if function is None or not name.endswith(_THREADS):
        return call
    keywords = []
    if isinstance(kwargs := given.get("kwargs"), ast.Dict):
        for key, value in zip(kwargs.keys, kwargs.values, strict=True):
            if isinstance(key, ast.Constant):
                keywords.append(ast.keyword(str(key.value), value))
    return ast.Call(function, getattr(given.get("args"), "elts", []), keywords)


def _find_parameter(helper: _Helper, call: ast.Call, argument: ast.expr) -> ast.arg | None:
    """Return the parameter that receives an argument; None if that is not certain."""
    decorators = set(map(ast.unparse, helper.decorator_list))
    if decorators - {"staticmethod", "classmethod", "contextmanager", "contextlib.contextmanager"}:
        return None  # the decorator's wrapper receives the argument first
    positional = [*helper.args.posonlyargs, *helper.args.args]
    if isinstance(call.func, ast.Attribute) and "staticmethod" not in decorators:
        positional = positional[1:]
    for parameter, value in zip(positional, call.args, strict=False):
        if isinstance(value, ast.Starred):
            break
        if value is argument:
            return parameter
    names = {word.arg for word in call.keywords if word.value is argument}
    parameters = [*positional, *helper.args.kwonlyargs]
    return next((parameter for parameter in parameters if parameter.arg in names), None)
