"""A stable fingerprint of a policy, so that only runs with the same policy are compared."""

import hashlib
from collections.abc import Iterable

from lockdoctor.core.locks.locks import Renewal
from lockdoctor.core.locks.policy import LIMITS, Limits, Policy, Scope
from lockdoctor.core.locks.recipes.conditions import (
    Condition,
    HasLease,
    JsonFields,
    JsonLease,
    NotConfigured,
    OwnLease,
    ValueBegins,
    ValueIs,
)
from lockdoctor.core.locks.recipes.lock_recipe import LockRecipe
from lockdoctor.core.locks.recipes.pattern import Placeholder

_SCOPE_MARKS = {Scope.PREFIX: "", Scope.NAME: "=", Scope.PATTERN: "~"}


def policy_digest(policy: Policy) -> str:
    """
    Return a 16-digit hex fingerprint of the policy's limits and user-defined recipes.

    The history stores it, and compares only runs with the same fingerprint.
    """
    # The hashed text is a stored format: if it changed, every user's findings would count as new.
    # So it is built by hand, and does not depend on the names of classes in the code:
    #
    #     ([(b'/jobs/', [('kind', <Kind.LOCK: 'lock'>), ('max_hold_s', 300.0)])], [], True)
    #
    # The three items are the tables, the limits from flags, and whether a suspected leak is a
    # finding right away. User-defined recipes follow. Never change a name in this text; give a new
    # limit or condition a new name.
    tables = ", ".join(
        f"({_SCOPE_MARKS[table.scope]}{table.prefix!r}, {_format_limits(table.limits)})"
        for table in policy.tables
    )
    text = f"([{tables}], {_format_limits(policy.overrides)}, {not policy.is_alerting})"
    if policy.recipes.user_defined:
        text += _format_tuple(map(_format_recipe, policy.recipes.user_defined))
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _format_limits(limits: Limits) -> str:
    """Serialize limits for the digest. A URL is omitted: it may contain a password."""
    pairs = []
    for name, value in sorted(limits.items()):
        if LIMITS[name].syntax == "kind":
            pairs.append(f"({name!r}, {_format_enum('Kind', value.value)})")
        elif LIMITS[name].syntax != "url":
            pairs.append(repr((name, float(value) if name.endswith("_s") else value)))
    return f"[{', '.join(pairs)}]"


def _format_recipe(recipe: LockRecipe) -> str:
    match, renewal = recipe.match, recipe.renewal
    renewal_text = (
        "" if renewal is Renewal.USUAL else f", renewal={_format_enum('Renewal', renewal.value)}"
    )
    parts = _format_tuple(map(_format_part, match.parts))
    conditions = _format_tuple(map(_format_condition, recipe.conditions))
    return (
        f"LockRecipe(name={recipe.name!r}, recipe=Recipe({recipe.recipe.value!r}),"
        f" match=KeyPattern(text={match.text!r}, parts={parts}),"
        f" kind={_format_enum('Kind', recipe.kind.value)}, basis=<Basis.OWN_RECIPE: 'own-recipe'>,"
        f" holder={_format_enum('HolderRule', recipe.holder.value)},"
        f" conditions={conditions}, beside=None{renewal_text})"
    )


def _format_part(part: str | Placeholder) -> str:
    if isinstance(part, str):
        return repr(part)
    return f"Placeholder(name={part.name!r}, type={part.type!r})"


def _format_condition(condition: Condition) -> str:
    match condition:
        case OwnLease(form=form):
            return f"OwnLease(form={form!r})"
        case HasLease(wanted=wanted):
            return f"HasLease(wanted={wanted})"
        case ValueIs(form=value):
            return f"ValueIs(form={_format_enum('ValueForm', value.value)})"
        case ValueBegins(texts=texts):
            return f"ValueBegins(texts={_format_tuple(map(repr, texts))})"
        case JsonFields(names=names):
            return f"JsonFields(names={_format_tuple(map(repr, names))})"
        case JsonLease(name=name):
            return f"JsonLease(name={name!r})"
        case NotConfigured():
            raise AssertionError("only a built-in recipe has this condition")


def _format_enum(enum_name: str, value: str) -> str:
    """Serialize an enum member the way Python's repr does, such as <Kind.LOCK: 'lock'>."""
    return f"<{enum_name}.{value.upper().replace('-', '_')}: {value!r}>"


def _format_tuple(parts: Iterable[str]) -> str:
    """Join serialized items in tuple syntax, with a trailing comma after a single item."""
    items = list(parts)
    return f"({', '.join(items)}{',' if len(items) == 1 else ''})"
