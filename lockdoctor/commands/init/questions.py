"""Ask a person about the families that could be long jobs, leaders or leaks."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from lockdoctor.commands.init.answers import MAY_BE_WAITER, apply_answer, may_wait
from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.facts import format_age, list_facts
from lockdoctor.commands.init.family import Family, ReasonToAsk
from lockdoctor.commands.init.login import Logins
from lockdoctor.commands.init.patterns import split_by_name, widen
from lockdoctor.commands.init.screen import MAX_LISTED_LOCKS, Dialog
from lockdoctor.core.formatting import brief_name, safe
from lockdoctor.core.locks.durations import format_duration, parse_duration
from lockdoctor.core.locks.hand_made import is_named_like_lock
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Policy, Scope
from lockdoctor.errors import FileRefusedError

_ANSWERS = {
    **dict.fromkeys(("j", "job", "jobs"), "j"),
    **dict.fromkeys(("l", "leader"), "l"),
    **dict.fromkeys(("k", "leak", "leaks", "deadlock"), "k"),
    **dict.fromkeys(("n", "not a lock"), "n"),
    **dict.fromkeys(("", "s", "skip"), "s"),
}
_KINDS = {"l": Kind.ELECTION, "n": Kind.REGISTRATION}


def ask_for_tables(
    dialog: Dialog,
    families: Sequence[Family],
    file: ConfigFile,
    policy: Policy,
    longest_s: Mapping[bytes, float],
) -> list[Family]:
    """
    Ask about each doubt, and return the families that get a table: proposed, then answered.

    Args:
        longest_s: The longest hold of each lock that the scan or the history has seen.
    """
    answers: list[Family] = []
    offered: set[bytes] = set()  # or asked about: a second table for a pattern would conflict
    accepted: list[set[bytes]] = []  # the other locks of each pattern that the person agreed to
    left_to_warn: set[bytes] = set()  # such as a leak, which no pattern may silence

    def is_covered(family: Family) -> bool:
        has_table = any(table.scope is Scope.NAME for table in family.tables)
        return not has_table and any(family.names <= names for names in accepted)

    for family in families:
        if not family.doubt or is_covered(family) or dialog.has_ended:
            continue
        offered.add(family.subject)
        dialog.say("", " ".join(list_facts(family)))
        while (answer := _ask_about(dialog, family)) and (error := _find_error(answer, file)):
            dialog.say(error)
        if answer is None:
            left_to_warn |= family.names
            continue
        if answer.scope is Scope.PATTERN and answer.undeclared and "max_hold_s" in answer.table:
            answers += _declare_by_name(dialog, answer)
            continue
        wider = widen(answer, longest_s, policy)
        is_harmless = wider is not None and left_to_warn.isdisjoint(wider.also_matches)
        # The file refuses a pattern for a lock whose table by name would win over it.
        if wider and is_harmless and wider.subject not in offered and not _find_error(wider, file):
            offered.add(wider.subject)
            if _offer_pattern(dialog, wider, longest_s):
                answer = wider
                accepted.append(set(wider.also_matches))
        answers.append(answer)
    return [family for family in families if family.table and not is_covered(family)] + answers


def _ask_about(dialog: Dialog, family: Family) -> Family | None:
    """Return the family with the table that the person asks for; None to leave it as it is."""
    is_freed = family.doubt is ReasonToAsk.FORCE_RELEASED
    choice = "k" if is_freed else _ask_kind(dialog, family)
    if choice in _KINDS:
        return apply_answer(family, Limits(kind=_KINDS[choice]))
    if choice == "s" or (choice == "k" and family.doubt is ReasonToAsk.DEADLOCK):
        return None  # a limit would excuse a real deadlock
    if may_wait(family) and not is_named_like_lock(family.subject):
        dialog.say(MAY_BE_WAITER)
        return None
    if choice == "j":
        return _ask_limit(dialog, family, family.suggested_s)
    if family.limit_s is not None and not family.undeclared:
        return None
    dialog.say("With a limit, the next leak that blocks others is CRITICAL.")
    # How long a leak lasted says nothing about a healthy hold, so nothing is suggested.
    answer = _ask_limit(dialog, family, None)
    return answer and replace(answer, reason="It has leaked before: a longer hold is a leak.")


def _declare_by_name(dialog: Dialog, answer: Family) -> list[Family]:
    """Return a table for each force-released key of a family whose kind is unknown."""
    # With the kind in a pattern, `revoke --yes` could delete registrations that match it too.
    pattern = brief_name(answer.subject)
    dialog.say(
        f"Checks will still skip other keys like {pattern}. If all are locks, add a [[lock]]"
        ' with that pattern, kind = "lock" and max_hold.'
    )
    keys = (one for one in split_by_name(answer) if one.undeclared)
    return [replace(apply_answer(one, answer.table), reason=answer.reason) for one in keys]


def _ask_kind(dialog: Dialog, family: Family) -> str:
    leak = "a deadlock" if family.doubt is ReasonToAsk.DEADLOCK else "a leak"
    choices = {"j": "a job", "l": "a leader", "k": leak, "n": "not a lock", "s": "not sure"}
    if not family.may_be_leader:
        del choices["l"]
    if not family.is_plain_key:
        del choices["n"]
    while True:
        dialog.say("What is it?  " + "  ".join(f"[{key}] {text}" for key, text in choices.items()))
        answer = dialog.read(f"[{'/'.join(choices).replace('s', 'S')}] ").lower()
        if _ANSWERS.get(answer) in choices:
            return _ANSWERS[answer]


def _ask_limit(dialog: Dialog, family: Family, suggested_s: float | None) -> Family | None:
    """Ask for a limit until the answer is one; None if the person gives none after all."""
    default = format_duration(suggested_s) if suggested_s else "skip"
    if suggested_s:
        dialog.say("The suggestion ignores open and force-released holds, and a lone outlier.")
    else:
        dialog.say("Type a limit above the longest healthy hold that you expect, such as 90m.")
    while True:
        answer = dialog.read(f"Report it as leaked after how long? [{default}] ") or default
        if dialog.has_ended or _ANSWERS.get(answer.lower()) == "s":
            return None
        try:
            limit_s = parse_duration(answer)
        except ValueError as error:
            dialog.say(f"{safe(str(error))}.")
            continue
        if limit_s >= 1:
            as_written_s = parse_duration(format_duration(limit_s))
            return apply_answer(family, Limits(max_hold_s=as_written_s))
        dialog.say("The limit must be at least 1s.")


def _offer_pattern(dialog: Dialog, wider: Family, longest_s: Mapping[bytes, float]) -> bool:
    """List the other locks that a pattern would reach, longest holds first, and ask about it."""
    others = sorted(wider.also_matches, key=lambda name: (-longest_s[name], name))
    pattern = brief_name(wider.subject)
    seen = " Others seen so far:" if others else ""
    dialog.say(f"The pattern {pattern} would cover every lock there.{seen}")
    for name in others[:MAX_LISTED_LOCKS]:
        line = f"  {brief_name(name)}"
        if longest_s[name] >= 1:
            line += f", longest hold {format_age(longest_s[name])}"
        if longest_s[name] > wider.table.get("max_hold_s", math.inf):
            line += ", which is over this limit"
        dialog.say(line)
    if rest := others[MAX_LISTED_LOCKS:]:
        dialog.say(f"  and {len(rest):,} more")
    return dialog.confirm(f"Apply this to {pattern}?")


def ask_about_login(dialog: Dialog, logins: Logins) -> bool:
    """Return whether cron gets this run's login, which may be a team's or that of a revoke."""
    user = logins.own.get("user")
    dialog.say("", "This run's etcd login is not the config's, and a lock was revoked lately.")
    if user == "root":
        dialog.say("Cron keeps the config's login.")
        return False
    dialog.say("Say yes for a team's own login, and no for one that you use only to revoke.")
    return dialog.confirm(f"Should cron log in as {safe(user or 'this run did')}?")


def _find_error(family: Family, file: ConfigFile) -> str | None:
    """Return why the file cannot take a family's table, if it cannot."""
    try:
        file.compose([family])
    except FileRefusedError as error:
        return safe(str(error))
    return None
