"""
Finds the code behind a finding from the source alone: a lock's name selects the calls that fit.

Nothing here shows that the holder runs this source, or which path it took, so the result is a lead.
"""

import re
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.evidence.code import MAX_CANDIDATES, CodePlace
from lockdoctor.core.evidence.leads import CodeCallers, CodeLead, Fit, SharedSession
from lockdoctor.lint.findings import Cause, LintRule, Role, Violation
from lockdoctor.lint.lock_names.name_patterns import ANY_NAME, NamePattern, concatenate, constant
from lockdoctor.lint.messages import format_fix
from lockdoctor.source.by_lint.session_map import CallerSite, LockLeak, SessionSite


class Match(NamedTuple):
    """A call that can acquire a lock of a given name."""

    site: CallerSite
    known_chars: int
    """How much of the lock's name is constant in the source."""
    is_only_name: bool
    """Whether the call has no other name, so that it does not depend on which one it uses."""
    reached_bytes: int
    """How far into the lock's name that constant text reaches."""


class NameMatches:
    """The calls that can acquire a lock of one name, those that spell out the most of it first."""

    def __init__(self, sites: Sequence[CallerSite], name: str, *, prefix_bytes: int = 0) -> None:
        """
        Select the calls. Only if none fits is a namespace assumed before the name.

        Args:
            prefix_bytes: The length of a known namespace, which has been removed from the name.
        """
        patterns = {pattern for site in sites for pattern in site.names}
        fitting = {pattern for pattern in patterns if pattern.matches(name)}
        self._is_namespaced = not (prefix_bytes or fitting)
        if self._is_namespaced:
            fitting = {p for p in patterns if _add_namespace(p).matches(name)}
        matches = [
            Match(
                site,
                max(p.known_chars for p in found),
                len(found) == len(site.names),
                prefix_bytes + max(_measure_reach(p, name) for p in found),
            )
            for site in sites
            if (found := fitting.intersection(site.names))
        ]
        self._matches = sorted(matches, key=lambda match: -match.known_chars)

    def __iter__(self) -> Iterator[Match]:
        return iter(self._matches)

    @property
    def is_name_spelled(self) -> bool:
        """Whether any call has a constant part of the name. The others would fit every lock."""
        return any(match.known_chars for match in self._matches)

    @property
    def can_leak(self) -> bool:
        """Whether any of the calls can leave the lock held."""
        return any(match.site.leak for match in self._matches)

    def find_lead(self, *, is_leaking: bool) -> CodeLead | CodeCallers:
        """
        Name the call that can leave the lock held, or else list the calls that acquire it.

        Args:
            is_leaking: Whether other evidence shows that the lock is not meant to be held for life.
        """
        leaking = [(match, match.site.leak) for match in self._matches if match.site.leak]
        if not leaking:
            return self._list_callers()
        # A leak in a helper is the same for all its callers, so that of a caller says more.
        leaking.sort(key=lambda pair: (-pair[0].known_chars, pair[1].is_in_helper))
        best, leak = leaking[0]
        site, first_callers = best.site, dict[Violation, CallerSite]()
        for match, found in leaking:
            first_callers.setdefault(found.cause, match.site)
        # A call that spells out more of the name, but was not followed, may well be the real leak.
        others = [
            other
            for other, known_chars, *_ in self._matches
            if known_chars > best.known_chars and not other.is_checked
        ]
        others += list(first_callers.values())[1:]
        releasing_count = sum(
            other.is_released and not other.leak and other.is_checked
            for other, known_chars, *_ in self._matches
            if known_chars >= best.known_chars
        )
        never_releases = not site.is_released or leak.cause.cause is Cause.PARKS
        is_once = leak.fixed_by.cause in {Cause.RETURNS, Cause.PARKS} and not leak.is_in_helper
        return replace(
            _make_lead(_place_of(site), leak.fixed_by, describe_lock_leak(leak, site.release)),
            fit=Fit.NAME if self.is_certain(best) else Fit.POSSIBLE_NAME,
            helper=(_place_of(leak.cause),) if leak.is_in_helper else (),
            may_be_for_life=never_releases and is_once and not is_leaking,
            releasing_count=releasing_count,
            candidates=list_places(others),
            candidate_count=len(others),
        )

    def find_shared_session(self) -> SharedSession | None:
        """Return the first of the calls that fit best and reuse their session, if any does."""
        # If no call contains a part of the name, `NewMutex(shared, name)` fits best, although the
        # holder may be another program. That errs on the safe side: `revoke` leaves the lease.
        # For the same reason, a tool that locks that name on its own session rules nothing out.
        best = (match.site for match in self._matches if self._is_best(match))
        site = next((site for site in best if site.shares_session), None)
        return SharedSession(site.place.file, site.place.line, site.function) if site else None

    def _list_callers(self) -> CodeCallers:
        sites = [match.site for match in self._matches]
        return CodeCallers(
            callers=list_places(sites),
            caller_count=len(sites),
            is_certain=bool(sites) and all(map(self.is_certain, self._matches)),
            handed_on=list_places([site for site in sites if not site.is_checked]),
            shares_session=any(site.shares_session for site in sites),
        )

    def _is_best(self, match: Match) -> bool:
        return match.known_chars == self._matches[0].known_chars

    def is_best_spelled(self, match: Match) -> bool:
        """Return whether a call has a constant part of the name, and no other call has more."""
        return self._is_best(match) and match.known_chars > 0

    def is_certain(self, match: Match) -> bool:
        """Return whether a call acquires etcd's lock of this name whenever it runs."""
        is_spelled_out = self.is_best_spelled(match) and match.is_only_name
        return is_spelled_out and not (match.site.has_other_backends or self._is_namespaced)


