"""Ask a person about the families that could be long jobs, leaders or leaks."""

import enum
import math
import shlex
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from lockdoctor.commands.init.answers import (
    MAY_BE_WAITER,
    apply_answer,
    list_tables_by_name,
    may_wait,
)
from lockdoctor.commands.init.draft import Choice, Draft
from lockdoctor.commands.init.facts import list_facts
from lockdoctor.commands.init.family import Family, ReasonToAsk
from lockdoctor.commands.init.login import Logins
from lockdoctor.commands.init.matches import Match, describe_matches, find_matches, list_matches
from lockdoctor.commands.init.patterns import list_named_locks, narrow, select_subjects
from lockdoctor.commands.init.screen import Dialog
from lockdoctor.commands.init.toml_text import format_settings
from lockdoctor.core.formatting import brief_name, safe
from lockdoctor.core.locks.durations import format_duration, parse_duration
from lockdoctor.core.locks.hand_made import is_named_like_lock
from lockdoctor.core.locks.locks import Kind, Lock
from lockdoctor.core.locks.policy import Limits, Policy, Scope
from lockdoctor.errors import ClusterError
from lockdoctor.remediation.cautions import format_names

MAX_ALTERNATIVES = 3

KIND_NEEDS_ANSWER = (
    "Enter does not answer this. A yes widens what scripts can delete, and without it the next leak"
    " gets no mail."
)


class Answer(enum.Enum):
    """What a person says that a lock is. The value is the key to press."""

    JOB = "j"
    LEADER = "l"
    LEAK = "k"
    NOT_A_LOCK = "n"
    SKIP = "s"


_SPELLINGS = {
    **{answer.value: answer for answer in Answer},
    **dict.fromkeys(("job", "jobs"), Answer.JOB),
    "leader": Answer.LEADER,
    **dict.fromkeys(("leak", "leaks", "deadlock"), Answer.LEAK),
    "not a lock": Answer.NOT_A_LOCK,
    **dict.fromkeys(("", "skip"), Answer.SKIP),
}
_KINDS = {Answer.LEADER: Kind.ELECTION, Answer.NOT_A_LOCK: Kind.REGISTRATION}


class Reply(NamedTuple):
    """What was typed at a question about a time, such as `5m /bins/*`. Enter leaves both empty."""

    time_s: float | None = None
    subjects: Sequence[bytes] = ()
    """The names or patterns that get the time, in place of the default ones."""


