"""Ask a person about the families that could be long jobs, leaders or leaks."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence

from msgspec import Struct, field
from msgspec.structs import replace

from lockdoctor.commands.init.answers import MAY_BE_WAITER, apply_answer, apply_warning, may_wait
from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.facts import list_facts
from lockdoctor.commands.init.family import Family, ReasonToAsk, can_be_pattern
from lockdoctor.commands.init.login import Logins
from lockdoctor.commands.init.matches import Match, describe_matches, find_matches, list_matches
from lockdoctor.commands.init.patterns import (
    build_sibling_pattern,
    build_warning_pattern,
    find_overridden_table,
    is_shared_by_cluster,
    list_named_locks,
    list_patterns,
    narrow,
    select_matches,
)
from lockdoctor.commands.init.proposals import suggest_warning_s
from lockdoctor.commands.init.screen import Dialog
from lockdoctor.commands.init.survey import Survey
from lockdoctor.config.tables import merge_tables
from lockdoctor.config.unchecked_locks import find_table_start
from lockdoctor.core.formatting import brief_name, count, safe
from lockdoctor.core.locks.durations import format_duration, parse_duration
from lockdoctor.core.locks.hand_made import is_named_like_lock
from lockdoctor.core.locks.locks import Kind, Lock, LockId
from lockdoctor.core.locks.name_pattern import WILDCARD, compile_name_pattern
from lockdoctor.core.locks.policy import DEFAULT_SUSPECT_AFTER_S, Limits, Policy, Scope
from lockdoctor.errors import ClusterError, FileRefusedError
from lockdoctor.remediation.cautions import format_names

MAX_CHOICES = 4

_ANSWERS = {
    **dict.fromkeys(("j", "job", "jobs"), "j"),
    **dict.fromkeys(("l", "leader"), "l"),
    **dict.fromkeys(("k", "leak", "leaks", "deadlock"), "k"),
    **dict.fromkeys(("n", "not a lock"), "n"),
    **dict.fromkeys(("", "s", "skip"), "s"),
}
_KINDS = {"l": Kind.ELECTION, "n": Kind.REGISTRATION}


class Interview(Struct):
    """The questions of one run. Each answer must fit the file and the earlier answers."""

    dialog: Dialog
    survey: Survey
    file: ConfigFile
    read_locks: Callable[[bytes, Policy], Sequence[Lock]]
    """Reads the locks under a prefix, as a policy would classify them."""
    tables: list[Family] = field(default_factory=list)
    left_to_warn: set[bytes] = field(default_factory=set)
    """The skipped locks. One may be a leak, which no pattern may silence."""
    called_leaks: set[bytes] = field(default_factory=set)
    applied: list[tuple[Family, Family]] = field(default_factory=list)
    """Each chosen table with its answer, in case a later answer rules out its pattern."""

    def ask_for_tables(self) -> list[Family]:
        """Ask about each doubt, and return the families with a table: proposed, then answered."""
        self.tables = [family for family in self.survey.families if family.table]
        # A held lock may be a job or a leader, which decides what patterns the others can have.
        for family in sorted(self.survey.families, key=lambda family: not family.held):
            if family.doubt:
                self._ask(family)
        merged: dict[tuple[Scope, bytes], Family] = {}
        for new in self.tables:  # two answers may have chosen the same pattern
            earlier = merged.get((new.scope, new.subject), new)
            merged[new.scope, new.subject] = replace(new, table=earlier.table | new.table)
        return list(merged.values())

    def _ask(self, family: Family) -> None:
        covers = [table for table in reversed(self.tables) if table.covers(family)]
        # A lock that is held now may be a long job or a leader, which needs a table of its own.
        # So may one with long holds, if the pattern has only a warning.
        is_limited = any("max_hold_s" in table.table for table in covers) and not family.held
        is_freed = family.doubt is ReasonToAsk.FORCE_RELEASED
        if self.dialog.has_ended or is_limited or (covers and is_freed):
            return
        self.dialog.say("", " ".join(list_facts(family)))
        if cover := next((table for table in covers if not table.new_table.only_warns), None):
            self.dialog.say(f"If you skip it, the pattern {brief_name(cover.subject)} is dropped.")
        while (answer := self._ask_about(family)) and (error := self._find_error([answer])):
            self.dialog.say(error)
        if answer:
            self._apply(answer)
            return
        self._skip(family)
        # Whatever the current hold is, the freed one was a leak.
        if family.freed and not is_freed and family.limit_s is None:
            self._ask(replace(family, doubt=ReasonToAsk.FORCE_RELEASED, held=()))

    def _ask_about(self, family: Family) -> Family | None:
        """Return the family with the table that the person asks for; None to skip it."""
        is_freed = family.doubt is ReasonToAsk.FORCE_RELEASED
        choice = "k" if is_freed else _ask_kind(self.dialog, family)
        if choice in _KINDS:
            return apply_answer(family, Limits(kind=_KINDS[choice]))
        if choice == "s" or (choice == "k" and family.doubt is ReasonToAsk.DEADLOCK):
            return None  # a deadlock is reported without any setting
        if may_wait(family) and not is_named_like_lock(family.subject):
            self.dialog.say(MAY_BE_WAITER)
            return None
        if choice == "j":
            return _ask_limit(self.dialog, family)
        if family.limit_s is not None and not family.undeclared:
            return None  # a warning does nothing beside a limit
        self.called_leaks |= family.names
        self._drop_patterns(family, lambda table: "max_hold_s" in table.table)
        # An earlier answer's pattern may have given it a setting that the file does not have yet.
        settings = self._build_policy(self.tables).settings_for(min(family.names))
        return _ask_warning(self.dialog, replace(family, settings=settings.limits))

    def _skip(self, family: Family) -> None:
        """Leave a family without a table, and keep limits and kinds of other locks away from it."""
        self.left_to_warn |= family.names
        self._drop_patterns(family, lambda table: not table.new_table.only_warns)

    def _drop_patterns(self, family: Family, is_unfit: Callable[[Family], bool]) -> None:
        """Let the person choose again for each unfit pattern that matches a family."""
        for table, answer in self.applied.copy():
            is_match = not family.names.isdisjoint(table.also_matches)
            if is_match and table in self.tables and is_unfit(table):
                self.tables.remove(table)
                self.tables += (f for f in self.survey.families if f.table and table.covers(f))
                self.dialog.say("", f"Dropped the pattern {brief_name(table.subject)}.")
                self._apply(answer)

    def _apply(self, answer: Family) -> None:
        """Add the tables for an answer, and ask about the family's other locks."""
        is_one_hold = answer.has_leaked or "max_hold_s" in answer.table
        named = list_named_locks(answer, is_one_hold=is_one_hold)
        apply = apply_warning if answer.has_leaked else apply_answer
        by_name = [apply(one, answer.table) for one in named]
        by_name = [one for one in by_name if one.table]
        chosen: list[Family] = []
        if by_name or answer.table:  # otherwise, the leak keeps the settings that it has
            if not (chosen := self._choose_locks(answer, by_name)):
                self._skip(answer)
                return
            self.applied.append((chosen[0], answer))
            self.tables = [*self._list_other_tables(chosen[0]), *chosen]
        # A limit for the job /tracks/1 alone leaves the question about the freed /tracks/2 open.
        # A warning for /tracks/* leaves that about the job open.
        answered = named if answer.has_leaked else chosen
        rest = narrow(answer, set(answer.names).difference(*(one.names for one in answered)))
        doubt = ReasonToAsk.FORCE_RELEASED if rest.freed and not rest.suspect else rest.doubt
        if rest.suspect or rest.freed or rest.long_holds:
            self._ask(
                replace(rest, doubt=doubt, also_matches=answer.also_matches, has_leaked=False)
            )

    def _choose_locks(self, answer: Family, by_name: list[Family]) -> list[Family]:
        """Return an answer as tables by name, or with the pattern that the person chooses."""
        is_limit = "max_hold_s" in answer.table
        may_widen = is_limit or answer.has_leaked  # any other answer would silence the neighbors
        offers = [answer] if answer.scope is Scope.PATTERN else []
        if by_name and (answer.has_leaked or (is_limit and answer.undeclared)):
            answer = replace(answer, table=by_name[0].table)  # it may have gained a kind
            offers = [self._widen(answer, offer.subject) for offer in offers]
        name = min(by_name[0].names if by_name else answer.names)
        if may_widen and can_be_pattern(name):
            patterns = list_patterns(answer.subject)
            usual = build_warning_pattern(name)
            if answer.has_leaked and usual not in {name, answer.subject, *patterns}:
                patterns.append(usual)
            offers += (self._widen(answer, pattern) for pattern in patterns)
        objections = [self._find_objection(offer) for offer in offers]
        if any(objections) and not answer.has_own_table:
            self.dialog.say(next(filter(None, objections)))
        allowed = [offer for offer, why in zip(offers, objections, strict=True) if not why]
        pattern = self._pick_default_pattern(answer, name, allowed)
        default = [pattern] if pattern else by_name
        choices = list(filter(None, (by_name, *([offer] for offer in allowed))))[:MAX_CHOICES]
        if default and default not in choices:
            choices[-1] = default
        # Most jobs have one name, so their patterns are listed only on request.
        if is_limit and choices[1:] and default is by_name and len(by_name) == 1:
            may_widen = not self.dialog.confirm("For this lock only?", default=True)
        while True:
            asks = may_widen and any(choice != default for choice in choices)
            chosen = self._ask_which(answer, choices, default) if asks else default
            if not chosen or self._confirm(chosen, by_name):
                return chosen
            if chosen[0].scope is Scope.NAME:
                return []
            default = by_name  # or Enter would choose the declined pattern again

    def _pick_default_pattern(
        self, answer: Family, name: bytes, allowed: Sequence[Family]
    ) -> Family | None:
        """Return the pattern that Enter chooses for the answer about a lock; None for its name."""
        if answer.has_leaked:
            usual = compile_name_pattern(build_warning_pattern(name))
            within = [offer for offer in allowed if usual.fullmatch(offer.subject)]
            return next((o for o in reversed(within) if not is_shared_by_cluster(o.subject)), None)
        if answer not in allowed or ("max_hold_s" in answer.table and self._may_hide_leak(answer)):
            return None
        return answer

    def _may_hide_leak(self, job: Family) -> bool:
        """Return whether a job's pattern matches a lock that has leaked, or that has a warning."""
        policy = self._build_policy(self.tables)
        for name in filter(compile_name_pattern(job.subject).fullmatch, self.survey.seen):
            after_s = policy.thresholds_for(name).suspect_after_s
            has_warning = after_s not in {DEFAULT_SUSPECT_AFTER_S, math.inf}
            if has_warning or name in self.survey.freed or name in self.called_leaks:
                return True
        return False

    def _ask_which(
        self, answer: Family, choices: list[list[Family]], default: list[Family]
    ) -> list[Family]:
        numbered = {str(number): choice for number, choice in enumerate(choices, 1)}
        width = max(len(brief_name(choice[0].subject)) for choice in choices)
        self.dialog.say("For which locks?")
        for number, (first, *more) in numbered.items():
            note = f"and {len(more):,} more, by name" if more else ""
            if first.scope is Scope.PATTERN:
                seen = filter(compile_name_pattern(first.subject).fullmatch, self.survey.seen)
                note = f"{count(len(list(seen)), 'key')} seen"
            self.dialog.say(f"  {number}  {brief_name(first.subject):{width}}  {note}".rstrip())
        shown = choices.index(default) + 1 if default else "skip"
        prompt = f"A number, or your own pattern [{shown}]: "
        while (typed := self.dialog.read(prompt)) and typed not in numbered:
            own = self._widen(answer, safe(typed).encode())
            if named := [one for one in choices[0] if one.subject == own.subject]:
                return named
            if WILDCARD not in own.subject or not any(own.names & one.names for one in choices[0]):
                name = brief_name(min(choices[0][0].names))
                self.dialog.say(f"The pattern must match {name}. A * does not match a slash.")
            elif objection := self._find_objection(own):
                self.dialog.say(objection)
            else:
                return [own]
        return numbered.get(typed, default)

    def _confirm(self, chosen: Sequence[Family], by_name: Sequence[Family]) -> bool:
        """Show what the chosen tables let scripts do, and ask if the answer did not imply that."""
        first = chosen[0]
        if first.scope is Scope.PATTERN:
            return first.new_table.only_warns or self._review(first, by_name)
        if "max_hold_s" in first.table and chosen[1:]:
            named = [Match(one.subject, one.held_s, is_held=bool(one.held)) for one in chosen]
            self.dialog.say("", "These get the limit:", *list_matches(first, named))
        # Enter alone can lead here, and with --write no later question would show the kind.
        declared = [brief_name(one.subject) for one in chosen if "kind" in one.table]
        if not (first.has_leaked and declared):
            return True
        self.dialog.say(
            "Checks skip a key of unknown kind. Once it counts as a lock, `revoke --yes` can delete"
            " it if it is over a limit."
        )
        return self.dialog.confirm(f'Set kind = "lock" for {format_names(declared)}?')

    def _widen(self, answer: Family, pattern: bytes) -> Family:
        """Return an answer with a pattern, and with the seen locks that it would then affect."""
        wider = narrow(answer, set(filter(compile_name_pattern(pattern).fullmatch, answer.names)))
        wider = replace(wider, subject=pattern, scope=Scope.PATTERN, is_widened=True)
        # Checks find keys such as /lock/a by their names. With a kind, `revoke --yes` could delete
        # waiters and registrations next door, so a pattern gets one only if checks skip its keys.
        times = {setting: value for setting, value in answer.table.items() if setting != "kind"}
        if times and is_named_like_lock(min(answer.names)):
            wider = replace(wider, table=times)
        matches = select_matches(wider, self.survey.seen, self.survey.policy)
        return replace(wider, also_matches=tuple(matches))

    def _list_other_tables(self, new: Family) -> list[Family]:
        """Return this run's tables, less the unasked proposals that a new pattern replaces."""
        return [table for table in self.tables if table.doubt or not new.covers(table)]

    def _build_policy(self, tables: Iterable[Family]) -> Policy:
        merged = merge_tables((*self.survey.policy.tables, *(table.new_table for table in tables)))
        return replace(self.survey.policy, tables=merged)

    def _find_objection(self, wider: Family) -> str | None:
        """Return why a pattern is unsafe or would have no effect, if so."""
        policy = self._build_policy(others := self._list_other_tables(wider))
        # A limit does nothing to a leader or a registration that is declared by name.
        named = (table for table in policy.tables if table.scope is Scope.NAME)
        exempt = [table for table in named if table.limits.get("kind", Kind.LOCK) is not Kind.LOCK]
        policy = replace(policy, tables=tuple(t for t in policy.tables if t not in exempt))
        own, recipes = min(wider.names), {hold.lock.recipe for hold in wider.holds}
        recipes.update(lock.lock.recipe for lock in wider.held)
        neighbors = {LockId(name, r) for name in wider.also_matches if name != own for r in recipes}
        # After yard:gate:north has leaked, yard:gate:south may be next, however rarely it is used.
        is_beside_leak = wider.has_leaked and wider.subject == build_sibling_pattern(own)
        has_other_locks = is_beside_leak or bool(neighbors & self.survey.used_as_locks)
        skipped = self.left_to_warn.intersection(wider.also_matches)
        if wider.is_widened and not find_table_start(wider.new_table).strip(b"/"):
            why = "checks would have to read every key"
        elif skipped and not wider.new_table.only_warns:
            why = f"it matches {brief_name(min(skipped))}, which you skipped"
        elif table := find_overridden_table(wider, policy):
            other = brief_name(table.prefix) if table.prefix else "all keys"
            why = f"it would override the settings for {other}"
        elif wider.table.get("kind") is Kind.LOCK and not has_other_locks:
            why = "no other key there was seen used as a lock"
        elif self._find_error([*others, wider]):
            why = "it conflicts with another table"
        else:
            return None
        return f"The pattern {brief_name(wider.subject)} is not offered: {why}."

    def _find_error(self, tables: Sequence[Family]) -> str | None:
        """Return why the file cannot take these tables, if it cannot."""
        try:
            self.file.compose(tables)
        except FileRefusedError as error:
            return safe(str(error))
        return None

    def _review(self, wider: Family, asked: Sequence[Family]) -> bool:
        """List what else a pattern affects. Ask if it declares locks, or may limit a long job."""
        pattern, declares_locks = brief_name(wider.subject), wider.table.get("kind") is Kind.LOCK
        say, policy = self.dialog.say, self._build_policy(self._list_other_tables(wider))
        # This run may have read only one lock, and the history lacks a registration that is new.
        try:
            locks = self.read_locks(find_table_start(wider.new_table), self._build_policy([wider]))
        except ClusterError as error:
            say("", f"Cannot list the keys that {pattern} matches now. {safe(str(error))}")
            if declares_locks:
                return False
            locks = []
        known = {one.subject for one in asked if len(asked) == 1 or not one.held}
        matches = find_matches(wider, locks, known, self.survey, policy)
        say(*describe_matches(wider, matches))
        if declares_locks:
            say(
                "Checks skip such keys now. With the pattern, each counts as a lock: a registration"
                " or a leader there is reported too, and `revoke --yes` can delete it once it is"
                " over a limit."
            )
        names = {match.name for match in matches}
        exposed = [lock for lock in locks if lock.name in names and lock.kind is Kind.LOCK]
        may_limit_job = any(match.may_be_job for match in matches)
        own_limit = "A longer job there needs its own limit: `init LOCK --max-hold TIME --write`."
        if may_limit_job:
            say(own_limit)
        elif exposed and "max_hold_s" in wider.table:
            self.dialog.explain(own_limit)
        if not all(lock.has_queue for lock in exposed):
            self.dialog.explain(
                "To exempt a key afterward, run `init KEY --kind registration --write`."
            )
        needs_yes = declares_locks or may_limit_job
        return not needs_yes or self.dialog.confirm(f"Apply this to {pattern}?")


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


