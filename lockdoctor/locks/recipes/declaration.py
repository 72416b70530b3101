"""Parse and validate [[recipe]] tables, both built-in and user-defined."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NoReturn

from lockdoctor.locks.locks import CONTENDED_FOR, Basis, Kind, Recipe, Renewal
from lockdoctor.locks.recipes.lock_recipe import (
    HolderRule,
    InProduct,
    LockRecipe,
    Template,
    TemplateError,
    parse_template,
)
from lockdoctor.locks.recipes.pattern import (
    LEASE,
    LOCK,
    Beside,
    Condition,
    HasLease,
    JsonFields,
    JsonLease,
    KeyPattern,
    OwnLease,
    PatternError,
    ValueBegins,
    ValueForm,
    ValueIs,
    parse_pattern,
)

OWN_FIELDS = (
    *("name", "match", "kind", "holder", "waiters"),
    *("lease", "value", "value_begins", "json_fields", "json_lease", "renewed"),
)
"""The keys of a [[recipe]] in lockdoctor.toml that decide what a key is."""

DESCRIBING_FIELDS = ("source", "product", "role", "instance", "owner", "loss", "leader")
"""The keys of a [[recipe]] that describe its product, for the cluster map."""

_BUILT_IN_FIELDS = (
    *OWN_FIELDS,
    *DESCRIBING_FIELDS,
    *("recipe", "likely", "several_uses", "beside"),
    *("paused", "loss_if_paused", "leader_command", "records_leader"),
)
"""The keys of a built-in recipe; products.toml explains the extra ones."""

_OWN_KINDS = (Kind.LOCK, Kind.ELECTION, Kind.REGISTRATION, Kind.DATA)
_ROLES = {
    Kind.LOCK: "lock",
    Kind.ELECTION: "leader",
    Kind.REGISTRATION: "registration",
    Kind.DATA: "configuration",
    Kind.UNKNOWN: "key",
}
_SHARED_NAMES = {Kind.REGISTRATION: "registration", Kind.DATA: "data"}
"""The names in outputs that built-in recipes of a kind share."""
_OWN_HOLDERS = (
    HolderRule.LOWEST_CREATE_REVISION,
    HolderRule.LOWEST_MOD_REVISION,
    HolderRule.ONLY_KEY,
)


class DeclarationError(ValueError):
    """A declaration is invalid; the message is one sentence."""

    def __init__(self, key: str | None, reason: str) -> None:
        """Keep the key of the table that is wrong; None for the table itself."""
        super().__init__(reason)
        self.key = key


def own_recipe(table: Mapping[str, Any], taken: Iterable[str]) -> LockRecipe:
    """
    Return the recipe that an operator declares; it states the kind.

    Args:
        table: One [[recipe]], without unknown keys.

    Raises:
        DeclarationError: It is invalid.
    """
    kind = _kind(table, _OWN_KINDS)
    name = _name(table)
    if name in set(taken):
        _refuse("name", f"a recipe named {name!r} already exists. Choose another name")
    return _recipe(table, name, kind, Basis.OWN_RECIPE, _OWN_HOLDERS)


def built_in_recipe(table: Mapping[str, Any]) -> LockRecipe:
    """Return a recipe of products.toml or clients.toml."""
    unknown = sorted(set(table) - set(_BUILT_IN_FIELDS))
    if unknown:
        _refuse(unknown[0], f"unknown key {unknown[0]}")
    kind = _kind(table, (*_OWN_KINDS, Kind.UNKNOWN))
    basis = Basis.LIKELY if table.get("likely") else Basis.LAYOUT
    if kind is Kind.UNKNOWN:
        basis = Basis.UNKNOWN
    return _recipe(table, _name(table), kind, basis, tuple(HolderRule))


def _recipe(
    table: Mapping[str, Any],
    name: str,
    kind: Kind,
    basis: Basis,
    holders: tuple[HolderRule, ...],
) -> LockRecipe:
    pattern = _pattern(table)
    shared = _SHARED_NAMES.get(kind)
    holder = _holder(table, pattern, kind, holders)
    return LockRecipe(
        name=name,
        recipe=Recipe(name if basis is Basis.OWN_RECIPE else table.get("recipe", shared or name)),
        match=pattern,
        kind=kind,
        basis=basis,
        holder=holder,
        conditions=_conditions(table, pattern),
        beside=Beside(_texts(table, "beside")) if "beside" in table else None,
        renewal=_renewal(table),
        source=_text(table, "source") if "source" in table else "",
        has_several_uses=bool(table.get("several_uses")),
        records_leader=bool(table.get("records_leader")),
        in_product=_in_product(table, pattern, kind),
    )


def _refuse(key: str | None, reason: str) -> NoReturn:
    raise DeclarationError(key, reason)


def _text(table: Mapping[str, Any], key: str) -> str:
    text = table[key]
    if not isinstance(text, str) or not text:
        _refuse(key, "must be a non-empty string")
    return text


def _texts(table: Mapping[str, Any], key: str) -> tuple[str, ...]:
    texts = table[key]
    raw = [texts] if isinstance(texts, str) else texts
    if not isinstance(raw, list) or not raw or not all(isinstance(t, str) for t in raw):
        _refuse(key, 'must be a string or a list of strings, like ["conn_url", "api_url"]')
    if not all(raw):
        _refuse(key, "must not contain an empty string")
    return tuple(raw)


def _switch(table: Mapping[str, Any], key: str) -> bool:
    value = table[key]
    if not isinstance(value, bool):
        _refuse(key, "must be true or false, without quotes")
    return value


def _name(table: Mapping[str, Any]) -> str:
    if "name" not in table:
        _refuse(None, "each [[recipe]] needs a name")
    name = _text(table, "name")
    if not name.isprintable():
        _refuse("name", "contains an unprintable character. Use letters, digits and -")
    return name


def _kind(table: Mapping[str, Any], kinds: tuple[Kind, ...]) -> Kind:
    known = {kind.value: kind for kind in kinds}
    if "kind" not in table:
        _refuse(None, f"each [[recipe]] needs a kind: one of {', '.join(known)}")
    if not isinstance(table["kind"], str) or table["kind"] not in known:
        _refuse("kind", f"must be one of {', '.join(known)}")
    return known[table["kind"]]


def _renewal(table: Mapping[str, Any]) -> Renewal:
    if "renewed" not in table:
        return Renewal.USUAL
    known = {renewal.value: renewal for renewal in (Renewal.RARE, Renewal.NEVER)}
    raw = table["renewed"]
    if not isinstance(raw, str) or raw not in known:
        _refuse("renewed", f"must be {' or '.join(known)}. Omit it for a normal keepalive")
    return known[raw]


def _in_product(table: Mapping[str, Any], pattern: KeyPattern, kind: Kind) -> InProduct | None:
    """Return the recipe's product description; the role defaults to a noun for the kind."""
    texts = {key: _text(table, key) for key in ("product", "role", "loss") if key in table}
    templates = {
        key: _template(table, key, pattern) for key in ("instance", "owner", "leader", "paused")
    }
    if "product" not in texts:
        for key in ("role", "instance", "owner", "loss", "leader"):
            if key in table:
                _refuse(key, "has no effect without product. Add product, or remove it")
        return None
    return InProduct(
        product=texts["product"],
        role=texts.get("role", _ROLES[kind]),
        loss=texts.get("loss", ""),
        loss_if_paused=table.get("loss_if_paused", ""),
        leader_command=table.get("leader_command", ""),
        **templates,
    )