class Interview(Struct):
    """The questions of one run. Each answer goes into the draft."""

    dialog: Dialog
    draft: Draft
    read_locks: Callable[[bytes, Policy], Sequence[Lock]]
    """Reads the locks under a prefix, as a policy would classify them."""
    applied: list[tuple[Family, Family]] = field(default_factory=list)
    """Each chosen table with its answer, in case a later answer rules out its pattern."""
    leaks: list[Family] = field(default_factory=list)
    """The leaks that wait for the one question about their warnings."""

    def ask_for_tables(self) -> list[Family]:
        """Ask about each doubt, and return the families with a table: proposed, then answered."""
        self.draft.tables = [family for family in self.draft.survey.families if family.table]
        # A held lock may be a job or a leader, which decides what patterns the others can have.
        for family in sorted(self.draft.survey.families, key=lambda family: not family.held):
            if family.doubt:
                self._ask(family)
        while self.leaks and not self.dialog.has_ended:
            leaks, self.leaks = self.leaks, []
            self._ask_warnings(leaks)
        return self.draft.merge()

    def _ask(self, family: Family) -> None:
        covers = [table for table in reversed(self.draft.tables) if table.covers(family)]
        # A lock that is held now may be a long job or a leader, which needs a table of its own.
        # So may one with long holds, if the pattern has only a warning.
        is_limited = any("max_hold_s" in table.table for table in covers) and not family.held
        is_freed = family.doubt is ReasonToAsk.FORCE_RELEASED
        if self.dialog.has_ended or is_limited or (covers and is_freed):
            return
        if not is_freed:  # otherwise, its facts come with the question about the warnings
            self.dialog.say("", " ".join(list_facts(family)))
        if cover := next((table for table in covers if not table.new_table.only_warns), None):
            self.dialog.say(f"If you skip it, the pattern {brief_name(cover.subject)} is dropped.")
        if self._follow(family, Answer.LEAK if is_freed else _ask_kind(self.dialog, family)):
            return
        self._skip(family)
        # The skipped hold may be a job, and the one that ended beside it a leak.
        if ended := family.ended_beside_suspect:
            others = (*family.also_matches, *(one.lock.name for one in family.held if one.leak))
            rest = narrow(family, ended)
            self._ask(replace(rest, doubt=ReasonToAsk.LONG_HOLDS, also_matches=others))
        # Whatever the current hold is, the freed one was a leak.
        if family.freed and not is_freed and family.limit_s is None:
            rest = narrow(family, {lock.name for lock in family.freed})
            self._ask(replace(rest, doubt=ReasonToAsk.FORCE_RELEASED, held=()))

    def _follow(self, family: Family, answer: Answer) -> bool:
        """Act on what a person says that a family is. Return False if it gets no setting."""
        if answer in _KINDS:
            declared = apply_answer(family, Limits(kind=_KINDS[answer]))
            choice = self.draft.choose_tables(declared)
            if choice.objection:
                self.dialog.say(choice.objection)
                return self._follow(family, _ask_kind(self.dialog, family))
            self._apply(choice)
            return True
        if answer is Answer.SKIP:
            return False
        if answer is Answer.LEAK and family.doubt is ReasonToAsk.DEADLOCK:
            return False  # a deadlock is reported without any setting
        if may_wait(family) and not is_named_like_lock(family.subject):
            self.dialog.say(f"{brief_name(family.subject)} gets no setting. {MAY_BE_WAITER}")
            return False
        if answer is Answer.JOB:
            return self._ask_limit(family)
        if family.limit_s is not None and not family.undeclared:
            return False  # a warning does nothing beside a limit
        self.draft.called_leaks |= family.names
        self._drop_patterns(family, lambda table: "max_hold_s" in table.table)
        self.leaks.append(family)
        self._ask_about_rest(family, list_named_locks(family, is_one_hold=True))
        return True

    def _ask_limit(self, family: Family) -> bool:
        """Ask for a job's limit and its locks at once. Return False if the person gives none."""
        # The patterns are shown before the limit is known, so a typed one is checked again.
        job = apply_answer(family, Limits(max_hold_s=family.suggested_s or 1.0))
        default = [table.subject for table in self.draft.choose_tables(job).tables]
        suggested_s = family.suggested_s if default else None
        if suggested_s:
            self.dialog.say(family.reason)
        else:
            self.dialog.explain(
                "Type a limit above the longest healthy hold that you expect, such as 90m."
            )
        if others := [one for one in self.draft.list_subjects(job) if one not in default]:
            examples = " or ".join(map(brief_name, others[:MAX_ALTERNATIVES]))
            self.dialog.say(
                f"Optional: to choose which locks get it, add {examples} after the time."
            )
        names = format_names(list(map(brief_name, default))) if default else "it"
        shown = format_duration(suggested_s) if suggested_s else "skip"
        prompt = f"Report {names} as leaked after how long? [{shown}] "
        while reply := _read_reply(self.dialog, prompt, [family]):
            if not (limit_s := reply.time_s or suggested_s):
                if not reply.subjects:
                    break
                self.dialog.say("Type the time too, such as 90m.")
                continue
            job = apply_answer(family, Limits(max_hold_s=limit_s))
            choice = self.draft.choose_tables(job, reply.subjects or default)
            if len(choice.tables) >= max(1, len(reply.subjects)) and not choice.objection:
                self._apply(choice)
                return True
            self.dialog.say(choice.objection or "Add one pattern, or only names, after the time.")
        return False

    def _ask_warnings(self, leaks: Sequence[Family]) -> None:
        """Show the warning that each leak would get, and ask once for all of them."""
        freed = (leak for leak in leaks if leak.doubt is ReasonToAsk.FORCE_RELEASED)
        self.dialog.say("", *(" ".join(list_facts(leak)) for leak in freed))
        rows, shown = _describe_warnings(self.draft.preview_warnings(leaks))
        self.dialog.say("For the next leak, Enter sets:", *rows)
        self.dialog.say("Or type a time, your own names or patterns, or both. To skip, type s.")
        prompt = f"Warn about the next one after how long? [{shown}] "
        while (reply := _read_reply(self.dialog, prompt, leaks)) and any(reply):
            choices = self.draft.preview_warnings(leaks, *reply)
            if not (objections := [choice.objection for choice in choices if choice.objection]):
                break
            self.dialog.say(*objections)
        for leak in leaks:
            if reply is None:
                self._skip(leak)
            # It is chosen again, because the person may decline a pattern that would cover it.
            elif choice := self.draft.choose_warning(leak, *reply):
                self._apply(choice)

    def _skip(self, family: Family) -> None:
        """Leave a family without a table, and keep limits and kinds of other locks away from it."""
        self.draft.left_to_warn |= family.names
        self._drop_patterns(family, lambda table: not table.new_table.only_warns)

    def _drop_patterns(self, family: Family, is_unfit: Callable[[Family], bool]) -> None:
        """Replace each unfit pattern that matches a family by the names that it was chosen for."""
        for table, answer in self.applied.copy():
            is_match = not family.names.isdisjoint(table.also_matches)
            if is_match and table in self.draft.tables and is_unfit(table):
                self.draft.drop(table)
                self.dialog.say("", f"Dropped the pattern {brief_name(table.subject)}.")
                self._apply(Choice(answer, list_tables_by_name(answer)))

    def _apply(self, choice: Choice) -> None:
        """Add an answer's tables, or those by name if the person declines its pattern."""
        answer, chosen, _ = choice
        by_name = list_tables_by_name(answer)
        if not (by_name or answer.table):  # the leak keeps the settings that it has
            return
        is_pattern = bool(chosen) and chosen[0].scope is Scope.PATTERN
        if is_pattern and not self._review(chosen[0], by_name):
            chosen, is_pattern = by_name, False
        if not (is_pattern or (chosen and self._confirm_names(chosen))):
            self._skip(answer)
            return
        self.applied.append((chosen[0], answer))
        self.draft.add(chosen)
        if not answer.has_leaked:
            self._ask_about_rest(answer, chosen)

    def _ask_about_rest(self, family: Family, answered: Iterable[Family]) -> None:
        """Ask about the locks of a family that an answer has left open."""
        # A limit for the job /tracks/1 alone leaves the question about the freed /tracks/2 open.
        # A warning for /tracks/* leaves that about the job open.
        rest = narrow(family, set(family.names).difference(*(one.names for one in answered)))
        doubt = rest.doubt
        if not rest.suspect:  # the reason for the first question may have been its current hold
            doubt = ReasonToAsk.FORCE_RELEASED if rest.freed else ReasonToAsk.LONG_HOLDS
        if rest.suspect or rest.freed or rest.long_holds:
            self._ask(replace(rest, doubt=doubt, also_matches=family.also_matches))

    def _confirm_names(self, chosen: Sequence[Family]) -> bool:
        """Show what tables by name let scripts do, and ask if the answer did not imply that."""
        first = chosen[0]
        if "max_hold_s" in first.table and len(chosen) > 1:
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
        question = f'Set kind = "lock" for {format_names(declared)}?'
        return self.dialog.confirm(question, default=None, why=KIND_NEEDS_ANSWER)

    def _review(self, wider: Family, asked: Sequence[Family]) -> bool:
        """List what else a pattern affects. Ask if it declares locks, or may limit a long job."""
        if wider.new_table.only_warns:
            return True
        pattern, declares_locks = brief_name(wider.subject), wider.table.get("kind") is Kind.LOCK
        say, policy = self.dialog.say, self.draft.build_policy(self.draft.list_other_tables(wider))
        # This run may have read only one lock, and the history lacks a registration that is new.
        try:
            locks = self.read_locks(wider.new_table.start, self.draft.build_policy([wider]))
        except ClusterError as error:
            say("", f"Cannot list the keys that {pattern} matches now. {safe(str(error))}")
            if declares_locks:
                return False
            locks = []
        known = {one.subject for one in asked if len(asked) == 1 or not one.held}
        known |= self.draft.declared_jobs
        matches = find_matches(wider, locks, known, self.draft.survey, policy)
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
        question = f"Apply this to {pattern}?"
        if declares_locks:
            return self.dialog.confirm(question, default=None, why=KIND_NEEDS_ANSWER)
        return not may_limit_job or self.dialog.confirm(question)


