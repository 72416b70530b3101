"""Turns what lint and a process show about a lock or a session leak into a list of places."""

from collections.abc import Container, Iterable, Iterator, Sequence

from msgspec.structs import replace

from lockdoctor.core.evidence.code import CodePlace, CodeUndecided, LeakingCode, StillRunning
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.leads import CodeLead
from lockdoctor.core.report.code_list import CodeList, ListedPlace, ListedStack, Role
from lockdoctor.lint.findings import Cause, LintRule, Violation
from lockdoctor.lint.release_facts import Handling
from lockdoctor.source.by_lint.leads import (
    Match,
    NameMatches,
    describe_lock_leak,
    describe_session_leak,
)
from lockdoctor.source.by_lint.session_map import LockLeak, SessionMap
from lockdoctor.source.by_lint.trace import CodeAnswer

_SINGLETON = "a deliberate singleton looks the same"
_SKIPPED = frozenset({Handling.NOT_RELEASED, Handling.NOT_DEFERRED, Handling.CALLERS_CONTEXT})
_OWN_RELEASES = frozenset({Handling.NOT_DEFERRED, Handling.CALLERS_CONTEXT, Handling.DEFERRED})


def list_lock_code(
    matches: NameMatches,
    answer: CodeAnswer | None,
    stack: ListedStack | None,
    source: SessionMap,
    leak: LeakingCode | CodeLead | None,
) -> CodeList:
    """
    Return the places for a held lock. Its process only adds places, and moves some to the top.

    Args:
        answer: What the holder's process showed, if it was found.
        stack: Where the goroutine that created the holder's own session is now.
        leak: The finding whose fix to show.
    """
    places = list_lock_places(matches)
    if isinstance(answer, CodeUndecided) and not matches.is_name_spelled:
        places += _list_candidates(answer, source.leaks)
    is_in_stack = isinstance(answer, StillRunning) and stack and not answer.parked_in
    traced = _list_traced_places(answer) if answer and not is_in_stack else []
    return replace(_build_list(traced, places, leak, source), stacks=(stack,) if stack else ())


def list_session_code(
    facts: Sequence[Evidence], leaks: Sequence[Violation], source: SessionMap
) -> CodeList:
    """Return the places for keyless leases, given the evidence on them and lint's findings."""
    answers = [fact for fact in facts if isinstance(fact, CodeAnswer)]
    traced = [place for answer in answers for place in _list_traced_places(answer)]
    doubts = (answer for answer in answers if isinstance(answer, CodeUndecided))
    candidates = (place for doubt in doubts for place in _list_candidates(doubt, ()))
    leak = next((fact for fact in facts if isinstance(fact, LeakingCode | CodeLead)), None)
    return _build_list(traced, [*_list_findings(leaks), *candidates], leak, source)


def rank_session_leaks(
    leaks: Iterable[Violation], source: SessionMap, suspected_files: Container[str]
) -> list[Violation]:
    """
    Return the findings that can leave a keyless session, first those that can pile up.

    Args:
        suspected_files: The files of the programs that keep many keyless leases alive.
    """
    return sorted(
        (leak for leak in leaks if leak.rule is not LintRule.LOCK_NOT_RELEASED),
        key=lambda leak: (
            leak.place.file not in suspected_files,
            not source.is_repeated(leak),
            # Even if no caller is in sight, waiters that fail to lock are usually many.
            leak.rule is LintRule.SESSION_NOT_CLOSED,
        ),
    )


def list_lock_places(matches: NameMatches) -> list[ListedPlace]:
    """List the calls that can acquire a lock: by how well the name fits, then by their release."""

    def rank(match: Match) -> tuple[int, bool, bool, Handling]:
        leak = match.site.leak
        # A leak in a helper is the same for all its callers, so that of a caller says more.
        is_in_helper = leak is not None and leak.is_in_helper
        return -match.known_chars, not leak, is_in_helper, match.site.release_fact.handling

    return [place for match in sorted(matches, key=rank) for place in _list_call(match, matches)]