def _template(table: Mapping[str, Any], key: str, pattern: KeyPattern) -> Template:
    if key not in table:
        return Template(("",))
    try:
        return parse_template(_text(table, key), pattern.names)
    except TemplateError as error:
        raise DeclarationError(key, str(error)) from error


def _pattern(table: Mapping[str, Any]) -> KeyPattern:
    if "match" not in table:
        _refuse(None, 'each [[recipe]] needs a match, like "/jobs/{lock}/{lease:hex}"')
    text = table["match"]
    if not isinstance(text, str):
        _refuse("match", 'must be a string, like "/jobs/{lock}/{lease:hex}"')
    try:
        return parse_pattern(text)
    except PatternError as error:
        raise DeclarationError("match", str(error)) from error


def _holder(
    table: Mapping[str, Any], pattern: KeyPattern, kind: Kind, holders: tuple[HolderRule, ...]
) -> HolderRule:
    """Return who holds; a pattern that goes on after the name of the lock has a queue."""
    has_queue = _has_queue(pattern)
    holder = HolderRule.ONLY_KEY
    if "holder" in table:
        known = {rule.value: rule for rule in holders}
        raw = table["holder"]
        if not isinstance(raw, str) or raw not in known:
            _refuse("holder", f"must be one of {', '.join(known)}")
        holder = known[raw]
    elif has_queue and kind in CONTENDED_FOR:
        holder = HolderRule.LOWEST_CREATE_REVISION
    if holder is not HolderRule.ONLY_KEY:
        _require_queue(pattern, holder, has_queue=has_queue)
    if "waiters" in table:
        _require_waiters(holder, waiters=_switch(table, "waiters"))
    return holder


