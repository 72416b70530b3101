"""Evidence from a process's source code, joined with its goroutine stacks."""

from __future__ import annotations

import enum
from collections.abc import Callable, Sequence

from msgspec import Struct

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.formatting import count, safe

MAX_CANDIDATES = 3
"""The maximum number of calls to list when it is unclear which one is responsible."""

FormatPath = Callable[[str], str]
"""Turns the path of a source file into the text to print."""


class CodePlace(Struct, frozen=True):
    """A line in the source code that was given with --source."""

    file: str
    line: int
    function: str

    def describe(self, format_path: FormatPath = safe) -> str:
        """Return the place for a sentence: `withLock (main.go:71)`."""
        return f"{safe(self.function)} ({format_path(self.file)}:{self.line})"


def list_places(places: Sequence[CodePlace], total: int, format_path: FormatPath) -> str:
    """Format `places` for a sentence, adding "and N more" if `total` is larger."""
    text = ", ".join(place.describe(format_path) for place in places)
    return f"{text} and {total - len(places):,} more" if total > len(places) else text


class CreatorState(str, enum.Enum):
    """Where the goroutine that created a session is, relative to the call that leaks it."""

    RETURNED = "returned"
    INSIDE = "inside"
    PARKED = "parked"
    """The goroutine is still inside the function, and is blocked forever."""
    UNKNOWN = "unknown"


_PROBLEMS = {
    CreatorState.RETURNED: "has returned without closing its session",
    CreatorState.INSIDE: "is still running, and never closes this session",
    CreatorState.PARKED: "is parked forever, and never unlocks",
}
_SKIPS = {
    CreatorState.RETURNED: "has returned without calling",
    CreatorState.INSIDE: "is still running, and has not called",
    CreatorState.UNKNOWN: "does not always call",
}
_POSSIBLE_PROBLEMS = {
    "repeated-session": "creates sessions that it does not close",
    "lock-error-leaves-session": "leaves its session open when Lock fails",
    "lock-not-released": "does not release its lock",
}


class LeakingCode(Evidence, frozen=True, tag="leaking-code"):
    """The call in the source that left the verdict's sessions open."""

    file: str
    line: int
    function: str
    rule: str
    sessions: int
    """How many of the verdict's sessions a stack traced to this call; 0 without stacks."""
    after_line: int | None
    """Where to insert `add`; None if the fix takes more than one line."""
    add: str | None
    """The missing statement."""
    fix: str = ""
    """The fix as a sentence."""
    creator: CreatorState = CreatorState.UNKNOWN
    other_sessions: int = 0
    """
    For a finding on a lock: how many keyless sessions this call has leaked in the same process.
    """
    may_be_for_life: bool = False
    """The function never releases its lock, but that may be deliberate, as in a singleton."""
    release: str = ""
    """
    If the call is to a lock helper: the method that the function fails to call, e.g. `Release`.
    """
    exits: tuple[CodePlace, ...] = ()
    """The first few places where the function can return without calling `release`."""
    is_in_literal: bool = False
    """
    The call is not in `function` itself but in a function literal inside it, such as a handler.
    """

    @property
    def rules_out_normal_use(self) -> bool:
        """Whether the evidence rules out a running job, and a lock held on purpose until exit."""
        return self.creator is CreatorState.RETURNED and not self.may_be_for_life

    @property
    def _problem(self) -> str:
        if self.release and self.creator is not CreatorState.PARKED:
            lines = " or ".join(str(place.line) for place in self.exits)
            problem = f"{_SKIPS[self.creator]} {safe(self.release)}"
            return f"{problem} (see line {lines})" if lines else problem
        return _PROBLEMS.get(self.creator) or _POSSIBLE_PROBLEMS.get(
            self.rule, "can return without closing its session"
        )

    def describe(self, format_path: FormatPath = safe) -> str:
        """Say where the call is and what is wrong with it, without the fix."""
        hedge = "probably " if self.creator is CreatorState.UNKNOWN else ""
        subject = safe(self.function)
        if self.is_in_literal:
            subject = f"a function literal in {subject}" if subject else "a function literal"
        text = f"{hedge}{format_path(self.file)}:{self.line}: {subject} {self._problem}."
        if self.other_sessions:
            return f"{text} It has leaked {count(self.other_sessions, 'other session')}."
        return f"{text} A deliberate singleton looks the same." if self.may_be_for_life else text

    def sentence(self) -> str:
        return f"Code: {self.describe()} {safe(self.fix)}".rstrip()


