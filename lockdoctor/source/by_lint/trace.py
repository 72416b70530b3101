"""
Traces a session to the code, from the stack of the goroutine that created it.

The source shows which functions can leak a session, and the stack which of them are still running.
A call is named only if no healthy use of any session in the program could look the same.
"""

from collections.abc import Container, Sequence
from dataclasses import dataclass
from functools import cached_property

from msgspec.structs import replace

from lockdoctor.core.evidence.code import (
    CodeDoubt,
    CodePlace,
    CodeUndecided,
    CreatorState,
    LeakingCode,
    StillRunning,
)
from lockdoctor.core.evidence.process_data import Frame, SessionCreator
from lockdoctor.lint.findings import Cause, LintRule, Role, Violation
from lockdoctor.lint.lock_names.name_patterns import ANY_NAME, concatenate
from lockdoctor.lint.messages import format_fix
from lockdoctor.source.by_lint.leads import list_places
from lockdoctor.source.by_lint.locate import NO_LINE, Program
from lockdoctor.source.by_lint.session_map import SessionSite

CodeAnswer = LeakingCode | StillRunning | CodeUndecided

_LEAKS_WHILE_RUNNING = frozenset({Cause.NEXT_ITERATION, Cause.DEFERRED_IN_LOOP})


@dataclass
class SessionTracer:
    """Traces the sessions of one program that hold a given lock, or that have no keys."""

    program: Program
    lock: str | None
    """The name of the lock; None for keyless sessions."""

    def trace(self, creator: SessionCreator | None, *, is_leaking: bool) -> CodeAnswer:
        """
        Return what the source says about one session.

        Args:
            creator: The goroutine that created it, if a dump shows that.
            is_leaking: Whether other evidence shows that the process leaks.
        """
        if creator is None or (creator.stack is None and not creator.has_ended):
            return self._trace_without_stack(is_leaking=is_leaking)
        running = self.program.find_open_sites(creator.stack or ())
        if creator.sessions > len(running) and creator.later_sessions is None:
            # Some of the goroutine's sessions are left from earlier calls, but which is unknown.
            if any(site in self._sites for site, _ in running):
                return self._undecided(CodeDoubt.EARLIER_CALL)
            return self._trace_returned(creator)
        if creator.sessions >= len(running) and creator.later_sessions is not None:
            running = running[creator.later_sessions : creator.later_sessions + 1]
        if not running:
            return self._trace_returned(creator)
        answers = [
            self._trace_running(site, frame, creator)
            for site, frame in running
            if site in self._sites
        ]
        # Of nested calls that could each own the session, a healthy one gets the benefit of doubt.
        answers.sort(key=lambda answer: isinstance(answer, LeakingCode))
        return answers[0] if answers else self._undecided(CodeDoubt.NO_CALL)

    @cached_property
    def _sites(self) -> list[SessionSite]:
        """The sites that can have created the session."""
        return [
            site
            for site in self.program.sites
            if self.lock is None or not site.lock_names or self._names_lock(site)
            # A helper's callers answer for a held lock, and the helper only for a keyless session.
            if self.lock is None or not site.is_in_helper
        ]

    def _names_lock(self, site: SessionSite) -> bool:
        # Not only at the start: a namespaced client puts its prefix before every name.
        return any(concatenate((ANY_NAME, n)).matches(self.lock or "") for n in site.lock_names)

    def _is_handed_on(self, site: SessionSite) -> bool:
        """Return whether code outside a site's function may be using the session."""
        if self.lock is None:
            return site.escapes and not site.leaks
        return site.escapes or site.lock_escapes

    def _find_leaks(self, site: SessionSite) -> list[Violation]:
        """Return a site's findings that fit: a session that lost its wait holds no lock."""
        other = (
            LintRule.LOCK_NOT_RELEASED if self.lock is None else LintRule.LOCK_ERROR_LEAVES_SESSION
        )
        fitting = [leak for leak in site.leaks if leak.rule is not other]
        # A helper's caller that skips the release leaves a session that still has its key.
        return fitting or (list(site.leaks) if self.lock is None and not site.release else [])

    def _trace_running(
        self, site: SessionSite, frame: Frame, creator: SessionCreator
    ) -> CodeAnswer:
        """Judge a session whose creator is still inside the function that created it."""
        leaks, is_shared = self._find_leaks(site), site.escapes or site.lock_escapes
        parks = [leak for leak in leaks if leak.cause is Cause.PARKS]
        if creator.parked_in and parks and not is_shared:
            return self._blame(site, parks[0], CreatorState.PARKED)
        can_end = site.closes if self.lock is None else site.can_release
        if leaks and not is_shared and not can_end:
            return self._blame(site, leaks[0], CreatorState.INSIDE)
        # The function that keeps a shared session open need not be the one that holds the lock.
        may_lock_elsewhere = not site.lock_names and (is_shared or not site.unlocks)
        if self.lock is not None and self.program.other_leaks and may_lock_elsewhere:
            return self._undecided(CodeDoubt.HANDED_ON, [site])
        line = site.place.line if frame.line == NO_LINE else frame.line
        return StillRunning(site.place.file, line, site.function, creator.parked_in, is_shared)

    def _trace_returned(self, creator: SessionCreator) -> CodeAnswer:
        """Judge a session whose creator has left the call that created it."""
        # An earlier dump may have seen the creator, but maybe in a call for another session.
        frames = creator.origin or (creator.frames if creator.sessions == 1 else ())
        sites = self._find_seen_sites(frames)
        origin_sites = [
            site for site, _ in self.program.find_open_sites(creator.origin, at_call=True)
        ]
        if not sites and origin_sites and origin_sites[-1].is_in_helper:  # lint missed this caller
            answer: CodeAnswer = _list_candidates(CodeDoubt.HANDED_ON, (), origin_sites[-1:])
        else:
            # The stack that created the session rules out every call that is not on it.
            answer = self._choose_call(sites if sites or origin_sites else self._sites, creator)
        if isinstance(answer, CodeUndecided) and len(answer.handed_on) == 1:
            answer = replace(answer, handed_to=self._find_receiver(answer.handed_on[0], frames))
        if self.lock is None and isinstance(answer, CodeUndecided):
            # These sessions are a finding already, so the best guess is worth more than none.
            for site in self._find_seen_sites(creator.frames)[:1]:
                for leak in self._find_leaks(site)[:1]:
                    return self._blame(site, leak, CreatorState.UNKNOWN)
        return answer

    def _find_receiver(self, helper: CodePlace, frames: Sequence[Frame]) -> tuple[CodePlace, ...]:
        """Return the first call outside a helper: in another package, or else the next one."""
        places = list(map(self.program.locate, frames))
        if helper not in places:
            return ()
        home, *callers = frames[places.index(helper) :]
        outside = [frame for frame in callers if frame.directory != home.directory]
        # In package main, the next package on a stack is a library, such as an HTTP router.
        is_main = home.function.startswith("main.")
        return tuple(map(self.program.locate, (callers if is_main else outside or callers)[:1]))

    def _find_seen_sites(self, frames: Sequence[Frame]) -> list[SessionSite]:
        """Return the sites on an earlier stack whose session can outlive the call."""
        seen = (site for site, _ in self.program.find_open_sites(frames, at_call=True))
        return [site for site in seen if site in self._sites and (site.leaks or site.escapes)]

    def _choose_call(self, sites: Sequence[SessionSite], creator: SessionCreator) -> CodeAnswer:
        """Name the one site that can have leaked a session, if no other can have kept it."""
        if handed_on := list(filter(self._is_handed_on, sites)):
            return self._undecided(CodeDoubt.HANDED_ON, handed_on, sites)
        leaks = [
            (site, leak)
            for site in sites
            for leak in self._find_leaks(site)[:1]
            if leak.cause in _LEAKS_WHILE_RUNNING or _can_return(site, leak)
        ]
        if len(leaks) != 1:
            why = CodeDoubt.SEVERAL_CALLS if leaks else CodeDoubt.NO_CALL
            return _list_candidates(why, [leak for _, leak in leaks])
        site, leak = leaks[0]
        is_inside = leak.cause in _LEAKS_WHILE_RUNNING and not creator.has_ended
        return self._blame(site, leak, CreatorState.INSIDE if is_inside else CreatorState.RETURNED)

    def _trace_without_stack(self, *, is_leaking: bool) -> CodeAnswer:
        """Name a call only if no other function could own the session."""
        leaks = [(site, leak) for site in self._sites for leak in self._find_leaks(site)[:1]]
        if not self._sites and not self.program.other_leaks:
            return self._undecided(CodeDoubt.NO_CALL)
        if len(leaks) == 1 and not any(map(self._is_handed_on, self._sites)):
            site, leak = leaks[0]
            may_be_working = len(self._sites) > 1 or (site.can_release and not is_leaking)
            if self.lock is None or not may_be_working:
                return self._blame(site, leak, CreatorState.UNKNOWN)
        return self._undecided(CodeDoubt.NO_STACK)

    def _undecided(
        self,
        why: CodeDoubt,
        handed_on: Sequence[SessionSite] = (),
        sites: Sequence[SessionSite] = (),
    ) -> CodeUndecided:
        """
        Say why no call is named, with the calls to look at if the session did leak.

        Args:
            handed_on: The sites that hand their session to other code.
            sites: The sites that can have created the session, if a stack rules out the others.
        """
        # A lock that other code may hold casts no suspicion on calls that could lock any name.
        is_strict = bool(handed_on) and self.lock is not None
        leaks = [
            leak
            for other in sites or self._sites
            if not is_strict or self._names_lock(other)
            for leak in self._find_leaks(other)[:1]
        ]
        leaks = [] if why is CodeDoubt.NO_CALL else [*leaks, *self.program.other_leaks]
        return _list_candidates(why, leaks, handed_on)

    def _blame(self, site: SessionSite, leak: Violation, creator: CreatorState) -> LeakingCode:
        is_once = leak.cause in {Cause.RETURNS, Cause.PARKS}
        never_releases = leak.cause is Cause.PARKS or not site.can_release
        may_be_for_life = self.lock is not None and is_once and never_releases
        return _describe_leak(leak, site, creator, may_be_for_life=may_be_for_life)


