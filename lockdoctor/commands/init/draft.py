"""The tables that a run of `init` has so far, and which patterns are safe to add to them."""

import math
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from lockdoctor.commands.init.answers import apply_warning, list_tables_by_name
from lockdoctor.commands.init.config_file import ConfigFile
from lockdoctor.commands.init.family import Family, can_be_pattern
from lockdoctor.commands.init.patterns import (
    build_sibling_pattern,
    build_warning_pattern,
    find_overridden_table,
    is_shared_by_cluster,
    list_patterns,
    narrow,
    select_matches,
    select_subjects,
)
from lockdoctor.commands.init.proposals import suggest_warning_s
from lockdoctor.commands.init.survey import Survey
from lockdoctor.config.tables import merge_tables
from lockdoctor.core.formatting import brief_name, safe
from lockdoctor.core.locks.hand_made import is_named_like_lock
from lockdoctor.core.locks.locks import Kind, LockId
from lockdoctor.core.locks.name_pattern import compile_name_pattern
from lockdoctor.core.locks.policy import DEFAULT_SUSPECT_AFTER_S, Limits, Policy, Scope
from lockdoctor.errors import FileRefusedError


class Choice(NamedTuple):
    """An answer with its tables: one with a pattern, or one for each of some names."""

    answer: Family
    tables: list[Family]
    objection: str | None = None
    """Why the answer cannot be saved as it was typed. `tables` then has what can be saved."""


