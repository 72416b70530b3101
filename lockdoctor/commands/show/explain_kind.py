"""Run `show --explain-kind`: report which lock recipe matches a key, and why the others do not."""

from collections.abc import Iterator
from functools import partial
from typing import TextIO

from rich.console import RenderableType
from rich.text import Text

from lockdoctor.core.formatting import count, format_bytes, printable, safe
from lockdoctor.core.interfaces import Cluster, StopRequest
from lockdoctor.core.locks.explain import (
    Explanation,
    MatchOutcome,
    RecipeResult,
    explain_key,
    explain_name,
    prefix_to_explain,
)
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.locks.locks import Basis
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.locks.recipes.conditions import (
    Beside,
    Condition,
    HasLease,
    JsonFields,
    JsonLease,
    NotConfigured,
    OwnLease,
    ValueBegins,
    ValueForm,
    ValueIs,
)
from lockdoctor.errors import AccessDeniedError, ClusterUnreachableError
from lockdoctor.etcd.client import connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.output.json.values import (
    Json,
    lease_id_json,
    text_and_base64,
    write_versioned,
)
from lockdoctor.output.terminal.layout import grid, indented
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import write_result

_BASIS_DESCRIPTIONS = {
    Basis.POLICY: "set by --kind or lockdoctor.toml",
    Basis.OWN_RECIPE: "set by a [[recipe]]",
    Basis.LAYOUT: "certain from its layout",
    Basis.LIKELY: "likely from its name",
    Basis.NAME: "likely, because its name says so",
    Basis.SHORT_HOLDS: "likely, because such keys are held only briefly",
    Basis.UNKNOWN: "unknown",
}
"""How a key's kind was determined, as a phrase that follows "Kind lock:"."""

_VALUE_FORM_DESCRIPTIONS = {
    ValueForm.EMPTY: "the value is empty",
    ValueForm.NOT_EMPTY: "the value is not empty",
    ValueForm.UUID: "the value is a UUID",
    ValueForm.UUID1_BYTES: "the value is the 16 bytes of a UUID with a time",
    ValueForm.UUID1_TEXT: "the value is the text of a UUID with a time",
    ValueForm.UUID_BASE64: "the value is a UUID in Base64",
    ValueForm.PROCESS: "the value names one process",
    ValueForm.JSON: "the value is a JSON object",
    ValueForm.NUMBER: "the value is a number",
}

_LEASE_FORMS = {"hex": "hex without padding", "padded": "hex with leading zeros", "dec": "decimal"}


def _describe_condition(condition: Condition | Beside) -> str:
    """Describe one condition of a recipe as a clause, such as "the key has a lease"."""
    match condition:
        case OwnLease():
            form = _LEASE_FORMS[condition.form]
            return f"{{lease}} is the key's own lease in {form}, or looks like one if it has none"
        case HasLease():
            return "the key has a lease" if condition.wanted else "the key has no lease"
        case ValueIs():
            return _VALUE_FORM_DESCRIPTIONS[condition.form]
        case ValueBegins():
            texts = " or ".join(repr(text) for text in condition.texts)
            return f"the value begins with {texts}"
        case JsonFields():
            fields = ", ".join(map(safe, condition.names))
            return f"the value is a JSON object with {fields}"
        case JsonLease():
            return f"the field {safe(condition.name)} of the JSON value is the key's own lease"
        case NotConfigured():
            return "lockdoctor.toml does not name the keys of this directory as separate locks"
        case Beside():
            names = " or ".join(map(safe, condition.names))
            return f"a key of the recipe {names} is in the same directory"


def _describe_step(step: RecipeResult) -> str:
    """Describe in one sentence whether a recipe matches the key, and why."""
    clauses = ", and ".join(map(_describe_condition, step.conditions))
    match step.outcome:
        case MatchOutcome.TAKES:
            return "Matches."
        case MatchOutcome.IF:
            return f"Matches if {clauses}." if clauses else "Matches otherwise."
        case MatchOutcome.PATTERN:
            return "Its pattern does not match the key."
        case MatchOutcome.CONDITION:
            return f"Not met: {clauses}."
        case MatchOutcome.LATER:
            return "Matches, but an earlier recipe takes precedence."


def _write_json(explanation: Explanation, out: TextIO) -> None:
    key, lock = explanation.key, explanation.lock
    document: Json = {
        **text_and_base64("key", explanation.name),
        "is_in_etcd": key is not None,
        "not_read": None if explanation.unread_reason is None else safe(explanation.unread_reason),
        "lease": lease_id_json(key.lease_id) if key else None,
        "value_size": key.value_size if key else None,
        **text_and_base64("lock", lock.name if lock else None),
        "recipe": lock.recipe.value if lock else None,
        "kind": lock.kind.value if lock else None,
        "kind_basis": lock.basis.json_name if lock else None,
        "taken_by": explanation.matched_recipe.name if explanation.matched_recipe else None,
        "recipes": [_step_to_json(step) for step in explanation.steps],
    }
    write_versioned(document, out)


