"""Read the [[prefix]] and [[lock]] tables of lockdoctor.toml."""

from collections.abc import Callable, Collection, Iterable
from functools import partial
from typing import Any

from msgspec.structs import replace

from lockdoctor.config.toml_values import (
    as_count,
    as_duration,
    as_duration_or_off,
    as_duration_or_zero,
    as_limit,
    as_one_of,
    as_prefix,
    as_prefix_hex,
    as_text,
    as_url,
)
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import (
    LIMITS,
    ConfigTable,
    Limit,
    Limits,
    Scope,
    Syntax,
    TreatSettings,
    inherit_limits,
)
from lockdoctor.options.parsers import did_you_mean
lazy from lockdoctor.config.toml_reader import Converter, Schema, TomlTable

UNNAMED_CLUSTER = ""
"""The `cluster` of a [[lock]] that applies only to runs against none of the [clusters.NAME]."""

type ClusterTables = dict[str, tuple[ConfigTable, ...]]
"""The [[lock]] tables that apply to one cluster only, by its name."""


def parse_tables(
    root: TomlTable, clusters: Collection[str], warnings: list[str]
) -> tuple[tuple[ConfigTable, ...], ClusterTables]:
    """Return the tables for every cluster and for single ones. Add idle settings to `warnings`."""
    toml_tables: dict[str | None, list[TomlTable]] = {}
    for toml in root.tables("lock"):
        toml_tables.setdefault(_parse_cluster(toml, clusters), []).append(toml)
    tables = {cluster: _parse_lock_tables(own, warnings) for cluster, own in toml_tables.items()}
    # A [[lock]] with kind = "lock" inherits the limits of a [[prefix]] of another kind.
    locks = [
        table.prefix
        for own in tables.values()
        for table in own
        if table.limits.get("kind") is Kind.LOCK
    ]
    common = _parse_prefix_tables(root, locks, warnings) + tables.get(None, ())
    return common, {cluster: own for cluster, own in tables.items() if cluster is not None}


def merge_tables(tables: Iterable[ConfigTable]) -> tuple[ConfigTable, ...]:
    """Return one table per prefix, name and pattern. A later one overrides individual limits."""
    merged: dict[tuple[Scope, bytes], ConfigTable] = {}
    for table in tables:
        earlier = merged.get((table.scope, table.prefix))
        limits = inherit_limits(earlier, (table,)) if earlier else table.limits
        merged[table.scope, table.prefix] = replace(table, limits=limits)
    return tuple(merged.values())


def find_lock_tables(root: TomlTable, table: ConfigTable, cluster: str | None) -> list[TomlTable]:
    """Return each [[lock]] with a table's name or pattern, and with this `cluster` or none."""
    return [
        toml
        for toml in root.tables("lock")
        if toml.content.get("cluster") == cluster
        and _pop_subject(toml, toml.read(_LOCK)) == (table.scope, table.prefix)
    ]


def _parse_cluster(toml: TomlTable, clusters: Collection[str]) -> str | None:
    """Return the only cluster to which a [[lock]] applies; None if it applies to all."""
    if "cluster" not in toml.content:
        return None
    name: str = toml.value("cluster", _LOCK["cluster"][1])
    # Not a warning: if the table were skipped, `revoke` could take the job for a leak.
    if name != UNNAMED_CLUSTER and name not in clusters:
        hint = did_you_mean(name, clusters) or "Add it, or remove this table"
        raise toml.error("cluster", f"the file has no cluster {name!r}. {hint}")
    return name


def _parse_prefix_tables(
    root: TomlTable, locks: list[bytes], warnings: list[str]
) -> tuple[ConfigTable, ...]:
    """Parse the [[prefix]] tables, and apply the top-level limits as their defaults."""
    tables: dict[bytes, ConfigTable] = {}
    for toml in root.tables("prefix"):
        table = _parse_prefix_table(toml, warnings)
        unused = _list_unused_limits(toml, table.limits)
        if unused and not any(name.startswith(table.prefix) for name in locks):
            warnings += unused
        if table.prefix in tables:
            raise toml.error(None, "duplicate [[prefix]] for this prefix. Merge the two tables")
        tables[table.prefix] = table
    top = replace(root, content={key: root.content[key] for key in TOP if key in root.content})
    if not top.content:
        return tuple(tables.values())
    # Tables do not inherit from each other, so each gets the default, and b"" covers other keys.
    default = top.read(TOP)
    tables.setdefault(b"", ConfigTable(b"", Limits()))
    return tuple(replace(table, limits=default | table.limits) for table in tables.values())


def _parse_prefix_table(toml: TomlTable, warnings: list[str]) -> ConfigTable:
    values = toml.read({**_PREFIX, **_TREAT})
    if ("prefix" in values) == ("prefix_hex" in values):
        raise toml.error(None, "a [[prefix]] needs exactly one of prefix and prefix_hex")
    prefix = values.pop("prefix", None) or values.pop("prefix_hex", b"")
    for key, (name, _) in _build_schema(lambda limit: limit.syntax == "time").items():
        if values.get(name) == 0:  # not an error, because early releases accepted it
            del values[name]
            warnings.append(
                f"{toml.location(key)}: {key} is skipped, because zero would flag everything."
                " For no limit, leave the key out."
            )
    if values.get("critical_hold_s", float("inf")) < values.get("max_hold_s", 0.0):
        raise toml.error("critical_hold", "critical_hold must not be shorter than max_hold")
    _check_progress(toml)
    treat = {name: values.pop(name) for name, _ in _TREAT.values() if name in values}
    remediation = _parse_remediation(toml, treat, prefix, values) if treat else None
    return ConfigTable(prefix, values, remediation)