def trace_leftover(
    program: Program, creator: SessionCreator | None, ruled_out: Container[Violation]
) -> LeakingCode | None:
    """Name the call that left a session open when its program ended; None if it is unclear."""
    seen = (
        program.find_open_sites(creator.origin or creator.frames, at_call=True) if creator else []
    )
    if site := next((site for site, _ in seen if site.leaks), None):
        return _describe_leak(site.leaks[0], site, CreatorState.RETURNED)
    leaks: list[tuple[SessionSite | None, Violation]] = [
        *((site, site.leaks[0]) for site in program.sites if site.leaks),
        *((None, leak) for leak in program.other_leaks),
    ]
    leaks = [(site, leak) for site, leak in leaks if leak not in ruled_out]
    if len({leak.function_id for _, leak in leaks}) != 1:
        return None
    return _describe_leak(leaks[0][1], leaks[0][0], CreatorState.UNKNOWN)


def _describe_leak(
    leak: Violation,
    site: SessionSite | None,
    creator: CreatorState,
    *,
    may_be_for_life: bool = False,
) -> LeakingCode:
    """Turn a finding into evidence about one session, with the missing line if one fixes it."""
    after_line, add = leak.fix.single_line or (None, None)
    release = site.release if site and leak.rule is LintRule.LOCK_NOT_RELEASED else ""
    exits = [related.place for related in leak.related if release and related.role is Role.LEAVES]
    return LeakingCode(
        file=leak.place.file,
        line=leak.place.line,
        function=leak.function,
        rule=leak.rule.value,
        sessions=int(creator is not CreatorState.UNKNOWN),
        after_line=after_line,
        add=add,
        fix=format_fix(leak),
        is_fix_conditional=leak.fix.is_conditional,
        creator=creator,
        may_be_for_life=may_be_for_life,
        release=release,
        is_in_literal=leak.literal_line is not None,
        exits=tuple(CodePlace(place.file, place.line, leak.function) for place in exits),
    )


def _can_return(site: SessionSite, leak: Violation) -> bool:
    """Return whether a function can have returned, with this leak, in a process that still runs."""
    return leak.cause is not Cause.PARKS and (site.function != "main" or site.is_closure)


def _list_candidates(
    why: CodeDoubt, leaks: Sequence[Violation], handed_on: Sequence[SessionSite] = ()
) -> CodeUndecided:
    return CodeUndecided(why, list_places(handed_on), list_places(leaks), len(leaks))
