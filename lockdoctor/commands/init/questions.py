"""Ask a person about the families that could be long jobs, leaders or leaks."""

import enum
import math
from collections.abc import Callable, Sequence

from msgspec import Struct, field
from msgspec.structs import replace

from lockdoctor.commands.init.answers import MAY_BE_WAITER, apply_answer, apply_warning, may_wait
from lockdoctor.commands.init.draft import Draft
from lockdoctor.commands.init.facts import list_facts
from lockdoctor.commands.init.family import Family, ReasonToAsk
from lockdoctor.commands.init.login import Logins
from lockdoctor.commands.init.matches import Match, describe_matches, find_matches, list_matches
from lockdoctor.commands.init.patterns import list_named_locks, narrow
from lockdoctor.commands.init.proposals import suggest_warning_s
from lockdoctor.commands.init.screen import Dialog
from lockdoctor.core.formatting import brief_name, safe
from lockdoctor.core.locks.durations import format_duration, parse_duration
from lockdoctor.core.locks.hand_made import is_named_like_lock
from lockdoctor.core.locks.locks import Kind, Lock
from lockdoctor.core.locks.name_pattern import WILDCARD
from lockdoctor.core.locks.policy import Limits, Policy, Scope
from lockdoctor.errors import ClusterError
from lockdoctor.remediation.cautions import format_names

MAX_CHOICES = 4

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