class StillRunning(Evidence, frozen=True, tag="still-running"):
    """The function that created the session has not returned. It may be working or hung."""

    file: str
    line: int
    """The line that the function is currently executing."""
    function: str
    parked_in: str = ""
    """The statement that blocks its goroutine forever, such as `select {}`."""
    is_shared: bool = False
    """Whether other code also has access to the session or its lock."""

    def describe(self, format_path: FormatPath = safe) -> str:
        """Describe where the function is, and note that this does not prove a leak."""
        place = CodePlace(self.file, self.line, self.function).describe(format_path)
        if self.parked_in:
            return (
                f"{place} has not returned, and is parked forever in {safe(self.parked_in)}."
                " A deliberate singleton looks the same."
            )
        if self.is_shared:
            return f"{place} is still running, and shares the session with other code."
        return f"{place} is still running. It may be working, or hung."

    def sentence(self) -> str:
        return f"The function {self.describe()}"


class CodeDoubt(str, enum.Enum):
    """Why no single call in the source could be identified as the leak."""

    OTHER_SOURCE = "other-source"
    NOT_COMPARED = "not-compared"
    NO_STACK = "no-stack"
    HANDED_ON = "handed-on"
    EARLIER_CALL = "earlier-call"
    SEVERAL_CALLS = "several-calls"
    NO_CALL = "no-call"


_DOUBTS = {
    CodeDoubt.OTHER_SOURCE: (
        "the source does not match the running program. Check out the version that is deployed."
    ),
    CodeDoubt.NOT_COMPARED: (
        "nothing shows that the process runs this source. Include its main package in --source,"
        " and use both --local and --pprof."
    ),
    CodeDoubt.NO_STACK: (
        "no stack shows which function created the session. Add --pprof with the address of its"
        " net/http/pprof endpoint."
    ),
    CodeDoubt.HANDED_ON: "other code may be using the session, handed on by {handed_on}.",
    CodeDoubt.EARLIER_CALL: (
        "the goroutine that created the session has several open, so this one may belong to the"
        " running call or to an earlier one."
    ),
    CodeDoubt.SEVERAL_CALLS: "the function that created the session has returned.",
    CodeDoubt.NO_CALL: "lint finds no leak in the source that fits this lease.",
}


class CodeUndecided(Evidence, frozen=True, tag="code-undecided"):
    """Why the source does not show whether a session has leaked, or from which call."""

    why: CodeDoubt
    handed_on: tuple[CodePlace, ...] = ()
    """The first few calls that pass their session on to other code, which may still be using it."""
    candidates: tuple[CodePlace, ...] = ()
    """The first few calls that could have leaked this session."""
    candidate_count: int = 0
    handed_to: tuple[CodePlace, ...] = ()
    """
    The caller that received the session, taken from the stack that created it; empty if unknown.
    """

    def describe_doubt(self, format_path: FormatPath = safe) -> str:
        """Explain why no call was identified, without listing the candidates."""
        handed_on = " or ".join(place.describe(format_path) for place in self.handed_on)
        handed_on += "".join(f" to {place.describe(format_path)}" for place in self.handed_to)
        return _DOUBTS[self.why].format(handed_on=handed_on)

    def describe(self, format_path: FormatPath = safe) -> str:
        """Explain why no call was identified, and list the candidates."""
        text = self.describe_doubt(format_path)
        if not self.candidates:
            return text
        places = list_places(self.candidates, self.candidate_count, format_path)
        if self.why is CodeDoubt.SEVERAL_CALLS:
            return f"{text} It is one of {places}. GODEBUG=tracebackancestors=1 would show which."
        return f"{text} If it has leaked, look at {places}."

    def sentence(self) -> str:
        return f"No line is named: {self.describe()}"
