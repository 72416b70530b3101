"""Evidence from a process's source code, joined with its goroutine stacks."""

import enum
from collections.abc import Sequence

from msgspec import Struct

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.formatting import count, safe

MAX_CANDIDATES = 3
"""The maximum number of calls to list when it is unclear which one is responsible."""


class CodePlace(Struct, frozen=True):
    """A line in the source code that was given with --source."""

    file: str
    line: int
    function: str

    def describe(self) -> str:
        """Return the place for a sentence: `withLock (main.go:71)`."""
        return f"{safe(self.function)} ({safe(self.file)}:{self.line})"


def list_places(places: Sequence[CodePlace], total: int) -> str:
    """Format `places` for a sentence, adding "and N more" if `total` is larger."""
    text = ", ".join(place.describe() for place in places)
    return f"{text} and {total - len(places):,} more" if total > len(places) else text


class CreatorState(enum.StrEnum):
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
    is_fix_conditional: bool = False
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
    def culprit(self) -> CodePlace:
        """The place that the fix is for."""
        return CodePlace(self.file, self.line, self.function)

    @property
    def rules_out_normal_use(self) -> bool:
        """Whether the evidence rules out a running job, and a lock held on purpose until exit."""
        return self.creator is CreatorState.RETURNED and not self.may_be_for_life

    @property
    def is_guess(self) -> bool:
        """Whether no stack shows the call, and it is only the one that fits."""
        return self.creator is CreatorState.UNKNOWN

    @property
    def problem(self) -> str:
        """What the function has done wrong, as the rest of a sentence."""
        if self.release and self.creator is not CreatorState.PARKED:
            lines = " or ".join(str(place.line) for place in self.exits)
            problem = f"{_SKIPS[self.creator]} {safe(self.release)}"
            return f"{problem} (see line {lines})" if lines else problem
        return _PROBLEMS.get(self.creator) or _POSSIBLE_PROBLEMS.get(
            self.rule, "can return without closing its session"
        )

    def describe(self) -> str:
        """Say where the call is and what is wrong with it, without the fix."""
        hedge = "probably " if self.is_guess else ""
        subject = safe(self.function)
        if self.is_in_literal:
            subject = f"a function literal in {subject}" if subject else "a function literal"
        text = f"{hedge}{safe(self.file)}:{self.line}: {subject} {self.problem}."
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

    @property
    def state(self) -> str:
        """What the function is doing, and that it proves no leak, as the rest of a sentence."""
        if self.parked_in:
            return (
                f"has not returned, and is parked forever in {safe(self.parked_in)}."
                " A deliberate singleton looks the same"
            )
        if self.is_shared:
            return "is still running, and shares the session with other code"
        return "is still running. It may be working, or hung"

    def sentence(self) -> str:
        place = CodePlace(self.file, self.line, self.function).describe()
        return f"The function {place} {self.state}."


class CodeDoubt(enum.StrEnum):
    """Why no single call in the source could be identified as the leak."""

    OTHER_SOURCE = "other-source"
    NOT_COMPARED = "not-compared"
    NO_STACK = "no-stack"
    HANDED_ON = "handed-on"
    SESSION_KEPT = "session-kept"
    EARLIER_CALL = "earlier-call"
    SEVERAL_CALLS = "several-calls"
    NO_CALL = "no-call"


class DumpUse(enum.StrEnum):
    """What the goroutine dumps of a run showed about a lease."""

    NONE = "none"
    OTHER_PROCESS = "other-process"
    INCONCLUSIVE = "inconclusive"


_DUMP_ADVICE = {
    DumpUse.NONE: "",  # a next step suggests --pprof, if the program has it
    DumpUse.OTHER_PROCESS: "The goroutine dump is of another process. Point --pprof at the holder.",
    DumpUse.INCONCLUSIVE: (
        "The goroutine dump shows too little. That takes a whole debug=2 dump from Go 1.22+."
    ),
}
_DOUBTS = {
    CodeDoubt.OTHER_SOURCE: (
        "the source does not match the running program. Check out the version that is deployed."
    ),
    CodeDoubt.NOT_COMPARED: (
        "nothing shows that the process runs this source. Include its main package in --source,"
        " and use both --local and --pprof."
    ),
    CodeDoubt.NO_STACK: ("no stack shows which function created the session. {dump}"),
    CodeDoubt.HANDED_ON: "other code may be using the session, handed on by {handed_on}.",
    CodeDoubt.SESSION_KEPT: "the function has returned, but the process still has its Session.",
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
    dump: DumpUse = DumpUse.NONE
    """Why no dump gave a stack, if `why` is NO_STACK."""

    def describe_doubt(self) -> str:
        """Explain why no call was identified, without listing the candidates."""
        handed_on = " or ".join(place.describe() for place in self.handed_on)
        handed_on += "".join(f" to {place.describe()}" for place in self.handed_to)
        return _DOUBTS[self.why].format(handed_on=handed_on, dump=_DUMP_ADVICE[self.dump]).rstrip()

    def describe(self) -> str:
        """Explain why no call was identified, and list the candidates."""
        text = self.describe_doubt()
        if not self.candidates:
            return text
        places = list_places(self.candidates, self.candidate_count)
        if self.why is CodeDoubt.SEVERAL_CALLS:
            return f"{text} It is one of {places}. GODEBUG=tracebackancestors=1 would show which."
        return f"{text} If it has leaked, look at {places}."

    def sentence(self) -> str:
        return f"No leak is proven: {self.describe()}"