def _list_call(match: Match, matches: NameMatches) -> list[ListedPlace]:
    """List one call, and a helper of it that leaks."""
    site, leak = match.site, match.site.leak
    handling, fact = site.release_fact
    own_leak = None if leak is None or leak.is_in_helper else leak
    if own_leak is not None:
        fact = describe_lock_leak(own_leak, site.release)
    # A finding comes with a fix, so any doubt about the name counts.
    if not (matches.is_certain(match) if leak else matches.is_best_spelled(match)):
        fact = "; ".join(filter(None, ["may acquire it", fact]))
    place = site.place
    places = [
        ListedPlace(
            place.file,
            place.line,
            site.function,
            fact,
            reached_bytes=match.reached_bytes,
            held_lines=site.held_lines,
            releases_itself=handling in _OWN_RELEASES,
            is_finding=own_leak is not None,
            is_deferred=own_leak is None and handling is Handling.DEFERRED,
            may_skip=own_leak is None and bool(fact) and handling in _SKIPPED,
        )
    ]
    if leak is not None and leak.is_in_helper:
        place, fact = leak.cause.place, describe_lock_leak(leak, site.release)
        # A bug in the helper's release cannot be why a caller that never releases has the lock.
        is_cause = handling is not Handling.NOT_RELEASED
        function = leak.cause.function
        places.append(
            ListedPlace(place.file, place.line, function, fact, Role.HELPER, is_finding=is_cause)
        )
    return places


def _list_findings(leaks: Iterable[Violation]) -> Iterator[ListedPlace]:
    """Yield a place for each lint finding that can leave a session open."""
    for leak in leaks:
        fact = f"creates a session, and {describe_session_leak(leak)}"
        # The place of a skipped Close is a release method, which creates no session.
        if leak.rule is LintRule.LOCK_NOT_RELEASED or leak.cause is Cause.SKIPPED:
            fact = describe_lock_leak(LockLeak(leak, leak), "releasing its lock")
        yield ListedPlace(leak.place.file, leak.place.line, leak.function, fact, is_finding=True)


def _list_traced_places(answer: CodeAnswer) -> list[ListedPlace]:
    """List what a process shows for certain or for likely. These places go before all others."""
    if isinstance(answer, CodeUndecided):
        return [_list(place, "created the session") for place in answer.handed_to]
    place = CodePlace(answer.file, answer.line, answer.function)
    if isinstance(answer, StillRunning):
        return [_list(place, answer.state)]
    fact = (
        f"has a function literal that {answer.problem}" if answer.is_in_literal else answer.problem
    )
    if answer.is_guess:
        fact = f"is probably the leak: it {fact}"
    if answer.other_sessions:
        fact += f"; it has leaked {answer.other_sessions:,} other sessions"
    elif answer.may_be_for_life:
        fact += f"; {_SINGLETON}"
    return [replace(_list(place, fact), is_finding=True)]


def _list_candidates(answer: CodeUndecided, leaks: Iterable[Violation]) -> list[ListedPlace]:
    """List the calls that may have the session, if a process cannot tell which."""
    candidates = {(place.file, place.line) for place in answer.candidates}
    found = _list_findings(
        leak for leak in leaks if (leak.place.file, leak.place.line) in candidates
    )
    return [
        *found,
        *(
            _list(place, "hands its session to other code", Role.HELPER)
            for place in answer.handed_on
        ),
    ]


def _build_list(
    traced: Sequence[ListedPlace],
    others: Iterable[ListedPlace],
    leak: LeakingCode | CodeLead | None,
    source: SessionMap,
) -> CodeList:
    """
    Join the places from a process with those from the source alone.

    Args:
        leak: The finding whose fix to show.
    """
    # A process may name a function's session, and the source the lock on it. That is one leak.
    named = {source.identify(place).function_id for place in traced if place.is_finding}
    unnamed = (
        place
        for place in others
        if not (place.is_finding and source.identify(place).function_id in named)
    )
    listed = CodeList().with_places([*traced, *unnamed])
    if leak is None:
        return listed
    fix = leak.fix[:1].lower() + leak.fix[1:]
    if leak.may_be_for_life and not leak.is_fix_conditional:
        fix = f"if it is not one, {fix}"
    if isinstance(leak, CodeLead) and leak.may_be_for_life:
        listed = listed.with_places(
            replace(place, fact=f"{place.fact}; {_SINGLETON}")
            if (place.file, place.line) == (leak.file, leak.line)
            else place
            for place in listed.places
        )
    return replace(listed, fix=fix, fixed_function=leak.culprit.function)


def _list(place: CodePlace, fact: str, role: Role = Role.TRACED) -> ListedPlace:
    return ListedPlace(place.file, place.line, place.function, fact, role)