def _ask_kind(dialog: Dialog, family: Family) -> Answer:
    choices = {
        Answer.JOB: "a job",
        Answer.LEADER: "a leader, or held for life",
        Answer.LEAK: "a deadlock" if family.doubt is ReasonToAsk.DEADLOCK else "a leak",
        Answer.NOT_A_LOCK: "not a lock",
        Answer.SKIP: "not sure",
    }
    if not family.may_be_leader:
        del choices[Answer.LEADER]
    if not family.is_plain_key:
        del choices[Answer.NOT_A_LOCK]
    menu = "  ".join(f"[{answer.value}] {text}" for answer, text in choices.items())
    keys = "/".join(one.value.upper() if one is Answer.SKIP else one.value for one in choices)
    # The facts may name other locks too, such as a leak that was freed beside this job.
    suspect = family.suspect
    subject = brief_name(suspect.lock.name if suspect else family.subject_of_long_holds)
    while True:
        dialog.say(f"What is {subject}?  {menu}")
        answer = _SPELLINGS.get(dialog.read(f"[{keys}] ").lower())
        if answer in choices:
            return answer


def _describe_warnings(choices: Iterable[Choice]) -> tuple[list[str], str]:
    """Return a row for each table that the leaks would get, and the time that Enter accepts."""
    rows: dict[str, str] = {}
    times = set()
    for answer, tables, objection in choices:
        times.add(time := _format_warning_time(answer))
        kept = [] if "suspect_after_s" in answer.table else [time]
        for table in tables:
            rows[brief_name(table.subject)] = ", ".join((*format_settings(table.table), *kept))
        if not tables:
            rows[brief_name(answer.subject)] = objection or (time if kept else "no safe pattern")
    width = max(map(len, rows), default=0)
    lines = [f"  {subject:{width}}  {settings}" for subject, settings in sorted(rows.items())]
    return lines, times.pop() if len(times) == 1 else "as listed"


