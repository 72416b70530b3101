"""Parse and validate [[recipe]] tables, both built-in and user-defined."""

import enum
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NoReturn

from lockdoctor.core.locks.locks import CONTENDED_KINDS, Basis, Kind, Recipe, Renewal
from lockdoctor.core.locks.recipes.conditions import (
    Beside,
    Condition,
    HasLease,
    JsonFields,
    JsonLease,
    OwnLease,
    ValueBegins,
    ValueForm,
    ValueIs,
)
from lockdoctor.core.locks.recipes.lock_recipe import HolderRule, LockRecipe
from lockdoctor.core.locks.recipes.pattern import (
    LEASE,
    LOCK,
    KeyPattern,
    PatternError,
    parse_pattern,
)
from lockdoctor.core.locks.recipes.product import ProductInfo, Template, parse_template

MATCHING_FIELDS = (
    *("name", "match", "kind", "holder", "waiters"),
    *("lease", "value", "value_begins", "json_fields", "json_lease", "renewed"),
)
"""The keys of a user-defined [[recipe]] that determine how etcd keys are classified."""

PRODUCT_FIELDS = ("source", "product", "role", "instance", "owner", "loss", "leader")
"""The keys of a [[recipe]] that describe its product, for the cluster map."""

_BUILT_IN_FIELDS = (
    *MATCHING_FIELDS,
    *PRODUCT_FIELDS,
    *("recipe", "likely", "several_uses", "beside", "always_leased", "new_lease_under"),
    *("paused", "loss_if_paused", "leader_command", "records_leader"),
)
"""The keys of a built-in recipe; products.toml explains the extra ones."""

_USER_KINDS = (Kind.LOCK, Kind.ELECTION, Kind.REGISTRATION, Kind.DATA)
_DEFAULT_ROLES = {
    Kind.LOCK: "lock",
    Kind.ELECTION: "leader",
    Kind.REGISTRATION: "registration",
    Kind.DATA: "configuration",
    Kind.UNKNOWN: "key",
}
_SHARED_NAMES = {Kind.REGISTRATION: "registration", Kind.DATA: "data"}
"""The name that output shows for every built-in recipe of these kinds."""
_USER_HOLDER_RULES = (
    HolderRule.LOWEST_CREATE_REVISION,
    HolderRule.LOWEST_MOD_REVISION,
    HolderRule.ONLY_KEY,
)


class DeclarationError(ValueError):
    """A [[recipe]] table is invalid. The message is one sentence."""

    def __init__(self, key: str | None, reason: str) -> None:
        """Record which key of the table is at fault, or None for the table as a whole."""
        super().__init__(reason)
        self.key = key


def parse_user_recipe(table: Mapping[str, Any], taken: Iterable[str]) -> LockRecipe:
    """
    Parse a user-defined recipe from lockdoctor.toml.

    Args:
        table: One [[recipe]] table, already checked for unknown keys.
        taken: The recipe names that are already in use.

    Raises:
        DeclarationError: The table is invalid.
    """
    kind = _read_kind(table, _USER_KINDS)
    name = _read_name(table)
    if name in set(taken):
        _reject("name", f"a recipe named {name!r} already exists. Choose another name")
    return _build_recipe(table, name, kind, Basis.OWN_RECIPE, _USER_HOLDER_RULES)


def parse_built_in_recipe(table: Mapping[str, Any]) -> LockRecipe:
    """Parse a recipe from products.toml or clients.toml."""
    unknown = sorted(set(table) - set(_BUILT_IN_FIELDS))
    if unknown:
        _reject(unknown[0], f"unknown key {unknown[0]}")
    kind = _read_kind(table, (*_USER_KINDS, Kind.UNKNOWN))
    basis = Basis.LIKELY if table.get("likely") else Basis.LAYOUT
    if kind is Kind.UNKNOWN:
        basis = Basis.UNKNOWN
    return _build_recipe(table, _read_name(table), kind, basis, tuple(HolderRule))


def add_unleased_variants(tables: Iterable[Mapping[str, Any]]) -> Iterator[Mapping[str, Any]]:
    """
    Yield the built-in recipe tables, adding a variant after each `always_leased` table.

    The variant matches the same keys without a lease, so that stale keys are recognized too.
    """
    for table in tables:
        yield table
        if table.get("always_leased"):
            name = table["name"]
            variant = {**table, "name": f"{name}-unleased", "lease": False, "beside": name}
            if "json_lease" in variant:  # the value still contains the key's former lease ID
                variant["json_fields"] = variant.pop("json_lease")
            yield variant