def _has_queue(pattern: KeyPattern) -> bool:
    """Return whether several keys can have one lock's name."""
    names = pattern.names
    return LEASE in names or (LOCK in names and names[-1] != LOCK)


def _require_queue(pattern: KeyPattern, holder: HolderRule, *, has_queue: bool) -> None:
    names = pattern.names
    if not has_queue:
        _refuse(
            "holder",
            f"{holder.value} needs a queue, but each key of this match is a separate lock. Add"
            f" {{lease:hex}} or another placeholder after {{lock}}, or use"
            f" {HolderRule.ONLY_KEY.value}",
        )
    if LOCK not in names:
        before = pattern.text.partition("{" + LEASE)[0]
        if not before.endswith("/"):
            _refuse("match", "no / before {lease}. Add {lock} where the name of the lock ends")
    elif LEASE in names and names.index(LEASE) < names.index(LOCK):
        _refuse("match", "{lease} comes before {lock}; the keys of a queue must share a prefix")


def _require_waiters(holder: HolderRule, *, waiters: bool) -> None:
    if waiters and holder is HolderRule.ONLY_KEY:
        _refuse(
            "waiters",
            f'true contradicts holder = "{holder.value}": each waiter needs its own key. Use'
            f' holder = "{HolderRule.LOWEST_CREATE_REVISION.value}"',
        )
    if not waiters and holder is not HolderRule.ONLY_KEY:
        _refuse(
            "waiters",
            f'false contradicts holder = "{holder.value}": a queue has waiters. Use'
            f' holder = "{HolderRule.ONLY_KEY.value}"',
        )


def _conditions(table: Mapping[str, Any], pattern: KeyPattern) -> tuple[Condition, ...]:
    """Return the conditions; the cheap ones first."""
    conditions: list[Condition] = []
    if "lease" in table:
        conditions.append(HasLease(_switch(table, "lease")))
    if lease := pattern.placeholder(LEASE):
        conditions.append(OwnLease(lease.type))
    if "value" in table:
        forms = {form.value: form for form in ValueForm}
        if not isinstance(table["value"], str) or table["value"] not in forms:
            _refuse("value", f"must be one of {', '.join(forms)}")
        conditions.append(ValueIs(forms[table["value"]]))
    if "value_begins" in table:
        conditions.append(ValueBegins(_texts(table, "value_begins")))
    if "json_fields" in table:
        conditions.append(JsonFields(_texts(table, "json_fields")))
    if "json_lease" in table:
        conditions.append(JsonLease(_text(table, "json_lease")))
    return tuple(conditions)