def _step_to_json(step: RecipeResult) -> Json:
    recipe = step.recipe
    return {
        "name": safe(recipe.name),
        "recipe": safe(recipe.recipe.value),
        "match": safe(recipe.match.text),
        "holder": recipe.holder.value,
        "waiters": recipe.has_queue,
        "kind": recipe.kind.value,
        "kind_basis": recipe.basis.value,
        "source": safe(recipe.source) or None,
        "outcome": step.outcome.value,
        "conditions": [_describe_condition(condition) for condition in step.conditions],
        "text": _describe_step(step),
    }


_OUTCOME_STYLES = {MatchOutcome.TAKES: "bold green", MatchOutcome.IF: "yellow"}


def _render_explanation(explanation: Explanation) -> Iterator[RenderableType]:
    """Render the result of --explain-kind: the key, each relevant recipe, and what to do."""
    yield Text(printable(explanation.name), style="bold")
    yield from map(indented, _describe_key(explanation))
    shown = [step for step in explanation.steps if _is_shown(step)]
    yield Text("\nRecipes, in order of precedence", style="bold")
    yield grid(_build_recipe_rows(shown))
    hidden_count = len(explanation.steps) - len(shown)
    yield indented(f"{count(hidden_count, 'other recipe')}: the pattern does not match the key.")
    if explanation.lock is not None and not explanation.lock.basis.is_certain:
        yield Text("\nWhat to do", style="bold")
        yield indented(
            "To set the kind, use --kind, or add a [[recipe]] or [[prefix]] to lockdoctor.toml."
        )


def _describe_key(explanation: Explanation) -> Iterator[str]:
    """Yield the lines under the key's name: its lease, value size, lock, recipe and kind."""
    key, lock = explanation.key, explanation.lock
    if key is None or lock is None:
        reason = safe(explanation.unread_reason or "etcd was not read")
        yield f"Only the name was checked: {reason}."
        return
    lease = f"lease {hex_id(key.lease_id)}" if key.has_lease else "no lease"
    yield f"{lease}, value of {format_bytes(key.value_size)}"
    yield f"Lock {printable(lock.name)}, recipe {safe(lock.recipe.value)}."
    if lock.basis is Basis.UNKNOWN:
        yield "Kind unknown: lockdoctor skips this key."
    else:
        yield f"Kind {lock.kind.value}: {_BASIS_DESCRIPTIONS[lock.basis]}."


def _is_shown(step: RecipeResult) -> bool:
    """Return whether to list a recipe: if its pattern matches, or if the user defined it."""
    return step.outcome is not MatchOutcome.PATTERN or step.recipe.basis is Basis.OWN_RECIPE


def _build_recipe_rows(steps: list[RecipeResult]) -> Iterator[tuple[Text, str, Text]]:
    for step in steps:
        recipe = step.recipe
        source = f"\nSource: {safe(recipe.source)}" if recipe.source else ""
        is_match = step.outcome is MatchOutcome.TAKES
        yield (
            Text(safe(recipe.name), style=_OUTCOME_STYLES.get(step.outcome, "")),
            recipe.kind.value,
            Text(f"{safe(recipe.match.text)}\n{_describe_step(step)}{source if is_match else ''}"),
        )


async def explain_kind(cluster: Cluster, name: bytes, policy: Policy) -> Explanation:
    """
    Read a key and its neighbors, and explain which recipe matches it and why others do not.

    If the key does not exist, only its name is checked.
    """
    by_name = {key.key: key for key in (await cluster.keys(name)).keys}
    if name not in by_name:
        return explain_name(name, policy.recipes, "etcd has no such key")
    key = by_name[name]
    prefix = prefix_to_explain(key, policy.recipes)
    try:
        keys = (await cluster.keys(prefix)).keys
    except AccessDeniedError:
        # The role may read the key but not its neighbors, so explain the key on its own.
        prefix, keys = name, (key,)
    return explain_key(key, keys if key in keys else (*keys, key), prefix, policy)


def run_explain_kind(
    settings: ConnectionSettings, name: bytes, policy: Policy, output_format: str
) -> ExitStatus:
    """Run `show --explain-kind`. If etcd cannot be read, only the key's name is checked."""
    signals = SignalAwareRunner(StopRequest())
    try:
        explanation = signals.run(_connect_and_explain(settings, name, policy))
    except (ClusterUnreachableError, AccessDeniedError) as error:
        explanation = explain_name(name, policy.recipes, str(error).rstrip("."))
    parts = _render_explanation(explanation)
    write_result(output_format, "the result", partial(_write_json, explanation), parts)
    return ExitStatus.NOTHING_FOUND


async def _connect_and_explain(
    settings: ConnectionSettings, name: bytes, policy: Policy
) -> Explanation:
    async with await connect(settings, SystemClock(), 1) as cluster:
        return await explain_kind(cluster, name, policy)
