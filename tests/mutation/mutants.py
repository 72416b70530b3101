"""Small changes to the code that decides a write, and how to plant one in a running process."""

from __future__ import annotations

import ast
import builtins
import gc
import importlib
import re
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from functools import cache
from types import CodeType, FunctionType
from typing import NamedTuple

from tests.support.paths import ROOT

TARGETS = {
    "core.analysis.across_runs.grace_period": "",
    "core.locks.recipes.companions": "",
    "core.write_policy.facts": "",
    "core.write_policy.queued_key": "",
    "core.write_policy.request": "",
    "core.write_policy.rules": "",
    "remediation.plan.approval": "(?!_list_.*doubts|_build_approved|_held_at)",
    "remediation.plan.candidates": "describe_contender|is_session_shared",
    "remediation.plan.cluster_doubt": "",
    "remediation.plan.drift": "",
    "remediation.plan.left_alone": "_may_be_suggested",
    "remediation.plan.lock_prefixes": "",
    "remediation.plan.selection": "(?!_is_worth_listing)",
    "remediation.plan.unattended": "(?!action_count|results_for_lock)",
    "remediation.context": "(?!build_reversal)",
    "remediation.executor": "execute_|_apply|_revoke$|_recheck",
    "remediation.planner": "(?!_name_holder|_count_own)",
    "remediation.prompt": "confirm_plan|ask|_group_targets|_list_short|_typable",
    "remediation.unattended": "",
    "scan.keys.outside_queues": "",
    "core.rules.holder_waits": "",
    "commands.revoke.runner": "build_|validate|is_inter|will_|executes_|run_revoke|_scan|_confirm",
    "output.messages.block": "is_finishing|leak_sign|is_unproven",
    "output.messages.next_steps": "next_steps|_steps_for_sev|_drop|_release",
    "output.messages.release_steps": "",
    "output.messages.steps": (
        "_?classify|find_leak|_?release_|_list_sess|_free|stopped_|RELEASABLE"
        "|_keep_releasable|_build_release_step|is_only_suspect|is_unproven|PROOFS"
    ),
    "output.messages.suggested_commands": "prepare_release|release_command|revoke_command",
}
"""Each module, and a pattern for the names of its functions and constants that decide a write."""

BOOLEAN_NAME = re.compile(r"_?(is|has|may|was|needs|uses|keeps)_|(any|all|isinstance)$")
WITH_DEFAULTS = re.compile(r"replace|\w*Facts|Selection|Request|FreshSamples|QueuedKey|Candidate")
"""The calls that still work without one of their keyword arguments."""
SWAPS = {ast.Lt: ast.LtE, ast.Gt: ast.GtE, ast.Add: ast.Sub, "min": "max", "any": "all"}
SWAPS |= {second: first for first, second in SWAPS.items()}
OBJECTIONS = {"ASK", "OFFER", "SKIP", "REFUSE"}


class Change(NamedTuple):
    """A new value for a field of a node, or another node in its place."""

    node: ast.AST
    new: ast.AST
    probed: ast.AST | None = None
    """The expression whose value shows whether a test can notice the change. Default: `node`."""
    when: bool | None = None
    """The truth of that expression; None for any."""


class Mutant(NamedTuple):
    """One change to a function or a constant."""

    name: str
    module: str
    scope: ast.stmt
    change: Change


def _edit(node: ast.AST, **fields: object) -> ast.AST:
    return ast.copy_location(type(node)(**{**dict(ast.iter_fields(node)), **fields}), node)


def _drop_each(node: ast.AST, field: str) -> Iterator[tuple[ast.AST, ast.AST]]:
    """Yield each item of a node's list, with the node that lacks it."""
    items = getattr(node, field)
    for item in items:
        rest = [other for other in items if other is not item]
        is_single = isinstance(node, ast.BoolOp) and len(rest) == 1
        yield item, rest[0] if is_single else _edit(node, **{field: rest})


def _name_of(node: ast.AST) -> str:
    node = node.func if isinstance(node, ast.Call) else node
    return getattr(node, "id", None) or getattr(node, "attr", "")