class Draft(Struct):
    """The unwritten tables of one run. A new one must fit the file and the earlier answers."""

    survey: Survey
    file: ConfigFile
    tables: list[Family] = field(default_factory=list)
    left_to_warn: set[bytes] = field(default_factory=set)
    """The skipped locks. One may be a leak, which no pattern may silence."""
    called_leaks: set[bytes] = field(default_factory=set)

    @property
    def declared_jobs(self) -> set[bytes]:
        """The locks that this run has given a limit by name, which wins over any pattern."""
        limited = (table for table in self.tables if "max_hold_s" in table.table)
        return {table.subject for table in limited if table.scope is Scope.NAME and table.doubt}

    def add(self, chosen: Sequence[Family]) -> None:
        """Add the tables for one answer, in place of the proposals that they cover."""
        self.tables = [*self.list_other_tables(chosen[0]), *chosen]

    def drop(self, pattern: Family) -> None:
        """Remove a chosen pattern, and restore the proposals that it replaced."""
        self.tables.remove(pattern)
        self.tables += (one for one in self.survey.families if one.table and pattern.covers(one))

    def merge(self) -> list[Family]:
        """Return the tables to write, one for each name or pattern."""
        merged: dict[tuple[Scope, bytes], Family] = {}
        for new in self.tables:  # two answers may have chosen the same pattern
            earlier = merged.get((new.scope, new.subject), new)
            merged[new.scope, new.subject] = replace(new, table=earlier.table | new.table)
        return list(merged.values())

    def choose_tables(self, answer: Family, subjects: Sequence[bytes] = ()) -> Choice:
        """Return an answer's tables for the typed names or pattern, or else the default ones."""
        by_name = list_tables_by_name(answer)
        if not (by_name or answer.table):  # a leak that keeps the settings that it has
            return Choice(answer, [])
        if error := self.find_error([answer]):
            return Choice(answer, [], error)
        if named := [one for one in by_name if one.subject in subjects]:
            return Choice(answer, named)
        with_kind, offers = self._list_offers(answer, by_name)
        if not subjects:
            allowed = [offer for offer in offers if not self.find_objection(offer)]
            pattern = self._pick_default_pattern(with_kind, by_name, allowed)
            return Choice(answer, [pattern] if pattern else by_name)
        offered = (offer for offer in offers if offer.subject == subjects[0])
        pattern = next(offered, None) or self.widen(with_kind, subjects[0])
        objection = self.find_objection(pattern)
        return Choice(answer, by_name if objection else [pattern], objection)

    def choose_warning(
        self, leak: Family, after_s: float | None, subjects: Sequence[bytes]
    ) -> Choice | None:
        """
        Return a leak's tables; None if the pattern of another answer covers it.

        Args:
            after_s: The typed time, if any.
            subjects: The names and patterns that were typed for all leaks.
        """
        own = select_subjects(leak, subjects)
        if any(table.covers(leak) and (table.subject in own or not own) for table in self.tables):
            return None
        # Another leak's pattern may have given it a setting that the file does not have yet.
        settings = self.build_policy(self.tables).settings_for(min(leak.names)).limits
        if "suspect_after_s" not in settings:
            after_s = after_s or suggest_warning_s(leak.holds)
        # Beside a limit, a leak lacks at most a kind.
        limits = Limits(suspect_after_s=after_s) if after_s and not leak.limit_s else Limits()
        return self.choose_tables(apply_warning(replace(leak, settings=settings), limits), own)

    def preview_warnings(
        self, leaks: Iterable[Family], after_s: float | None = None, subjects: Sequence[bytes] = ()
    ) -> list[Choice]:
        """Return what `choose_warning` gives each leak in turn, without changing the draft."""
        trial, choices = replace(self), []
        for leak in leaks:
            if choice := trial.choose_warning(leak, after_s, subjects):
                choices.append(choice)
                trial.tables = [*trial.tables, *choice.tables]
        return choices

    def list_subjects(self, answer: Family) -> list[bytes]:
        """Return the names and the safe patterns that an answer could get, narrowest first."""
        by_name = list_tables_by_name(answer)
        _, offers = self._list_offers(answer, by_name)
        allowed = (offer for offer in offers if not self.find_objection(offer))
        return list(dict.fromkeys(table.subject for table in (*by_name[:1], *allowed)))

    def _list_offers(
        self, answer: Family, by_name: Sequence[Family]
    ) -> tuple[Family, list[Family]]:
        """Return an answer with any kind that its lock needs, and its patterns, safe or not."""
        is_limit = "max_hold_s" in answer.table
        offers = [answer] if answer.scope is Scope.PATTERN else []
        if by_name and (answer.has_leaked or (is_limit and answer.undeclared)):
            answer = replace(answer, table=by_name[0].table)  # it may have gained a kind
            offers = [self.widen(answer, offer.subject) for offer in offers]
        name = _find_name(answer, by_name)
        if answer.may_widen and can_be_pattern(name):
            patterns = list_patterns(answer.subject)
            usual = build_warning_pattern(name)
            if answer.has_leaked and usual not in {name, answer.subject, *patterns}:
                patterns.append(usual)
            offers += (self.widen(answer, pattern) for pattern in patterns)
        return answer, offers

    def _pick_default_pattern(
        self, answer: Family, by_name: Sequence[Family], allowed: Sequence[Family]
    ) -> Family | None:
        """Return the pattern that Enter chooses for the answer about a lock; None for its name."""
        if answer.has_leaked:
            usual = compile_name_pattern(build_warning_pattern(_find_name(answer, by_name)))
            within = [offer for offer in allowed if usual.fullmatch(offer.subject)]
            return next((o for o in reversed(within) if not is_shared_by_cluster(o.subject)), None)
        # `scan` still warns of a blocking job that is within the limit of a pattern.
        leak = answer.suspect.leak if answer.suspect else None
        is_blocking = leak is not None and leak.has_blocked
        if "max_hold_s" in answer.table and (is_blocking or self._may_hide_leak(answer)):
            return None
        return answer if answer in allowed else None

    def _may_hide_leak(self, job: Family) -> bool:
        """Return whether a job's pattern matches a lock that may have leaked, or has a warning."""
        # If the ended holds suggest no limit, then they are unlike the job that is running.
        if job.ended_beside_suspect and not job.suggested_s:
            return True
        policy = self.build_policy(self.tables)
        held = (lock for family in self.survey.families for lock in family.held)
        suspects = {lock.lock.name for lock in held if lock.leak and lock is not job.suspect}
        leaks = (suspects - self.declared_jobs).union(self.survey.freed, self.called_leaks)
        for name in filter(compile_name_pattern(job.subject).fullmatch, self.survey.seen):
            after_s = policy.thresholds_for(name).suspect_after_s
            has_warning = after_s not in {DEFAULT_SUSPECT_AFTER_S, math.inf}
            if has_warning or name in leaks:
                return True
        return False

    def widen(self, answer: Family, pattern: bytes) -> Family:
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

    def list_other_tables(self, new: Family) -> list[Family]:
        """Return this run's tables, less the unasked proposals that a new pattern replaces."""
        return [table for table in self.tables if table.doubt or not new.covers(table)]

    def build_policy(self, tables: Iterable[Family]) -> Policy:
        """Return the policy that the file would have with these tables."""
        merged = merge_tables((*self.survey.policy.tables, *(table.new_table for table in tables)))
        return replace(self.survey.policy, tables=merged)

    def find_objection(self, wider: Family) -> str | None:
        """Return why a pattern is unsafe or would have no effect, if so."""
        policy = self.build_policy(others := self.list_other_tables(wider))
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
        leaked = self.called_leaks.intersection(wider.also_matches)
        if wider.is_widened and not wider.new_table.start.strip(b"/"):
            why = "checks would have to read every key"
        elif skipped and not wider.new_table.only_warns:
            why = f"it matches {brief_name(min(skipped))}, which you skipped"
        elif leaked and "max_hold_s" in wider.table:
            why = f"it matches {brief_name(min(leaked))}, which has leaked"
        elif table := find_overridden_table(wider, policy):
            other = brief_name(table.prefix) if table.prefix else "all keys"
            why = f"it would override the settings for {other}"
        elif wider.table.get("kind") is Kind.LOCK and not has_other_locks:
            why = "no other key there was seen used as a lock"
        elif self.find_error([*others, wider]):
            why = "it conflicts with another table"
        else:
            return None
        return f"The pattern {brief_name(wider.subject)} cannot be used: {why}."

    def find_error(self, tables: Sequence[Family]) -> str | None:
        """Return why the file cannot take these tables, if it cannot."""
        try:
            self.file.compose(tables)
        except FileRefusedError as error:
            return safe(str(error))
        return None


def _find_name(answer: Family, by_name: Sequence[Family]) -> bytes:
    """Return the lock name from which an answer's patterns are built."""
    return min(by_name[0].names if by_name else answer.names)