def _build_recipe(
    table: Mapping[str, Any],
    name: str,
    kind: Kind,
    basis: Basis,
    allowed_holders: tuple[HolderRule, ...],
) -> LockRecipe:
    pattern = _read_pattern(table)
    shared_name = _SHARED_NAMES.get(kind)
    holder = _read_holder_rule(table, pattern, kind, allowed_holders)
    return LockRecipe(
        name=name,
        recipe=Recipe(
            name if basis is Basis.OWN_RECIPE else table.get("recipe", shared_name or name)
        ),
        match=pattern,
        kind=kind,
        basis=basis,
        holder=holder,
        conditions=_read_conditions(table, pattern),
        beside=Beside(_read_strings(table, "beside")) if "beside" in table else None,
        renewal=_read_renewal(table),
        source=_read_string(table, "source") if "source" in table else "",
        has_several_uses=bool(table.get("several_uses")),
        is_always_leased=bool(table.get("always_leased")),
        new_lease_under=table["new_lease_under"].encode() if "new_lease_under" in table else None,
        records_leader=bool(table.get("records_leader")),
        product_info=_read_product(table, pattern, kind),
    )


def _reject(key: str | None, reason: str) -> NoReturn:
    raise DeclarationError(key, reason)


def _read_string(table: Mapping[str, Any], key: str) -> str:
    text = table[key]
    if not isinstance(text, str) or not text:
        _reject(key, "must be a non-empty string")
    return text


def _read_strings(table: Mapping[str, Any], key: str) -> tuple[str, ...]:
    """Read a field that is one string or a list of strings, none of them empty."""
    texts = table[key]
    raw = [texts] if isinstance(texts, str) else texts
    if not isinstance(raw, list) or not raw or not all(isinstance(t, str) for t in raw):
        _reject(key, 'must be a string or a list of strings, like ["conn_url", "api_url"]')
    if not all(raw):
        _reject(key, "must not contain an empty string")
    return tuple(raw)


def _read_bool(table: Mapping[str, Any], key: str) -> bool:
    value = table[key]
    if not isinstance(value, bool):
        _reject(key, "must be true or false, without quotes")
    return value


def _read_choice[E: enum.Enum](table: Mapping[str, Any], key: str, allowed: Iterable[E]) -> E:
    by_value = {choice.value: choice for choice in allowed}
    if not isinstance(table[key], str) or table[key] not in by_value:
        _reject(key, f"must be one of {', '.join(by_value)}")
    return by_value[table[key]]


def _read_name(table: Mapping[str, Any]) -> str:
    if "name" not in table:
        _reject(None, "each [[recipe]] needs a name")
    name = _read_string(table, "name")
    if not name.isprintable():
        _reject("name", "contains an unprintable character. Use letters, digits and -")
    return name


def _read_kind(table: Mapping[str, Any], allowed_kinds: tuple[Kind, ...]) -> Kind:
    if "kind" not in table:
        names = ", ".join(kind.value for kind in allowed_kinds)
        _reject(None, f"each [[recipe]] needs a kind: one of {names}")
    return _read_choice(table, "kind", allowed_kinds)


def _read_renewal(table: Mapping[str, Any]) -> Renewal:
    if "renewed" not in table:
        return Renewal.USUAL
    if table["renewed"] not in (Renewal.RARE.value, Renewal.NEVER.value):
        _reject("renewed", "must be rarely or never. Omit it for a normal keepalive")
    return Renewal(table["renewed"])


def _read_product(table: Mapping[str, Any], pattern: KeyPattern, kind: Kind) -> ProductInfo | None:
    """Parse a recipe's product description, if any. The role defaults to a noun for the kind."""
    texts = {key: _read_string(table, key) for key in ("product", "role", "loss") if key in table}
    templates = {
        key: _read_template(table, key, pattern)
        for key in ("instance", "owner", "leader", "paused")
    }
    if "product" not in texts:
        for key in ("role", "instance", "owner", "loss", "leader"):
            if key in table:
                _reject(key, "has no effect without product. Add product, or remove it")
        return None
    return ProductInfo(
        product=texts["product"],
        role=texts.get("role", _DEFAULT_ROLES[kind]),
        loss=texts.get("loss", ""),
        loss_if_paused=table.get("loss_if_paused", ""),
        leader_command=table.get("leader_command", ""),
        **templates,
    )