def _format_warning_time(leak: Family) -> str:
    if after_s := leak.table.get("suspect_after_s"):
        return format_duration(after_s)
    current_s = leak.limit_s or leak.settings["suspect_after_s"]
    return f"keep {format_duration(current_s) if math.isfinite(current_s) else 'off'}"


def _read_reply(dialog: Dialog, prompt: str, families: Sequence[Family]) -> Reply | None:
    """Ask for a time, names or patterns for some families, or both. Return None to skip them."""
    while typed := dialog.read(prompt):
        if _SPELLINGS.get(typed.lower()) is Answer.SKIP:
            return None
        try:
            return _parse_reply(typed, families)
        except ValueError as error:
            dialog.say(f"{safe(str(error))}. To skip, type s.")
    return None if dialog.has_ended else Reply()


def _parse_reply(typed: str, families: Sequence[Family]) -> Reply:
    """
    Split a line such as `2 hours /bins/*` into its time and its names or patterns.

    Raises:
        ValueError: The time is invalid, or a pattern matches none of the locks in question.
    """
    time_words, subjects = [], []
    for word in map(safe, shlex.split(typed)):
        if any(select_subjects(family, [word.encode()]) for family in families):
            subjects.append(word.encode())
        elif "*" in word or "/" in word:
            named = list_named_locks(families[0], is_one_hold=True) or families
            which = brief_name(min(named[0].names)) if len(families) == 1 else "a leaked lock"
            raise ValueError(f"{word} does not match {which}. A * does not match a slash")
        else:
            time_words.append(word)
    if not time_words:
        return Reply(subjects=subjects)
    if (time_s := parse_duration(" ".join(time_words))) < 1:
        raise ValueError("The time must be at least 1s")
    return Reply(parse_duration(format_duration(time_s)), subjects)  # as the file will have it


def ask_about_login(dialog: Dialog, logins: Logins) -> bool:
    """Return whether cron gets this run's login, which may be a team's or that of a revoke."""
    user = logins.own.get("user")
    dialog.say("", "This run's etcd login is not the config's, and a lock was revoked lately.")
    if user == "root":
        dialog.say("Cron keeps the config's login.")
        return False
    dialog.say("Say yes for a team's own login, and no for one that you use only to revoke.")
    return dialog.confirm(f"Should cron log in as {safe(user or 'this run did')}?")