def _ask_limit(dialog: Dialog, family: Family) -> Family | None:
    """Return a job with its limit; None if the person gives none after all."""
    if family.suggested_s:
        dialog.explain("The suggestion ignores open and force-released holds, and a lone outlier.")
    else:
        dialog.explain("Type a limit above the longest healthy hold that you expect, such as 90m.")
    default = format_duration(family.suggested_s) if family.suggested_s else "skip"
    typed = _ask_duration(dialog, "Report it as leaked after how long?", default)
    if typed is None or not (typed or family.suggested_s):
        return None
    return apply_answer(family, Limits(max_hold_s=parse_duration(typed or default)))


def _ask_warning(dialog: Dialog, family: Family) -> Family | None:
    """Return a leak with its warning, or without one to keep its settings; None to skip it."""
    if family.limit_s is not None:  # it lacks at most a kind
        return apply_warning(family, Limits())
    current_s = family.settings.get("suspect_after_s")
    default_s = suggest_warning_s(family.holds) if current_s is None else current_s
    default = format_duration(default_s) if math.isfinite(default_s) else "off"
    shown = default if current_s is None else f"keep {default}"
    typed = _ask_duration(dialog, "Warn about the next one after how long?", shown)
    if typed is None:
        return None
    if not typed and current_s is not None:
        return apply_warning(family, Limits())
    return apply_warning(family, Limits(suspect_after_s=parse_duration(typed or default)))


def _ask_duration(dialog: Dialog, question: str, default: str) -> str | None:
    """Return a valid duration as the file will have it, "" for Enter, or None to skip."""
    while typed := dialog.read(f"{question} [{default}] "):
        if _ANSWERS.get(typed.lower()) == "s":
            return None
        try:
            seconds = parse_duration(typed)
        except ValueError as error:
            dialog.say(f"{safe(str(error))}. To skip this lock, type s.")
            continue
        if seconds >= 1:
            return format_duration(seconds)
        dialog.say("The time must be at least 1s.")
    return None if dialog.has_ended else ""


def ask_about_login(dialog: Dialog, logins: Logins) -> bool:
    """Return whether cron gets this run's login, which may be a team's or that of a revoke."""
    user = logins.own.get("user")
    dialog.say("", "This run's etcd login is not the config's, and a lock was revoked lately.")
    if user == "root":
        dialog.say("Cron keeps the config's login.")
        return False
    dialog.say("Say yes for a team's own login, and no for one that you use only to revoke.")
    return dialog.confirm(f"Should cron log in as {safe(user or 'this run did')}?")
