"""Ask a person about the families that could be long jobs, leaders or leaks."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence

from msgspec.structs import replace

from lockdoctor.commands.init.answers import MAY_BE_WAITER, apply_answer, may_wait
from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.facts import list_facts
from lockdoctor.commands.init.family import Family, ReasonToAsk
from lockdoctor.commands.init.login import Logins
from lockdoctor.commands.init.patterns import (
    find_table_in_the_way,
    list_wider_patterns,
    select_matches,
    split_by_name,
)
from lockdoctor.commands.init.screen import MAX_LISTED_LOCKS, Dialog
from lockdoctor.commands.init.survey import Survey
from lockdoctor.config.tables import merge_tables
from lockdoctor.config.unchecked_locks import find_table_start
from lockdoctor.core.formatting import brief_name, format_hold_time, safe
from lockdoctor.core.locks.durations import format_duration, parse_duration
from lockdoctor.core.locks.hand_made import is_named_like_lock
from lockdoctor.core.locks.locks import Kind, Lock
from lockdoctor.core.locks.name_pattern import compile_name_pattern
from lockdoctor.core.locks.plain_keys import is_plain
from lockdoctor.core.locks.policy import Limits, Policy, Scope
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.errors import ClusterError, FileRefusedError

_ANSWERS = {
    **dict.fromkeys(("j", "job", "jobs"), "j"),
    **dict.fromkeys(("l", "leader"), "l"),
    **dict.fromkeys(("k", "leak", "leaks", "deadlock"), "k"),
    **dict.fromkeys(("n", "not a lock"), "n"),
    **dict.fromkeys(("", "s", "skip"), "s"),
}
_KINDS = {"l": Kind.ELECTION, "n": Kind.REGISTRATION}


ReadLocks = Callable[[bytes, Policy], Sequence[Lock]]
"""Reads the locks under a prefix, as a policy would classify them."""


def ask_for_tables(
    dialog: Dialog, survey: Survey, file: ConfigFile, read_locks: ReadLocks
) -> list[Family]:
    """Ask about each doubt, and return the families that get a table: proposed, then answered."""
    answers: list[Family] = []
    offered: set[bytes] = set()  # or asked about: a second table for a pattern would conflict
    accepted: list[set[bytes]] = []  # the locks of each pattern that the person agreed to
    left_to_warn: set[bytes] = set()  # such as a leak, which no pattern may silence

    def is_covered(family: Family) -> bool:
        has_table = any(table.scope is Scope.NAME for table in family.tables)
        return not has_table and any(family.names <= names for names in accepted)

    def widen(answer: Family) -> list[Family]:
        tables = [answer]
        offered.add(answer.subject)
        for wider in list_wider_patterns(answer, survey.seen, survey.policy):
            is_free = wider.subject not in offered and left_to_warn.isdisjoint(wider.also_matches)
            # The file refuses a pattern for a lock whose table by name would win over it.
            if not is_free or _find_error(wider, file):
                continue
            offered.add(wider.subject)
            if agreed := _offer_pattern(dialog, wider, survey, read_locks):
                accepted.append(set(agreed.also_matches))
                matches = compile_name_pattern(wider.subject).fullmatch
                tables = [*(table for table in tables if not matches(table.subject)), agreed]
        return tables

    for family in survey.families:
        if not family.doubt or is_covered(family) or dialog.has_ended:
            continue
        answer = _ask_until_writable(dialog, family, survey, file)
        if answer is None:
            offered.add(family.subject)
            left_to_warn |= family.names
        for part in _split_undeclared(answer) if answer else ():
            answers += [] if is_covered(part) else widen(part)
    proposals = (family for family in survey.families if family.table and not is_covered(family))
    return list(_confine([*proposals, *answers], survey.policy, dialog))


def _confine(tables: Sequence[Family], policy: Policy, dialog: Dialog) -> Iterable[Family]:
    """Return the tables, but by name where a pattern would override another, old or new."""
    confined: list[Family] = []
    for family in tables:
        overridden = None
        if family.scope is Scope.PATTERN:
            others = (other.new_table for other in tables if other is not family)
            extended = replace(policy, tables=merge_tables((*policy.tables, *others)))
            overridden = find_table_in_the_way(family, extended)
        if overridden:
            other = brief_name(overridden.prefix) if overridden.prefix else "all keys"
            dialog.say(
                f"\nThe pattern {brief_name(family.subject)} would override the settings for"
                f" {other}. Only locks that had long holds get a table, by name."
            )
        confined += split_by_name(family) if overridden else [family]
    # Two patterns of one answer fall back on the same name.
    return {(family.scope, family.subject): family for family in confined}.values()


def _ask_until_writable(
    dialog: Dialog, family: Family, survey: Survey, file: ConfigFile
) -> Family | None:
    dialog.say("", " ".join(list_facts(family)))
    if family.also_matches[1:]:  # the facts name only the first
        held = {lock.lock.name for lock in survey.report.all_locks if lock.lock.holder}
        dialog.say("All other matches:", *_list_matches(family, held, survey))
    while (answer := _ask_about(dialog, family)) and (error := _find_error(answer, file)):
        dialog.say(error)
    return answer


def _split_undeclared(answer: Family) -> list[Family]:
    """Return an answer, but by name for force-released keys whose kind is unknown."""
    # With the kind in a pattern, `revoke --yes` could delete registrations that match it too. So a
    # pattern gets it only from an offer, which lists them.
    if not (answer.undeclared and answer.has_leaked):
        return [answer]
    keys = (one for one in split_by_name(answer) if one.undeclared)
    return [replace(apply_answer(one, answer.table), reason=answer.reason) for one in keys]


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
        job = replace(family, has_leaked=bool(family.freed))
        return _ask_limit(dialog, job, family.suggested_s)
    if family.limit_s is not None and not family.undeclared:
        return None
    dialog.say("With a limit, the next leak that blocks others is CRITICAL.")
    # How long a leak lasted says nothing about a healthy hold, so nothing is suggested.
    answer = _ask_limit(dialog, replace(family, has_leaked=True), None)
    return answer and replace(answer, reason="It has leaked before: a longer hold is a leak.")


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


def _offer_pattern(
    dialog: Dialog, wider: Family, survey: Survey, read_locks: ReadLocks
) -> Family | None:
    """List the keys that a pattern matches, now or in the history. Return it only after a yes."""
    pattern, declares_locks = brief_name(wider.subject), wider.table.get("kind") is Kind.LOCK
    policy = replace(survey.policy, tables=(*survey.policy.tables, wider.new_table))
    # This run may have read only one lock, and the history lacks a registration that is new.
    try:
        locks = read_locks(find_table_start(wider.new_table), policy)
    except ClusterError as error:
        dialog.say("", f"Cannot list the keys that {pattern} matches now. {safe(str(error))}")
        if declares_locks:
            return None
        locks = []
    names = (lock.name for lock in locks if not is_plain(lock))
    held = set(select_matches(wider.subject, names, survey.policy)) - wider.names
    wider = replace(wider, also_matches=tuple(held.union(wider.also_matches)))
    if lines := list(_list_matches(wider, held, survey)):
        dialog.say("", f"The pattern {pattern} also matches these, and any later ones:", *lines)
    else:
        dialog.say("", f"The pattern {pattern} matches no other lock that a run has seen.")
    if declares_locks:
        dialog.say(
            "Checks skip such keys now. With the pattern, each counts as a lock: a registration or"
            " a leader there is reported as leaked, and `revoke --yes` can delete it."
        )
    if any(lock.name in held and lock.kind is Kind.LOCK and not lock.has_queue for lock in locks):
        dialog.say("To exempt a key afterward, run `init KEY --kind registration --write`.")
    return wider if dialog.confirm(f"Apply this to {pattern}?") else None


def _list_matches(wider: Family, held: set[bytes], survey: Survey) -> Iterator[str]:
    """Yield a line for each key that a pattern would affect, those that are held now first."""
    longest_s = {
        name: survey.seen[name].longest_s if name in survey.seen else 0.0
        for name in set(wider.also_matches) - wider.names
    }
    names = sorted(longest_s, key=lambda name: (name not in held, -longest_s[name], name))
    # A key that is held now may be a leader or a registration, so it is never just counted. The
    # exception is the lock's own family, of which a busy service holds hundreds.
    family = family_pattern(min(wider.names))
    listed = names[:MAX_LISTED_LOCKS]
    listed += (n for n in names[MAX_LISTED_LOCKS:] if n in held and family_pattern(n) != family)
    for name in listed:
        line = f"  {brief_name(name)}" + (", held now" if name in held else "")
        if longest_s[name] >= 1:
            line += f", longest hold {format_hold_time(longest_s[name])}"
        if longest_s[name] > wider.table.get("max_hold_s", math.inf):
            line += ", which is over this limit"
        yield line
    if rest := len(names) - len(listed):
        yield f"  and {rest:,} more"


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