def find_session_lead(leaks: Sequence[Violation]) -> CodeLead | None:
    """Name the first of the calls that can leave a keyless session open."""
    if not leaks:
        return None
    leak, *others = leaks
    lead = _make_lead(_place_of(leak), leak, describe_session_leak(leak))
    return replace(lead, candidates=list_places(others), candidate_count=len(others))


def _measure_reach(pattern: NamePattern, name: str) -> int:
    """Return where the last constant word of a pattern ends in a name that it matches."""
    words = re.findall(r"[^\W_]+", " ".join(pattern.parts))
    return len(name[: name.rfind(words[-1]) + len(words[-1])].encode()) if words else 0


@lru_cache(maxsize=1 << 12)
def _add_namespace(pattern: NamePattern) -> NamePattern:
    return concatenate((ANY_NAME, constant("/"), pattern))


def _make_lead(place: CodePlace, leak: Violation, problem: str) -> CodeLead:
    after_line, add = leak.fix.single_line or (None, None)
    return CodeLead(
        file=place.file,
        line=place.line,
        function=place.function,
        fit=Fit.SESSION,
        rule=leak.rule.value,
        problem=problem,
        after_line=after_line,
        add=add,
        fix=format_fix(leak),
        is_fix_conditional=leak.fix.is_conditional,
    )


def describe_lock_leak(leak: LockLeak, release: str) -> str:
    """Say how a function leaves its lock held, as the rest of a sentence."""
    finding = leak.cause
    if finding.rule is LintRule.CANCELED_RELEASE:
        where = "" if leak.is_in_helper else f" at line {finding.place.line}"
        return f"releases it{where} with a context that may have ended"
    continues = _name_lines(finding, Role.CONTINUES)
    problems = {
        Cause.PARKS: f"blocks forever{_name_lines(finding, Role.PARKS)} without {release}",
        Cause.DEFERRED_IN_LOOP: f"defers {release} in a loop, so it keeps it until it returns",
        Cause.NEVER: "never releases it",
        Cause.NEXT_ITERATION: f"can start the next iteration{continues} without {release}",
        Cause.DROPPED: f"stores it in a map whose entries are deleted without {release}",
        Cause.SKIPPED: "leaves its session open if Unlock fails",
    }
    returns = _name_lines(finding, Role.LEAVES)
    leaves = f"return{returns}"
    if raises := _name_lines(finding, Role.RAISES):
        leaves = f"{leaves}, or raise{raises}," if returns else f"raise{raises}"
    return problems.get(finding.cause, f"can {leaves} without {release}")


def describe_session_leak(leak: Violation) -> str:
    """Say how a function leaves its session open, as the rest of a sentence."""
    if leak.rule is LintRule.LOCK_ERROR_LEAVES_SESSION:
        return "leaves it open if Lock fails"
    if leak.cause is Cause.SKIPPED:
        return "leaves it open if Unlock fails"
    if leak.cause in {Cause.NEXT_ITERATION, Cause.DEFERRED_IN_LOOP}:
        return "does not close it before the next iteration"
    if lines := _name_lines(leak, Role.LEAVES):
        return f"can return{lines} without closing it"
    return "can leave it open"


def _name_lines(finding: Violation, role: Role) -> str:
    """Return " at line 37 or 41" for a finding's related places in its file; "" without any."""
    places = (related.place for related in finding.related if related.role is role)
    lines = [str(place.line) for place in places if place.file == finding.place.file]
    return f" at line {' or '.join(lines)}" if lines else ""


def _place_of(call: CallerSite | SessionSite | Violation) -> CodePlace:
    return CodePlace(call.place.file, call.place.line, call.function)


def list_places(calls: Sequence[CallerSite | SessionSite | Violation]) -> tuple[CodePlace, ...]:
    """Return the places of as many calls as a report lists."""
    return tuple(map(_place_of, calls[:MAX_CANDIDATES]))
