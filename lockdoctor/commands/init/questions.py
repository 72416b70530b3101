"""Ask a person about the families that could be long jobs, leaders or leaks."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from msgspec import Struct, field
from msgspec.structs import replace

from lockdoctor.commands.init.answers import MAY_BE_WAITER, apply_answer, may_wait
from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.facts import list_facts
from lockdoctor.commands.init.family import Family, ReasonToAsk, can_be_pattern
from lockdoctor.commands.init.login import Logins
from lockdoctor.commands.init.matches import Match, describe_matches, find_matches, list_matches
from lockdoctor.commands.init.patterns import (
    build_sibling_pattern,
    find_overridden_table,
    list_patterns,
    narrow,
    select_matches,
    split_by_name,
)
from lockdoctor.commands.init.screen import Dialog
from lockdoctor.commands.init.survey import Survey
from lockdoctor.config.tables import merge_tables
from lockdoctor.config.unchecked_locks import find_table_start
from lockdoctor.core.formatting import brief_name, count, safe
from lockdoctor.core.locks.durations import format_duration, parse_duration
from lockdoctor.core.locks.hand_made import is_named_like_lock
from lockdoctor.core.locks.locks import Kind, Lock, LockId
from lockdoctor.core.locks.name_pattern import WILDCARD, compile_name_pattern
from lockdoctor.core.locks.policy import Limits, Policy, Scope
from lockdoctor.errors import ClusterError, FileRefusedError

MAX_CHOICES = 5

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
    applied: list[tuple[Family, Family]] = field(default_factory=list)
    """Each chosen table with its answer, in case a later skip rules out its pattern."""

    def ask_for_tables(self) -> list[Family]:
        """Ask about each doubt, and return the families with a table: proposed, then answered."""
        self.tables = [family for family in self.survey.families if family.table]
        # A held lock may be a job or a leader, which decides what patterns the others can have.
        for family in sorted(self.survey.families, key=lambda family: not family.held):
            if family.doubt:
                self._ask(family)
        return list({(table.scope, table.subject): table for table in self.tables}.values())

    def _ask(self, family: Family) -> None:
        cover = next((table for table in reversed(self.tables) if table.covers(family)), None)
        # A lock that is held now may be a long job or a leader, which needs a table of its own.
        if self.dialog.has_ended or (cover and not family.held):
            return
        self.dialog.say("", " ".join(list_facts(family)))
        if cover:
            self.dialog.say(f"If you skip it, the pattern {brief_name(cover.subject)} is dropped.")
        while (answer := _ask_about(self.dialog, family)) and (error := self._find_error([answer])):
            self.dialog.say(error)
        if answer:
            self._apply(answer)
        else:
            self._skip(family)

    def _skip(self, family: Family) -> None:
        """Leave a family without a table, and replace each chosen pattern that matches it."""
        self.left_to_warn |= family.names
        for table, answer in self.applied:
            if table in self.tables and family.names.intersection(table.also_matches):
                self.tables.remove(table)
                self.tables += (f for f in self.survey.families if f.table and table.covers(f))
                self.dialog.say("", f"Dropped the pattern {brief_name(table.subject)}.")
                self._apply(answer)

    def _apply(self, answer: Family) -> None:
        if not (chosen := self._choose_locks(answer)):
            self._skip(answer)
            return
        self.applied.append((chosen[0], answer))
        self.tables = [*self._list_other_tables(chosen[0]), *chosen]
        # A limit for the job /tracks/1 alone leaves the question about the freed /tracks/2 open.
        rest = narrow(answer, set(answer.names).difference(*(table.names for table in chosen)))
        doubt = ReasonToAsk.FORCE_RELEASED if rest.freed and not rest.suspect else rest.doubt
        if rest.suspect or rest.freed or rest.long_holds:
            self._ask(
                replace(rest, doubt=doubt, also_matches=answer.also_matches, has_leaked=False)
            )

    def _choose_locks(self, answer: Family) -> list[Family]:
        """Return an answer as tables by name, or with the pattern that the person chooses."""
        locks = list(split_by_name(answer)) if answer.scope is Scope.PATTERN else [answer]
        locks = [replace(apply_answer(one, answer.table), reason=answer.reason) for one in locks]
        in_doubt = [one for one in locks if one.suspect or (one.long_holds and not one.freed)]
        by_name = in_doubt or [one for one in locks if one.freed] or locks
        offers = [answer] if answer.scope is Scope.PATTERN else []
        is_limit = "max_hold_s" in answer.table  # any other answer would silence the neighbors
        if is_limit and answer.suspect:  # the question named one hold, and another may be a job
            by_name = [one for one in locks if one.suspect is answer.suspect]
        if is_limit and answer.undeclared:  # they need a kind, which Enter never gives a pattern
            answer = replace(answer, table=by_name[0].table)
            offers = [self._widen(answer, offer.subject) for offer in offers]
        if is_limit and can_be_pattern(min(answer.names)):
            offers += (self._widen(answer, pattern) for pattern in list_patterns(answer.subject))
        objections = [self._find_objection(offer) for offer in offers]
        if any(objections) and not answer.has_own_table:
            self.dialog.say(next(filter(None, objections)))
        allowed = ([offer] for offer, why in zip(offers, objections, strict=True) if not why)
        choices = list(filter(None, (by_name, *allowed)))[:MAX_CHOICES]
        default = [answer] if [answer] in choices else by_name
        while True:
            asks = is_limit and default and choices[1:]
            chosen = self._ask_which(answer, choices, default) if asks else default
            if is_limit and chosen[1:]:
                named = [Match(one.subject, one.held_s, is_held=bool(one.held)) for one in chosen]
                self.dialog.say("", "These get the limit:", *list_matches(answer, named))
            if not chosen or chosen[0].scope is Scope.NAME or self._review(chosen[0], by_name):
                return chosen
            default = by_name  # or Enter would choose the declined pattern again

    def _ask_which(
        self, answer: Family, choices: list[list[Family]], default: list[Family]
    ) -> list[Family]:
        numbered = {str(number): choice for number, choice in enumerate(choices, 1)}
        width = max(len(brief_name(choice[0].subject)) for choice in choices)
        hint = " The next leak may have another name." if answer.has_leaked else ""
        self.dialog.say(f"Which locks get this limit?{hint}")
        for number, (first, *more) in numbered.items():
            note = f"and {len(more):,} more, by name" if more else ""
            if first.scope is Scope.PATTERN:
                seen = filter(compile_name_pattern(first.subject).fullmatch, self.survey.seen)
                note = f"{count(len(list(seen)), 'key')} seen"
            self.dialog.say(f"  {number}  {brief_name(first.subject):{width}}  {note}".rstrip())
        prompt = f"A number, or your own pattern [{choices.index(default) + 1}]: "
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

    def _widen(self, answer: Family, pattern: bytes) -> Family:
        """Return an answer with a pattern, and with the seen locks that it would then affect."""
        wider = narrow(answer, set(filter(compile_name_pattern(pattern).fullmatch, answer.names)))
        wider = replace(wider, subject=pattern, scope=Scope.PATTERN, is_widened=True)
        # Checks find keys such as /lock/a by their names. With a kind, `revoke --yes` could delete
        # waiters and registrations next door, so a pattern gets one only if checks skip its keys.
        if is_named_like_lock(min(answer.names)):
            wider = replace(wider, table=Limits(max_hold_s=answer.table["max_hold_s"]))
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
        if wider.is_widened and not find_table_start(wider.new_table).strip(b"/"):
            why = "checks would have to read every key"
        elif skipped := self.left_to_warn.intersection(wider.also_matches):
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
                " or a leader there is reported as leaked, and `revoke --yes` can delete it."
            )
        names = {match.name for match in matches}
        exposed = [lock for lock in locks if lock.name in names and lock.kind is Kind.LOCK]
        may_limit_job = any(match.may_be_job for match in matches)
        own_limit = "A longer job there needs its own limit: `init LOCK --max-hold TIME --write`."
        if may_limit_job:
            say(own_limit)
        elif exposed:
            self.dialog.explain(own_limit)
        if not all(lock.has_queue for lock in exposed):
            self.dialog.explain(
                "To exempt a key afterward, run `init KEY --kind registration --write`."
            )
        needs_yes = declares_locks or may_limit_job
        return not needs_yes or self.dialog.confirm(f"Apply this to {pattern}?")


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
    dialog.explain("With a limit, the next leak is CRITICAL if etcd shows that it blocks others.")
    # How long a leak lasted says nothing about a healthy hold, so nothing is suggested.
    answer = _ask_limit(dialog, family, None)
    reason = "It has leaked before: a longer hold is a leak."
    return answer and replace(answer, reason=reason, has_leaked=True)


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
        dialog.explain("The suggestion ignores open and force-released holds, and a lone outlier.")
    else:
        dialog.explain("Type a limit above the longest healthy hold that you expect, such as 90m.")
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


def ask_about_login(dialog: Dialog, logins: Logins) -> bool:
    """Return whether cron gets this run's login, which may be a team's or that of a revoke."""
    user = logins.own.get("user")
    dialog.say("", "This run's etcd login is not the config's, and a lock was revoked lately.")
    if user == "root":
        dialog.say("Cron keeps the config's login.")
        return False
    dialog.say("Say yes for a team's own login, and no for one that you use only to revoke.")
    return dialog.confirm(f"Should cron log in as {safe(user or 'this run did')}?")
