"""Leads from source code alone: the calls that can acquire a lock, or the lines that mention it."""

import enum
from itertools import groupby

from msgspec import Struct

from lockdoctor.core.evidence.code import CodePlace, list_places
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.formatting import count, safe


class Fit(enum.StrEnum):
    """How well a call in the source matches a finding."""

    NAME = "name"
    """The constant text in the call's lock name matches, and no other call matches more of it."""
    POSSIBLE_NAME = "possible-name"
    """
    The name could match, or the call goes through an interface that has non-etcd backends too.
    """
    SESSION = "session"
    """The finding is a session leak, and the function creates a session or should close one."""


_FITS = {
    Fit.NAME: "acquires a lock of this name",
    Fit.POSSIBLE_NAME: "may acquire a lock of this name",
    Fit.SESSION: "has a session",
}


class CodeLead(Evidence, frozen=True, kw_only=True, tag="code-lead"):
    """
    A call that matches a finding, and in which lint finds a leak.

    This is based on the source alone, so there is no proof that the call was ever executed.
    """

    file: str
    line: int
    function: str
    fit: Fit
    rule: str
    problem: str
    """What the function does wrong, as the rest of a sentence: `can return without Release`."""
    helper: tuple[CodePlace, ...] = ()
    """Where the problem is, if that is in a helper that the call uses."""
    after_line: int | None = None
    add: str | None = None
    fix: str
    is_fix_conditional: bool = False
    may_be_for_life: bool = False
    """The function never releases its lock, but that may be deliberate, as in a singleton."""
    releasing_count: int = 0
    """How many other matching calls release the lock on every path."""
    candidates: tuple[CodePlace, ...] = ()
    """The first few other matching calls that can leak."""
    candidate_count: int = 0

    @property
    def culprit(self) -> CodePlace:
        """The place that the fix is for."""
        return self.helper[0] if self.helper else CodePlace(self.file, self.line, self.function)

    def describe(self) -> str:
        """Describe where the call is, why it matches, and what is wrong, without the fix."""
        place = CodePlace(self.file, self.line, self.function).describe()
        subject = "".join(f"{helper.describe()} " for helper in self.helper)
        sentences = [f"{place} {_FITS[self.fit]}, and {subject}{safe(self.problem)}."]
        if self.may_be_for_life:
            sentences.append("A deliberate singleton looks the same.")
        if self.releasing_count:
            verb = "releases" if self.releasing_count == 1 else "release"
            sentences.append(f"{count(self.releasing_count, 'other caller')} {verb} it.")
        if self.candidates:
            places = list_places(self.candidates, self.candidate_count)
            sentences.append(f"Also look at {places}.")
        return " ".join(sentences)

    def sentence(self) -> str:
        return f"Lead: {self.describe()} {safe(self.fix)}"


class CodeCallers(Evidence, frozen=True, kw_only=True, tag="code-callers"):
    """The calls that can acquire a lock of this name. Used if lint finds no leak in any of them."""

    callers: tuple[CodePlace, ...] = ()
    """The first few of those calls."""
    caller_count: int = 0
    is_certain: bool = False
    """Whether every call matches by the constant text in its lock name, and can only use etcd."""
    handed_on: tuple[CodePlace, ...] = ()
    """The first few calls for which lint could not trace the lock to its release."""
    shares_session: bool = False
    """Whether any of the calls acquires its lock with a session that the program reuses."""
    is_holder_waiting: bool = False
    """Whether the holder is stuck behind another lock, which explains the hold."""

    def describe(self) -> str:
        """List the calls. A clean lint result is left out, since lint misses many leaks."""
        lines: dict[tuple[str, str], list[str]] = {}
        for call in self.callers:
            lines.setdefault((call.function, call.file), []).append(str(call.line))
        places = [
            f"{safe(function)} ({safe(file)}:{', '.join(numbers)})"
            for (function, file), numbers in lines.items()
        ]
        if self.caller_count > len(self.callers):
            places.append(count(self.caller_count - len(self.callers), "more place"))
        subject = "a lock of this name is" if self.is_certain else "may be"
        text = f"{subject} acquired in {' or '.join(places)}."
        if self.handed_on and not self.is_holder_waiting:
            function = safe(self.handed_on[0].function)
            text += f" lint could not follow it in {function}, so check where it is released."
        return text

    def sentence(self) -> str:
        return f"No leak is proven: {self.describe()}"


class Mention(Struct, frozen=True):
    """A line that contains a lock's name or a part of it, or uses a constant that does."""

    file: str
    line: int
    beginning: str = ""
    """The start of the name, if only that is on the line. The program may append the rest."""
    ending: str = ""
    """The end of the name, if only that is on the line. A client's namespace may add the start."""
    is_middle: bool = False
    """Whether the name has more text before `beginning`, such as a namespace."""
    constant_file: str = ""
    """The file that has the text, if this line only uses a constant."""
    constant_line: int | None = None

    def describe_constant(self) -> str:
        """Say where the constant that this line uses is defined; "" if it uses none."""
        if self.constant_line is None:
            return ""
        file = "line " if self.constant_file == self.file else f"{safe(self.constant_file)}:"
        return f"a constant ({file}{self.constant_line})"

    def describe_part(self) -> str:
        if self.ending:
            return f'the end of this name, "{safe(self.ending)}"'
        if self.beginning:
            part = "a part" if self.is_middle else "the beginning"
            return f'{part} of this name, "{safe(self.beginning)}"'
        return "this name"


class CodeMentions(Evidence, frozen=True, kw_only=True, tag="code-mentions"):
    """The result of a text search for a lock's name, when no call is known to acquire it."""

    places: tuple[Mention, ...] = ()
    searched_files: int = 0
    skipped_files: int = 0
    """The number of files that were unreadable, binary or too large."""
    is_cut_short: bool = False
    """The search ran out of time."""
    missing_language: str = ""
    """The holder's language, such as Java, if the source contains no files in that language."""

    def describe(self) -> str:
        """List the lines, or else say how much was searched."""
        if self.missing_language and not self.places:
            return f"the holder is not in this source, which has no {self.missing_language} files."
        if not self.places:
            return f"found no mention of this name. {self._describe_coverage()}"
        clauses = []
        for (constant, part), same in groupby(
            self.places, key=lambda at: (at.describe_constant(), at.describe_part())
        ):
            lines = [f"{safe(place.file)}:{place.line}" for place in same]
            verb, what = ("use", f"{constant} with {part}") if constant else ("mention", part)
            clauses.append(f"{', '.join(lines)} {verb if len(lines) > 1 else verb + 's'} {what}")
        return f"{'; '.join(clauses)}."

    def _describe_coverage(self) -> str:
        text = f"Searched {count(self.searched_files, 'file')}"
        if self.skipped_files:
            text += f"; skipped {self.skipped_files:,} (symlink, binary, too large or unreadable)"
        if self.is_cut_short:
            return f"{text}, then ran out of time. Give --source a smaller directory."
        return f"{text}."

    def sentence(self) -> str:
        coverage = f" {self._describe_coverage()}" if self.places else ""
        return f"Text search: {self.describe()}{coverage}"


class SharedSession(Evidence, frozen=True, tag="shared-session"):
    """The source shows that the program acquires this lock with a session that it reuses."""

    file: str
    line: int
    function: str

    def sentence(self) -> str:
        place = CodePlace(self.file, self.line, self.function).describe()
        return f"{place} locks on a shared session, which revoking the lease would end."
