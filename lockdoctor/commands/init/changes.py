"""Change the config file after showing what that does, or only print the change."""

import sys
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from lockdoctor.commands.init.config_file import DEFAULT_CONFIG, ConfigFile
from lockdoctor.commands.init.family import LEADER, Family
from lockdoctor.commands.init.login import identify
from lockdoctor.commands.init.patterns import delays_warning, find_overridden_table, split_by_name
from lockdoctor.commands.init.screen import Dialog, show
from lockdoctor.commands.init.toml_text import (
    format_doubt,
    format_prefix,
    format_table,
    list_table_lines,
)
from lockdoctor.core.formatting import brief_name, count, format_hold_time, safe
from lockdoctor.core.locks.durations import format_duration
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Policy, Scope
from lockdoctor.core.rules.outlier_rules import BLOCKING_WARNS_AFTER_S
from lockdoctor.errors import FileRefusedError, OutputError
from lockdoctor.remediation.cautions import format_names
from lockdoctor.runtime.terminal import write_output

JOB_EFFECT = (
    "max_hold replaces the warning after 10m of blocking. A longer hold counts as leaked, and"
    " `revoke --yes` can free it."
)
WARNING_EFFECT = (
    "suspect_after only warns. A healthy job that takes longer is reported too. Give it a limit"
    " with `init LOCK --max-hold TIME --write`. A lock without keepalives needs such a limit to be"
    " reported."
)

_DECLARATIONS = {
    Kind.LOCK: "lock declaration",
    Kind.ELECTION: "leader declaration",
    Kind.REGISTRATION: "registration declaration",
}


def comment_out_doubts(families: Sequence[Family], file: ConfigFile, policy: Policy) -> list[str]:
    """Return a commented-out table for each doubt. It is by name unless any answer is safe."""
    doubts: list[Family] = []
    for family in (family for family in families if family.doubt):
        answers = LEADER, Limits(max_hold_s=family.suggested_s or 1.0)
        overrides = any(find_overridden_table(replace(family, table=a), policy) for a in answers)
        doubts += split_by_name(family) if overrides else [family]
    return list(filter(None, (format_doubt(family, file.cluster, file.text) for family in doubts)))


def print_change(file: ConfigFile, tables: Sequence[Family], comments: Sequence[str]) -> str:
    """Print what --write would append, for people to add by hand, and return the outcome."""
    blocks = (format_table(family, file.cluster) for family in tables)
    text = "\n".join((*map(format_prefix, file.added_prefixes), *blocks, *comments))
    # TOML is UTF-8 in every locale.
    write_output("the tables", lambda out: out.buffer.write(text.encode()))
    if file.is_special:
        return "Nothing was changed. Add this to your config file."
    if file.is_new:
        also = ", and these tables" if text else ""
        return f"Nothing was changed. --write creates {file.name} with this run's settings{also}."
    return f"Nothing was changed. --write appends this to {file.name}."


def write_change(
    file: ConfigFile, tables: Sequence[Family], comments: Sequence[str], dialog: Dialog | None
) -> str | None:
    """Show a change and its effects, write it, and return the outcome; None if a dialog says no."""
    try:
        content = file.compose(tables, comments)
        if lines := list(_describe_change(file, tables)):
            show(sys.stdout, *lines)
        if dialog and not _ask_to_write(file, content, tables, dialog):
            return None
        file.write(content)
    except FileRefusedError, OutputError:
        print_change(file, tables, ())  # so that the answers are not lost
        raise
    added = _count_additions(file, tables, comments)
    outcome = f"{'Created' if file.is_new else 'Updated'} {file.name}{added and f' with {added}'}."
    if file.is_new:  # `serve` watches only the files that it has read
        outcome += "\nIf `serve` is running, restart it with this file as its --config."
    return outcome


def describe_unsaved(tables: Sequence[Family]) -> str:
    """Return the outcome of a change that the user did not confirm."""
    if tables:
        return "Nothing was changed, so the cron line has none of these lock settings."
    return "Nothing was changed."


def _ask_to_write(
    file: ConfigFile, content: bytes, tables: Sequence[Family], dialog: Dialog
) -> bool:
    """Ask the last question. Enter neither saves a risky change nor discards any answers."""
    if file.is_new:
        is_found = file.path.absolute() == DEFAULT_CONFIG.absolute()
        which = "in this directory" if is_found else "that read this file"
        dialog.say("", f"Later commands {which} will use its connection and history.")
    question = f"\n{'Create' if file.is_new else 'Write this to'} {file.name}?"
    risk = _find_risk(file, content, tables)
    if risk is None:
        return dialog.confirm(question, default=True)
    why = f"Enter does not confirm this change, because it {risk}."
    return dialog.confirm(question, default=None if dialog.has_answers else False, why=why)


def _find_risk(file: ConfigFile, content: bytes, tables: Sequence[Family]) -> str | None:
    """Say how a file's new content can widen what scripts delete, or hide a leak; else None."""
    old, new = file.parse(file.content), file.parse(content)
    before, after = old.build_policy({}), new.build_policy({})
    if not all(family.new_table.only_warns for family in tables):
        return "sets a limit or a kind"
    if any(delays_warning(family, before, after) for family in tables):
        return "delays a warning"
    if any(table not in old.tables for table in new.tables if table.scope is Scope.PREFIX):
        return "adds a prefix, which `revoke --yes` will scan"
    if identify(new.connection) != identify(old.connection):
        return "saves a login or a client certificate, which may allow `revoke` to delete keys"
    return None