class Interview(Struct):
    """The questions of one run. Each answer goes into the draft."""

    dialog: Dialog
    draft: Draft
    read_locks: Callable[[bytes, Policy], Sequence[Lock]]
    """Reads the locks under a prefix, as a policy would classify them."""
    applied: list[tuple[Family, Family]] = field(default_factory=list)
    """Each chosen table with its answer, in case a later answer rules out its pattern."""

    def ask_for_tables(self) -> list[Family]:
        """Ask about each doubt, and return the families with a table: proposed, then answered."""
        self.draft.tables = [family for family in self.draft.survey.families if family.table]
        # A held lock may be a job or a leader, which decides what patterns the others can have.
        for family in sorted(self.draft.survey.families, key=lambda family: not family.held):
            if family.doubt:
                self._ask(family)
        return self.draft.merge()

    def _ask(self, family: Family) -> None:
        covers = [table for table in reversed(self.draft.tables) if table.covers(family)]
        # A lock that is held now may be a long job or a leader, which needs a table of its own.
        # So may one with long holds, if the pattern has only a warning.
        is_limited = any("max_hold_s" in table.table for table in covers) and not family.held
        is_freed = family.doubt is ReasonToAsk.FORCE_RELEASED
        if self.dialog.has_ended or is_limited or (covers and is_freed):
            return
        self.dialog.say("", " ".join(list_facts(family)))
        if cover := next((table for table in covers if not table.new_table.only_warns), None):
            self.dialog.say(f"If you skip it, the pattern {brief_name(cover.subject)} is dropped.")
        while (answer := self._ask_about(family)) and (error := self.draft.find_error([answer])):
            self.dialog.say(error)
        if answer:
            self._apply(answer)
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

    def _ask_about(self, family: Family) -> Family | None:
        """Return the family with the table that the person asks for; None to skip it."""
        is_freed = family.doubt is ReasonToAsk.FORCE_RELEASED
        choice = Answer.LEAK if is_freed else _ask_kind(self.dialog, family)
        if choice in _KINDS:
            return apply_answer(family, Limits(kind=_KINDS[choice]))
        if choice is Answer.SKIP:
            return None
        if choice is Answer.LEAK and family.doubt is ReasonToAsk.DEADLOCK:
            return None  # a deadlock is reported without any setting
        if may_wait(family) and not is_named_like_lock(family.subject):
            self.dialog.say(MAY_BE_WAITER)
            return None
        if choice is Answer.JOB:
            return _ask_limit(self.dialog, family)
        if family.limit_s is not None and not family.undeclared:
            return None  # a warning does nothing beside a limit
        self.draft.called_leaks |= family.names
        self._drop_patterns(family, lambda table: "max_hold_s" in table.table)
        # An earlier answer's pattern may have given it a setting that the file does not have yet.
        settings = self.draft.build_policy(self.draft.tables).settings_for(min(family.names))
        return _ask_warning(self.dialog, replace(family, settings=settings.limits))

    def _skip(self, family: Family) -> None:
        """Leave a family without a table, and keep limits and kinds of other locks away from it."""
        self.draft.left_to_warn |= family.names
        self._drop_patterns(family, lambda table: not table.new_table.only_warns)

    def _drop_patterns(self, family: Family, is_unfit: Callable[[Family], bool]) -> None:
        """Let the person choose again for each unfit pattern that matches a family."""
        for table, answer in self.applied.copy():
            is_match = not family.names.isdisjoint(table.also_matches)
            if is_match and table in self.draft.tables and is_unfit(table):
                self.draft.drop(table)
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
            self.draft.add(chosen)
        # A limit for the job /tracks/1 alone leaves the question about the freed /tracks/2 open.
        # A warning for /tracks/* leaves that about the job open.
        answered = named if answer.has_leaked else chosen
        rest = narrow(answer, set(answer.names).difference(*(one.names for one in answered)))
        doubt = rest.doubt
        if not rest.suspect:  # the reason for the first question may have been its current hold
            doubt = ReasonToAsk.FORCE_RELEASED if rest.freed else ReasonToAsk.LONG_HOLDS
        if rest.suspect or rest.freed or rest.long_holds:
            self._ask(
                replace(rest, doubt=doubt, also_matches=answer.also_matches, has_leaked=False)
            )

    def _choose_locks(self, answer: Family, by_name: list[Family]) -> list[Family]:
        """Return an answer as tables by name, or with the pattern that the person chooses."""
        is_limit = "max_hold_s" in answer.table
        may_widen = answer.may_widen
        answer, offers = self.draft.list_offers(answer, by_name)
        objections = [self.draft.find_objection(offer) for offer in offers]
        if any(objections) and not answer.has_own_table:
            self.dialog.say(next(filter(None, objections)))
        allowed = [offer for offer, why in zip(offers, objections, strict=True) if not why]
        pattern = self.draft.pick_default_pattern(answer, by_name, allowed)
        default = [pattern] if pattern else by_name
        choices = list(filter(None, (by_name, *([offer] for offer in allowed))))[:MAX_CHOICES]
        if default and default not in choices:
            choices[-1] = default
        # Most jobs have one name, so their patterns are listed only on request.
        if is_limit and choices[1:] and default is by_name and len(by_name) == 1:
            may_widen = not self.dialog.confirm("For this lock only?", default=True)
        while not self.dialog.has_ended:
            asks = may_widen and any(choice != default for choice in choices)
            chosen = self._ask_which(answer, choices, default) if asks else default
            if not chosen or self._confirm(chosen, by_name):
                return chosen
            if chosen[0].scope is Scope.NAME:
                return []
            default = by_name  # or Enter would choose the declined pattern again
        return []

    def _ask_which(
        self, answer: Family, choices: list[list[Family]], default: list[Family]
    ) -> list[Family]:
        numbered = {str(number): choice for number, choice in enumerate(choices, 1)}
        self.dialog.say("For which locks?")
        for number, (first, *more) in numbered.items():
            others = f" and {len(more):,} more, by name" if more else ""
            self.dialog.say(f"  {number}  {brief_name(first.subject)}{others}")
        shown = choices.index(default) + 1 if default else "skip"
        prompt = f"A number, or your own pattern [{shown}]: "
        while (typed := self.dialog.read(prompt)) and typed not in numbered:
            own = self.draft.widen(answer, safe(typed).encode())
            if named := [one for one in choices[0] if one.subject == own.subject]:
                return named
            if WILDCARD not in own.subject or not any(own.names & one.names for one in choices[0]):
                name = brief_name(min(choices[0][0].names))
                self.dialog.say(f"The pattern must match {name}. A * does not match a slash.")
            elif objection := self.draft.find_objection(own):
                self.dialog.say(objection)
            else:
                return [own]
        return [] if self.dialog.has_ended else numbered.get(typed, default)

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
        question = f'Set kind = "lock" for {format_names(declared)}?'
        return self.dialog.confirm(question, default=None, why=KIND_NEEDS_ANSWER)

    def _review(self, wider: Family, asked: Sequence[Family]) -> bool:
        """List what else a pattern affects. Ask if it declares locks, or may limit a long job."""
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
        Answer.LEADER: "a leader",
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


def _ask_limit(dialog: Dialog, family: Family) -> Family | None:
    """Return a job with its limit; None if the person gives none after all."""
    if family.suggested_s:
        dialog.say(family.reason)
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
        if _SPELLINGS.get(typed.lower()) is Answer.SKIP:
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