def _force_conditions(parent: ast.AST) -> Iterator[Change]:
    """Make each condition under a node always true, and always false."""
    tests = [getattr(parent, "test", None), *getattr(parent, "ifs", ())]
    if isinstance(parent, ast.BoolOp | ast.UnaryOp):  # dropping an operand covers these
        return
    for node in ast.iter_child_nodes(parent):
        is_value = isinstance(getattr(node, "ctx", ast.Load()), ast.Load)
        is_named = BOOLEAN_NAME.match(_name_of(node)) and node is not getattr(parent, "func", None)
        is_negation = isinstance(getattr(node, "op", None), ast.Not)
        if node in tests or isinstance(node, ast.Compare) or is_negation or (is_named and is_value):
            for value in (True, False):
                yield Change(node, ast.Constant(value), when=not value)


def _change_node(node: ast.AST) -> Iterator[Change]:  # noqa: C901, PLR0912 - one case per kind
    yield from _force_conditions(node)
    match node:
        case ast.BoolOp(op=op):
            for operand, rest in _drop_each(node, "values"):
                # The last operand can be a default, as in `x or 0`, which counts even if false.
                when = None if operand is node.values[-1] else isinstance(op, ast.Or)
                yield Change(node, rest, operand, when)
        case ast.Compare(ops=[op]) if type(op) in SWAPS:
            yield Change(node, _edit(node, ops=[SWAPS[type(op)]()]))
        case ast.BinOp(op=op) if type(op) in SWAPS:
            yield Change(node, _edit(node, op=SWAPS[type(op)]()))
        case ast.Constant(value=int() | float() as number) if not isinstance(number, bool):
            for other in (number * 2, number // 2) if number > 1 else (number + 1,):
                yield Change(node, ast.Constant(other))
        case ast.Subscript(value=value, slice=ast.Slice(), ctx=ast.Load()):
            yield Change(node, value)
        case ast.Set(elts=[_, _, *_]):
            yield from (Change(node, rest) for _, rest in _drop_each(node, "elts"))
        case ast.Name(id=name) if name in OBJECTIONS:
            yield Change(node, ast.Name("OK", ast.Load()))
        case ast.Call(func=ast.Name(id="Rule"), args=[_, _, _, _] as args):
            yield Change(node, _edit(node, args=[*args, ast.Constant(value=True)]))
        case ast.Call(func=ast.Name(id=name)) if name in SWAPS:
            yield Change(node, _edit(node, func=ast.Name(SWAPS[name], ast.Load())))
        case ast.Call(func=ast.Name(id=name)) if WITH_DEFAULTS.fullmatch(name):
            yield from (Change(node, rest) for _, rest in _drop_each(node, "keywords"))
        case ast.AugAssign(value=value) | ast.Expr(value=ast.Call() | ast.Await() as value):
            yield Change(node, ast.Pass(), value)


def _describe(change: Change) -> str:
    """Return the old code and the new, or the part that the new code lacks."""
    old, new = ast.unparse(change.node), ast.unparse(change.new)
    if isinstance(change.node, ast.BoolOp) and change.probed:
        return f"drop `{ast.unparse(change.probed)}` from `{old}`"
    if isinstance(change.node, ast.Call) and isinstance(change.new, ast.Call):
        for lost in set(change.node.keywords) - set(change.new.keywords):
            return f"drop `{lost.arg}=` from {_name_of(change.node)}"
    return f"`{old}` -> `{new}`"


@cache
def _parse(module: str) -> ast.Module:
    return ast.parse((ROOT / "lockdoctor" / f"{module.replace('.', '/')}.py").read_text())


def _list_scopes(body: list[ast.stmt]) -> Iterator[tuple[str, ast.stmt]]:
    for node in body:
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                yield name, node
            case ast.Assign(targets=[ast.Name(id=name)]) if name.isupper() and not node.col_offset:
                yield name, node
            case ast.ClassDef():
                yield from _list_scopes(node.body)


def list_mutants() -> Iterator[Mutant]:
    """Yield every mutant. Names contain no line numbers, so that they outlast other changes."""
    seen: Counter[str] = Counter()
    for module, pattern in TARGETS.items():
        for scope_name, scope in _list_scopes(_parse(module).body):
            parts = [scope.value] if isinstance(scope, ast.Assign) else scope.body
            nodes = (node for part in parts for node in ast.walk(part))
            for node in nodes if re.match(pattern, scope_name) else ():
                for change in _change_node(node):
                    name = f"{module}:{scope_name}: {_describe(change)}"
                    seen[name] += 1
                    suffix = f" ({seen[name]})" if seen[name] > 1 else ""
                    yield Mutant(name + suffix, module, scope, change)


def _rebuild(node: object, replace: Callable[[ast.AST, ast.AST], ast.AST]) -> object:
    """Copy a tree. `replace` gets each node and its copy, and returns what stands in its place."""
    if isinstance(node, list):
        return [_rebuild(item, replace) for item in node]
    if not isinstance(node, ast.AST):
        return node
    fields = {name: _rebuild(value, replace) for name, value in ast.iter_fields(node)}
    return ast.copy_location(replace(node, _edit(node, **fields)), node)


def _walk_code(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _walk_code(constant)


@cache
def list_functions() -> dict[tuple[str, str, int], FunctionType]:
    """Import the targets, and return their functions. Call this before `gc.freeze` hides them."""
    modules = {importlib.import_module(f"lockdoctor.{name}").__name__ for name in TARGETS}
    functions = (found for found in gc.get_objects() if isinstance(found, FunctionType))
    return {
        (found.__module__, found.__code__.co_name, found.__code__.co_firstlineno): found
        for found in functions
        if found.__module__ in modules and "<" not in found.__qualname__
    }


def _install(module: str, replace: Callable[[ast.AST, ast.AST], ast.AST]) -> None:
    """Give the functions of a module new code in place, so that every importer runs it."""
    loaded = sys.modules[f"lockdoctor.{module}"]
    tree = ast.fix_missing_locations(_rebuild(_parse(module), replace))
    for code in _walk_code(compile(tree, loaded.__file__, "exec")):
        if function := list_functions().get((loaded.__name__, code.co_name, code.co_firstlineno)):
            function.__code__ = code


def plant(mutant: Mutant) -> None:
    """Apply a mutant to this process, permanently."""

    def replace(node: ast.AST, copy: ast.AST) -> ast.AST:
        return mutant.change.new if node is mutant.change.node else copy

    if not isinstance(mutant.scope, ast.Assign):
        _install(mutant.module, replace)
        return
    name, loaded = _name_of(mutant.scope.targets[0]), sys.modules[f"lockdoctor.{mutant.module}"]
    tree = ast.fix_missing_locations(ast.Expression(_rebuild(mutant.scope.value, replace)))
    old, new = getattr(loaded, name), eval(compile(tree, "", "eval"), vars(loaded))  # noqa: S307
    for module_name, module in sys.modules.items():
        if module_name.startswith("lockdoctor") and vars(module).get(name) is old:
            setattr(module, name, new)


def plant_probes(mutants: list[Mutant], reached: set[str]) -> None:
    """Add a mutant's name to `reached` whenever its change would alter a value in this process."""
    probes: dict[ast.AST, list[Mutant]] = {}
    for mutant in mutants:
        probes.setdefault(mutant.change.probed or mutant.change.node, []).append(mutant)
    numbers = {node: number for number, node in enumerate(probes)}
    names = [
        {when: [m.name for m in group if m.change.when is when] for when in (None, False, True)}
        for group in probes.values()
    ]

    def probe(number: int) -> Callable[[object], object]:
        reached.update(names[number][None])  # before the expression, which may raise

        def pass_on(value: object) -> object:
            reached.update(names[number][bool(value)])
            return value

        return pass_on

    def replace(node: ast.AST, copy: ast.AST) -> ast.AST:
        if node not in numbers:
            return copy
        entered = ast.Call(ast.Name("_probe", ast.Load()), [ast.Constant(numbers[node])], [])
        return ast.Call(entered, [copy], [])

    builtins._probe = probe
    for module in TARGETS:
        _install(module, replace)