def _count_additions(file: ConfigFile, tables: Sequence[Family], comments: Sequence[str]) -> str:
    """Return what a change adds, such as "2 limits and 3 warnings"; "" for none of these."""
    limits = sum("max_hold_s" in family.table for family in tables)
    warnings = sum("suspect_after_s" in family.table for family in tables)
    # A kind beside a limit or a warning is only there to make that setting apply.
    kinds = [family.table["kind"] for family in tables if family.table.keys() == {"kind"}]
    numbers = (
        (limits, "limit", "limits"),
        (warnings, "warning", "warnings"),
        *((kinds.count(kind), noun, f"{noun}s") for kind, noun in _DECLARATIONS.items()),
        (len(file.added_prefixes), "prefix", "prefixes"),
        (len(comments), "commented-out table", "commented-out tables"),
    )
    parts = [count(number, one, many) for number, one, many in numbers if number]
    return " and ".join(filter(None, (", ".join(parts[:-1]), *parts[-1:])))


def _describe_change(file: ConfigFile, tables: Sequence[Family]) -> Iterator[str]:
    """Yield the TOML that a file will get, and its effects. Like effects are said once."""
    if file.beginning:
        yield f"\n{file.name} is new, so it begins with the settings of this run:\n"
        yield from (line and f"  {safe(line)}" for line in file.beginning.splitlines())
    for prefix in file.added_prefixes:
        yield from ("", *(f"  {safe(line)}" for line in format_prefix(prefix).splitlines()))
    for family in tables:
        lines = [f"  {safe(line)}" for line in list_table_lines(family, file.cluster)]
        if numbers := file.find_changed_lines(family):
            lines[-1] += f"  # changes line {', '.join(map(str, numbers))}"
        if family is tables[0]:
            yield ""
        yield from lines
    if tables:
        yield from ("", *_describe_effects(tables))
    limited = [family for family in tables if "max_hold_s" in family.table]
    if any(family.doubt for family in limited):
        yield JOB_EFFECT
    elif limited:
        yield (
            "`revoke --yes` can free a hold over its limit. That counts as leaked: CRITICAL with"
            " waiters."
        )
    if any("suspect_after_s" in family.table for family in tables):
        yield WARNING_EFFECT


def _describe_effects(tables: Sequence[Family]) -> Iterator[str]:
    """Yield each effect once, after the names of its tables unless it applies to them all."""
    names_by_effect: dict[str, list[str]] = {}
    for family in tables:
        for effect in _list_effects(family):
            names_by_effect.setdefault(effect, []).append(brief_name(family.subject))
    effects_by_label: dict[str, list[str]] = {}
    for effect, names in names_by_effect.items():
        label = f"For {format_names(names)}: " if len(names) < len(tables) else ""
        effects_by_label.setdefault(label, []).append(effect)
    # After a line about one table, a line without a label would seem to be about that table too.
    for label in sorted(effects_by_label, key=bool):
        yield label + " ".join(effects_by_label[label])


def _list_effects(family: Family) -> Iterator[str]:
    kind = family.table.get("kind")
    if family.is_plain_key and family.scope is Scope.PATTERN and not family.doubt:
        yield f"It matches {format_names(list(map(brief_name, sorted(family.names))))}."
    if kind is Kind.LOCK:
        which = "Each match" if family.scope is Scope.PATTERN else "It"
        yield f"{which} will count as a lock, so `revoke --yes` can delete it once it is leaked."
    elif kind is Kind.REGISTRATION:
        yield "It will never be reported for its age, or offered by `revoke`."
    elif kind is Kind.ELECTION:
        yield "A leader is never reported for its age, even if it is leaked."
        yield "`revoke` leaves it alone without --force."
    if "max_hold_s" in family.table:
        yield from _list_limit_effects(family, family.table["max_hold_s"])
    elif family.deadlocked and kind in {Kind.ELECTION, Kind.REGISTRATION}:
        yield "No deadlock through it will be reported, not even a real one."


def _list_limit_effects(family: Family, limit_s: float) -> Iterator[str]:
    limit, max_wait_s = format_duration(limit_s), family.settings.get("max_wait_s")
    if family.limit_s is not None:
        old = format_duration(family.limit_s)
        yield f"The limit will then be {limit}, not {old}."
    elif not family.doubt:  # the limits that a person has just typed share JOB_EFFECT
        if max_wait_s is None and limit_s != BLOCKING_WARNS_AFTER_S:
            old = format_duration(BLOCKING_WARNS_AFTER_S)
            yield f"A hold that blocks others will then warn after {limit}, not {old}."
        else:
            yield f"A hold will then be reported after {limit}, whether or not it blocks others."
    if any(table.remediation for table in family.tables):
        yield "`check --treat` may free a longer hold, unattended."
    if max_wait_s is not None and max_wait_s < limit_s:
        yield f"Waits over {format_duration(max_wait_s)} still warn, because of max_wait."
    if longer := sum(hold.at_least_s > limit_s for hold in family.long_holds):
        yield f"{count(longer, 'earlier hold')} would have counted as leaked."
    if family.held_s >= limit_s:
        yield f"The current hold ({format_hold_time(family.held_s)}) counts as leaked at once."
    elif family.suspect and not family.doubt:
        yield f"The current hold ({format_hold_time(family.held_s)}) is within the limit."
    if family.deadlocked:
        yield "Checks do not report the deadlock while each hold is within its own [[lock]] limit."
