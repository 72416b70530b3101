"""Find the fields of a `LockContext` that a rule can read, from its source alone."""

import ast
import inspect
import textwrap
from functools import cache

from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.locks import Lock, LockKey
from lockdoctor.core.rules import lock_context

INPUT_TYPES = (
    *(value for name, value in vars(lock_context).items() if name.endswith("Context")),
    *(Lock, LockKey, HoldAge, RenewalTrace),
)
FIELDS = {name for kind in INPUT_TYPES for name in kind.__annotations__}


def list_reads(function, skipped=()):
    """
    Return the fields that a function reads on any branch, and through whatever it calls.

    Attributes are matched by name, so this errs toward too many.

    Args:
        skipped: The names of functions and properties whose own reads do not count.
    """
    fields, seen, pending = set(), set(), [function]
    while pending:
        current = pending.pop()
        if current not in seen and current.__name__ not in skipped:
            seen.add(current)
            read, called = _inspect(current)
            fields |= read
            pending += called
    return fields


@cache
def _inspect(function):
    """Return the fields that a function's own body reads, and the functions that it refers to."""
    names, targets = set(), []
    for node in ast.walk(ast.parse(textwrap.dedent(inspect.getsource(function)))):
        match node:
            case ast.Name(id=name):
                targets.append(function.__globals__.get(name))
            case ast.Attribute(ast.Name("context" | "self"), "hold"):
                pass  # LockContext.hold, and not LockKey.hold
            case ast.Attribute(ast.Attribute(attr="kind" | "recipe"), "name" | "value"):
                pass  # of an enum, and not of a lock or a key
            case ast.Attribute(ast.Name(owner), name) if inspect.ismodule(
                module := function.__globals__.get(owner)
            ):
                targets.append(getattr(module, name))
            case ast.Attribute(attr=name):
                names.add(name)
            case ast.MatchClass(kwd_attrs=attributes):
                names.update(attributes)
    targets += (vars(kind).get(name) for kind in INPUT_TYPES for name in names)
    unwrapped = (
        target.fget if isinstance(target, property) else inspect.unwrap(target)
        for target in targets
    )
    return names & FIELDS, [
        target
        for target in unwrapped
        if inspect.isfunction(target) and target.__module__.startswith(("lockdoctor.", "tests."))
    ]