def _parse_lock_tables(
    toml_tables: list[TomlTable], warnings: list[str]
) -> tuple[ConfigTable, ...]:
    """Return one table per name or pattern, merging [[lock]] tables because users paste them in."""
    by_subject: dict[tuple[Scope, bytes], dict[str, Any]] = {}
    for toml in toml_tables:
        values = toml.read(_LOCK)
        values.pop("cluster", None)
        scope, subject = _pop_subject(toml, values)
        limits = by_subject.setdefault((scope, subject), {})
        for key, (name, _) in _LOCK.items():
            if name in values and limits.setdefault(name, values[name]) != values[name]:
                raise toml.error(
                    key, f"an earlier [[lock]] of this {scope.value} sets {key}. Remove one"
                )
        if limits.get("critical_hold_s", float("inf")) < limits.get("max_hold_s", 0.0):
            raise toml.error(None, "critical_hold must not be shorter than max_hold")
        warnings += _list_unused_limits(toml, limits)
    return tuple(
        ConfigTable(subject, limits, scope=scope) for (scope, subject), limits in by_subject.items()
    )


def _pop_subject(toml: TomlTable, values: dict[str, Any]) -> tuple[Scope, bytes]:
    """Remove the name or pattern from the values of a [[lock]], and return it."""
    subjects = [key for key in ("name", "name_hex", "pattern") if key in values]
    if len(subjects) != 1:
        raise toml.error(None, "a [[lock]] needs exactly one of name, name_hex and pattern")
    return Scope.PATTERN if "pattern" in values else Scope.NAME, values.pop(subjects[0])


def _list_unused_limits(toml: TomlTable, limits: Limits) -> list[str]:
    """Return a warning for each limit that only locks have, if the kind is another one."""
    kind = limits.get("kind", Kind.LOCK)
    return [
        f"{toml.location(key if key in toml.content else 'kind')}: {key} has no effect beside"
        f' kind = "{kind.value}". Remove one.'
        for key in ("max_hold", "max_wait")
        if kind is not Kind.LOCK and f"{key}_s" in limits and {key, "kind"} & toml.content.keys()
    ]


def _check_progress(toml: TomlTable) -> None:
    """Require that max_stall and one of progress and progress_url are only set together."""
    sources = [key for key in ("progress", "progress_url") if key in toml.content]
    if len(sources) > 1:
        raise toml.error(
            "progress_url", "progress and progress_url are mutually exclusive. Remove one"
        )
    key, required = (sources[0], "max_stall") if sources else ("max_stall", "progress")
    if key in toml.content and required not in toml.content:
        raise toml.error(
            key, f"{key} has no effect without {required}. Add {required}, or remove it"
        )


def _parse_remediation(
    toml: TomlTable, treat: dict[str, Any], prefix: bytes, limits: Limits
) -> TreatSettings:
    if "how" not in treat:
        orphan = next(key for key in toml.content if key in _TREAT)
        raise toml.error(orphan, f"{orphan} has no effect without treat. Add treat, or remove it")
    if not prefix:
        raise toml.error("treat", "treat cannot apply to all keys. Set a non-empty prefix")
    if limits.get("kind", Kind.LOCK) is not Kind.LOCK:
        raise toml.error("treat", "treat only applies to locks. Remove treat or kind")
    if "min_held_s" not in treat:
        raise toml.error(
            "treat", 'treat needs a minimum hold time. Add, for example, treat_min_held = "30m"'
        )
    if treat["min_held_s"] < limits.get("max_hold_s", 0.0):
        raise toml.error("treat_min_held", "treat_min_held must not be shorter than max_hold")
    return TreatSettings(**treat)


_CONVERTERS: dict[Syntax, Converter] = {
    "time or 0": as_duration_or_zero,
    "time or off": as_duration_or_off,
    "count": as_count,
    "kind": partial(as_one_of, [kind for kind in Kind if kind not in {Kind.UNKNOWN, Kind.DATA}]),
    "prefix": as_prefix,
    "url": as_url,
}


def _build_schema(is_allowed: Callable[[Limit], bool], as_time: Converter = as_limit) -> Schema:
    return {
        name.removesuffix("_s"): (name, _CONVERTERS.get(limit.syntax, as_time))
        for name, limit in LIMITS.items()
        if is_allowed(limit)
    }


_PREFIX: Schema = {
    "prefix": ("prefix", as_prefix),
    "prefix_hex": ("prefix_hex", as_prefix_hex),
    **_build_schema(lambda limit: limit.about != "sessions", as_duration_or_zero),
}
TOP = _build_schema(lambda limit: limit.has_top_default or limit.about == "sessions")
"""The limits at the top of the file."""
_LOCK: Schema = {
    "cluster": ("cluster", lambda raw: raw if raw == UNNAMED_CLUSTER else as_text(raw)),
    "name": ("name", as_prefix),
    "name_hex": ("name_hex", as_prefix_hex),
    "pattern": ("pattern", lambda raw: as_text(raw).encode()),
    # Zero is an error here: if it were skipped, the lock would get its prefix's limit.
    **_build_schema(lambda limit: limit.about in {"hold", "lock"}),
}
_TREAT: Schema = {
    "treat": ("how", partial(as_one_of, (Action.REVOKE, Action.RELEASE, Action.QUARANTINE))),
    "treat_min_held": ("min_held_s", as_duration),
    "treat_min_runs": ("min_runs", as_count),
    "treat_max_per_run": ("max_per_run", as_count),
    "treat_max_per_day": ("max_per_day", as_count),
}
PREFIX_KEYS = (*_PREFIX, *_TREAT)
LOCK_KEYS = tuple(_LOCK)