def _read_template(table: Mapping[str, Any], key: str, pattern: KeyPattern) -> Template:
    if key not in table:
        return Template(("",))
    try:
        return parse_template(_read_string(table, key), pattern.names)
    except PatternError as error:
        raise DeclarationError(key, str(error)) from error


def _read_pattern(table: Mapping[str, Any]) -> KeyPattern:
    if "match" not in table:
        _reject(None, 'each [[recipe]] needs a match, like "/jobs/{lock}/{lease:hex}"')
    text = table["match"]
    if not isinstance(text, str):
        _reject("match", 'must be a string, like "/jobs/{lock}/{lease:hex}"')
    try:
        return parse_pattern(text)
    except PatternError as error:
        raise DeclarationError("match", str(error)) from error


def _read_holder_rule(
    table: Mapping[str, Any],
    pattern: KeyPattern,
    kind: Kind,
    allowed_holders: tuple[HolderRule, ...],
) -> HolderRule:
    """Parse the holder rule. A lock or election with a queue defaults to the oldest key."""
    has_queue = _has_queue(pattern)
    holder = HolderRule.ONLY_KEY
    if "holder" in table:
        holder = _read_choice(table, "holder", allowed_holders)
    elif has_queue and kind in CONTENDED_KINDS:
        holder = HolderRule.LOWEST_CREATE_REVISION
    if holder is not HolderRule.ONLY_KEY:
        _require_queue(pattern, holder, has_queue=has_queue)
    if "waiters" in table:
        _require_consistent_waiters(holder, waiters=_read_bool(table, "waiters"))
    return holder


def _has_queue(pattern: KeyPattern) -> bool:
    """Return whether the pattern continues after the lock's name, so a lock can have many keys."""
    names = pattern.names
    return LEASE in names or (LOCK in names and names[-1] != LOCK)


def _require_queue(pattern: KeyPattern, holder: HolderRule, *, has_queue: bool) -> None:
    """Raise DeclarationError unless the pattern gives each lock a queue with a common prefix."""
    names = pattern.names
    if not has_queue:
        _reject(
            "holder",
            f"{holder.value} needs a queue, but each key of this match is a separate lock. Add"
            f" {{lease:hex}} or another placeholder after {{lock}}, or use"
            f" {HolderRule.ONLY_KEY.value}",
        )
    if LOCK not in names:
        before = pattern.text.partition("{" + LEASE)[0]
        if not before.endswith("/"):
            _reject("match", "no / before {lease}. Add {lock} where the name of the lock ends")
    elif LEASE in names and names.index(LEASE) < names.index(LOCK):
        _reject("match", "{lease} comes before {lock}; the keys of a queue must share a prefix")


def _require_consistent_waiters(holder: HolderRule, *, waiters: bool) -> None:
    """Raise DeclarationError if the `waiters` field contradicts the holder rule."""
    if waiters and holder is HolderRule.ONLY_KEY:
        _reject(
            "waiters",
            f'true contradicts holder = "{holder.value}": each waiter needs its own key. Use'
            f' holder = "{HolderRule.LOWEST_CREATE_REVISION.value}"',
        )
    if not waiters and holder is not HolderRule.ONLY_KEY:
        _reject(
            "waiters",
            f'false contradicts holder = "{holder.value}": a queue has waiters. Use'
            f' holder = "{HolderRule.ONLY_KEY.value}"',
        )


def _read_conditions(table: Mapping[str, Any], pattern: KeyPattern) -> tuple[Condition, ...]:
    """Parse a recipe's conditions, ordered so that the cheapest are checked first."""
    conditions: list[Condition] = []
    if "lease" in table:
        conditions.append(HasLease(_read_bool(table, "lease")))
    if lease := pattern.placeholder(LEASE):
        conditions.append(OwnLease(lease.type))
    if "value" in table:
        conditions.append(ValueIs(_read_choice(table, "value", ValueForm)))
    if "value_begins" in table:
        conditions.append(ValueBegins(_read_strings(table, "value_begins")))
    if "json_fields" in table:
        conditions.append(JsonFields(_read_strings(table, "json_fields")))
    if "json_lease" in table:
        conditions.append(JsonLease(_read_string(table, "json_lease")))
    return tuple(conditions)
