"""The sentences that describe one finding: its headline and its context."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holds import (
    EarlierHolds,
    FarBeyondPast,
    FreedBefore,
    LimitSource,
    ReportedBefore,
    UsualLength,
)
from lockdoctor.core.evidence.keys import (
    AbandonedSessions,
    ForeignHolder,
    OtherLeaseNamed,
    ReplacedSessions,
)
from lockdoctor.core.evidence.queue import (
    Blocks,
    WaitCycle,
    WaitersExpired,
    WaitersNotRenewed,
)
from lockdoctor.core.evidence.renewals import LongTtl, NotRenewed
from lockdoctor.core.evidence.sessions import SessionLeak
from lockdoctor.core.evidence.short_holds import ShortHolds
from lockdoctor.core.formatting import (
    BRIEF_WIDTH,
    and_more,
    brief_name,
    count,
    duration,
    lock_title,
    lower_bound,
)
from lockdoctor.core.inference.sessions import MIN_NEW_SESSIONS
from lockdoctor.core.locks.hand_made import is_named_like_leader
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.locks.locks import Basis, Seniority
from lockdoctor.core.model.verdict import (
    FLAGGING_VERDICTS,
    LOCK_LEAKS,
    SESSION_LEAKS,
    Confidence,
    Verdict,
    VerdictKind,
    first_evidence,
)
from lockdoctor.core.report.findings import CyclePart, Finding, LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output import status
from lockdoctor.output.messages.reasons import (
    describe_kept_alive_lease,
    explain_blocking,
    explain_countdown,
    explain_reason,
    explain_verdict,
)
from lockdoctor.output.messages.run_notes import describe_keepalive
from lockdoctor.output.rows import MAX_ROWS

MAX_LISTED = 2
"""How many names, reasons or gaps a message lists. The rest are only counted."""

MAX_NAMED = 4
"""A list of up to this many is named in full."""

MAX_CYCLE_SESSIONS = 4

NAME_ONLY = "Only its name says that it is a lock."
SHORT_HOLDS_ONLY = "Nothing else shows that it is a lock."
MAY_BE_DATA = "It may be data rather than a hold."
LEADER_NAME = "Its name suggests a leader, which is held by design."

MASTER_IN_NAME = 'It may be leaked, a long job or, with "master" in its name, a leader.'
MAY_HAVE_WAITED = (
    "Keys with such IDs may be one lock's queue, in which only the oldest holds it. Its age may"
    " include waiting."
)
RECENTLY_WAITED = "Its session recently waited for another lock."
"""No more than that: the wait may have been an unrelated request's, or may be retried."""
MAY_BE_WAITING = "It may be waiting behind an older key in its directory."

FOR_PROGRESS = "for progress, though a job can be quiet."
HOW_TO_TELL = f"Check the holder's log {FOR_PROGRESS}"

MAY_BE_NO_DEADLOCK = (
    "If a service shares its session, each may be a leak or a long job instead, so check each"
    " holder's log for progress."
)
IN_CYCLE = "It is in a cycle of waits, which may be a deadlock."

_CAVEAT_EVIDENCE = (
    FreedBefore,
    ReportedBefore,
    UsualLength,
    ForeignHolder,
    OtherLeaseNamed,
    WaitersExpired,
    WaitersNotRenewed,
)
"""Evidence that changes what the reader should do, so it is shown even without --details."""


def underlying_leak(finding: Finding) -> Finding:
    """
    Return the lock's suspected leak if the finding is its blocked queue; else the finding.

    A lock can have both verdicts. The blocked queue is the symptom, and the leak the possible
    cause.
    """
    verdict, lock = finding
    if lock is None or verdict.kind is not VerdictKind.BLOCKED_QUEUE:
        return finding
    suspected = (other for other in lock.verdicts if other.kind is VerdictKind.SUSPECTED_LEAK)
    return Finding(next(suspected, verdict), lock)


def find_own_finding(lock: LockReport) -> Finding:
    """Return the verdict on a lock's hold apart from any cycle. It may not be a finding yet."""
    own = [verdict for verdict in lock.verdicts if verdict.kind is not VerdictKind.DEADLOCK]
    return Finding(
        next((verdict for verdict in own if verdict.kind in FLAGGING_VERDICTS), own[0]), lock
    )


def finding_text(finding: Finding, report: Report, *, with_hedge: bool = True) -> str:
    """Describe a finding in one paragraph: its headline, followed by its context."""
    sentences = [
        finding_headline(finding, report, is_hedged=with_hedge),
        *finding_context(finding, report, with_hedge=with_hedge),
    ]
    if _is_untied_session_leak(finding.verdict, report):
        prefixes = [brief_name(prefix) for prefix in report.prefixes if prefix.strip(b"/")]
        where = join_names(prefixes) if prefixes else "a lock"
        sentences.append(f"Nothing ties them to {where}.")
    return " ".join(sentences)


def _is_untied_session_leak(verdict: Verdict, report: Report) -> bool:
    """Return whether a verdict is a session leak that cannot be linked to any scanned lock."""
    if not isinstance(verdict.reason, SessionLeak) or verdict.reason.locks:
        return False
    # These sessions were seen using a lock, even if there are too few of them to name that lock as
    # the cause.
    if any(isinstance(fact, AbandonedSessions | ReplacedSessions) for fact in verdict.evidence):
        return False
    if _find_abandoned_lock(verdict, report):
        return False
    gave_up = {session.trace.lease_id for session in report.sessions if session.gave_up_on}
    held = (ended.key.lease_id for lock in report.lock_groups for ended in lock.activity.ended)
    return gave_up.union(held).isdisjoint(verdict.leases)


def _find_abandoned_lock(verdict: Verdict, report: Report) -> bytes | None:
    """
    Return a lock to mention with a session leak, but not to blame: several sessions gave up on it.

    Healthy standbys also give up and keep their sessions, so those outside the verdict count only
    while they are too new to classify. After a compaction, a check finds only such recent waiters.
    """
    leases = set(verdict.leases)
    gave_up = Counter(
        session.gave_up_on
        for session in report.sessions
        if session.gave_up_on
        if session.trace.lease_id in leases or session.verdict.kind is VerdictKind.UNDETERMINED
    )
    return next((name for name, total in gave_up.most_common(1) if total >= MIN_NEW_SESSIONS), None)


class Headline(NamedTuple):
    """A one-line statement of a finding, shared by the terminal, `check`, emails and web pages."""

    subject: str
    """The name of the lock, or of a deadlock's locks; "" for a finding without one."""
    predicate: str
    """Such as "is blocking"."""
    reason: str = ""

    @property
    def title(self) -> str:
        """The headline without its reason: /my-lock/ is blocking."""
        return f"{self.subject} {self.predicate}" if self.subject else self.predicate

    def __str__(self) -> str:
        return f"{self.title}: {self.reason}" if self.reason else self.title


def build_headline(finding: Finding, report: Report) -> Headline:
    """Say what is wrong and why, naming the lock if the finding has one."""
    verdict, lock = finding
    if isinstance(cycle := verdict.reason, WaitCycle):
        if lock and lock.cycle:
            return _cycle_headline(lock, lock.cycle, explain_reason(cycle), report)
        return Headline(brief_name(cycle.ring[0].waits_for), "is deadlocked", explain_reason(cycle))
    if lock is None:
        return _group_headline(verdict)
    if countdown := _find_leading_countdown(verdict, lock):
        return Headline(brief_title(lock), "is not kept alive", explain_countdown(countdown, lock))
    predicate = verdict.kind.headline.format(status=status.headline_status(verdict))
    return Headline(brief_title(lock), predicate, explain_verdict(verdict, lock, report))


def _cycle_headline(lock: LockReport, part: CyclePart, reason: str, report: Report) -> Headline:
    """Name a cycle's locks, but only count its jobs that are within their limits."""
    others = (
        other for other in report.cycles.get(part.first_lock, ()) if other.lock.id != lock.lock.id
    )
    jobs = {other.lock.name for other in others if other.cycle and other.cycle.is_within_own_limit}
    if part.is_within_own_limit:  # the finding is on such a job only if the cycle has no other lock
        jobs.clear()
    names = [name for name in part.locks if name not in jobs]
    if jobs:
        subject = "they are" if len(names) > 1 else "it is"
        reason = f"{subject} in a cycle of waits with {count(len(jobs), 'declared job')}"
    return Headline(name_some(names, brief_name, MAX_ROWS), "may be deadlocked", reason)


def finding_headline(finding: Finding, report: Report, *, is_hedged: bool = False) -> str:
    """
    Return a finding's headline as a sentence.

    Args:
        is_hedged: Whether the next sentence will say that this may be a long job or a leader. If
            so, the headline only states the facts, and avoids the word "suspect".
    """
    verdict, lock = finding
    if lock and is_hedged and status.headline_status(verdict) == status.SUSPECT:
        released = "was never released"
        if _has_previous_holds(lock):
            released = f"has not been released for {lower_bound(lock.held_s)}"
        is_unseen = lock.slow_expiry or _is_only_from_memory(lock)
        alive = "" if is_unseen else f", and {describe_kept_alive_lease(lock, report)}"
        return f"{brief_title(lock)} {released}{alive}."
    return f"{build_headline(finding, report)}."


def _is_only_from_memory(lock: LockReport) -> bool:
    """Return whether the holder's state made a lock a finding before any keepalive was seen."""
    return lock.holder_state is not None and not (lock.holder_trace and lock.holder_trace.renewals)


def _find_leading_countdown(verdict: Verdict, lock: LockReport) -> NotRenewed | None:
    """Return the evidence of a missing keepalive, if a long TTL is the lock's only finding."""
    is_only = sum(other.is_finding for other in lock.verdicts) == 1
    return lock.missing_keepalive if is_only and isinstance(verdict.reason, LongTtl) else None


def finding_context(finding: Finding, report: Report, *, with_hedge: bool = True) -> Iterator[str]:
    """
    Yield the sentences after a finding's headline: likely causes, impact and caveats.

    Args:
        with_hedge: Say that a suspect may be a long job or a leader.
    """
    # For a blocked queue, describe the suspected leak behind it, if there is one.
    verdict, lock = finding = underlying_leak(finding)
    if lock is None:
        if isinstance(verdict.reason, SessionLeak):
            yield _session_leak_context(verdict.reason, verdict, report)
        return
    blocking = [_as_sentence(explain_blocking(lock))] if lock.is_blocking else []
    match verdict.reason:
        case WaitCycle(ring):  # the headline already gives the cause
            if with_hedge and len(ring) > 1:  # a self-deadlock has no harmless explanation
                yield MAY_BE_NO_DEADLOCK
            return
        case NotRenewed():
            yield from blocking
        case LongTtl() as long_ttl if lock.is_not_kept_alive:
            if _find_leading_countdown(verdict, lock):
                yield from (*blocking, _as_sentence(long_ttl.clause()))
        case _:
            yield from _describe_impact(finding, lock, report, with_hedge=with_hedge)
    yield from list_caveats(verdict, lock)


def list_caveats(verdict: Verdict, lock: LockReport) -> Iterator[str]:
    """Yield the facts that change what the reader should do, such as a foreign holder."""
    if verdict.kind in FLAGGING_VERDICTS:
        yield from _describe_behavior(verdict, lock)
    if lock.cycle and verdict.kind in FLAGGING_VERDICTS:
        yield IN_CYCLE
    if lock.is_presumed_leader:
        yield LEADER_NAME if is_named_like_leader(lock.lock.name) else MASTER_IN_NAME
    if lock.lock.basis is Basis.NAME:
        yield MAY_BE_DATA if verdict.kind is VerdictKind.ETERNAL_LOCK else NAME_ONLY
    if lock.lock.seniority is not Seniority.NONE:
        yield MAY_BE_WAITING if lock.lock.seniority is Seniority.LATER else MAY_HAVE_WAITED
    for fact in verdict.evidence:
        if (
            isinstance(fact, _CAVEAT_EVIDENCE)
            or (isinstance(fact, Blocks) and fact.locks)
            or (isinstance(fact, LimitSource) and fact.overridden)
        ):
            yield fact.sentence()
    yield from describe_waits(lock)


def describe_waits(lock: LockReport) -> Iterator[str]:
    """Yield what the holder's session waits for, or that it waited until recently."""
    if lock.waits_for:
        yield lock.waits_for.sentence()
    if lock.is_in_grace_period:
        yield RECENTLY_WAITED


def _describe_behavior(verdict: Verdict, lock: LockReport) -> Iterator[str]:
    """Yield when a hold without keepalives will expire, and how it compares with short holds."""
    if lock.slow_expiry and not lock.has_holder_exited:  # else the Holder line shows it
        yield lock.slow_expiry.sentence()
    if short_holds := first_evidence([verdict], ShortHolds):
        yield short_holds.sentence()
        if lock.lock.basis is Basis.SHORT_HOLDS:
            yield SHORT_HOLDS_ONLY


def _describe_impact(
    finding: Finding, lock: LockReport, report: Report, *, with_hedge: bool
) -> Iterator[str]:
    """Yield the possible causes of an ambiguous finding, or else how many waiters it blocks."""
    verdict = finding.verdict
    # Unless the hold is far longer than the lock's history, it could be a long job or a leader.
    is_outlier = isinstance(verdict.reason, FarBeyondPast)
    is_ambiguous = verdict.kind is VerdictKind.SUSPECTED_LEAK and not is_outlier
    if is_ambiguous and with_hedge:
        yield from _describe_possible_causes(verdict, lock, report)
    elif (
        not is_ambiguous
        and verdict.kind is not VerdictKind.BLOCKED_QUEUE
        and finding.blocked_waiters
    ):
        gave_up = f", and {lock.gave_up_count:,}+ gave up" if lock.gave_up_count else ""
        yield f"It blocks {count(finding.blocked_waiters, 'waiter')}{gave_up}."
    elif verdict.kind in LOCK_LEAKS and not is_ambiguous and lock.gave_up_count:
        yield f"At least {count(lock.gave_up_count, 'waiter')} gave up."
    may_be_leader = with_hedge and lock.may_be_leader and not lock.has_own_proof
    if verdict.kind is VerdictKind.LEAKED_LOCK and may_be_leader:
        yield "It may be a leader: no regular releases were seen."


def _session_leak_context(leak: SessionLeak, verdict: Verdict, report: Report) -> str:
    """Return one sentence on the probable cause of a session leak."""
    # Some of the sessions gave up on `leak.locks`. They outlive the hold that they waited behind.
    stuck = {
        group.lock.name
        for group in report.lock_groups
        if group.is_blocking and not group.is_released
    }
    if names := [brief_name(lock) for lock in leak.locks if lock in stuck]:
        return f"Waiters on {join_names(names)} give up without closing their sessions."
    if leak.locks:
        names = list(map(brief_name, leak.locks))
        return f"Waiters that gave up on {join_names(names)} left their sessions open."
    if name := _find_abandoned_lock(verdict, report):
        return f"Waiters that gave up on {brief_name(name)} are among them."
    if leak.rate_per_s:  # the number of keyless leases is growing
        owners = [app for app in report.local_processes or () if app.leases & {*verdict.leases}]
        if owners and not any(owner.sessions for owner in owners):  # it may use a plain KeepAlive
            return "This is typical of a request handler that never ends its lease."
        return "This is typical of NewSession without Close in a request handler."
    if verdict.confidence is not Confidence.POSSIBLE:
        return "Some were never closed."
    # `leak` may only compare with the start of this scan, which misses a burst between two scans.
    earlier = report.previous_keyless_count
    if earlier and leak.count - earlier.leases >= MIN_NEW_SESSIONS:
        span = duration(report.ended_at - earlier.at)
        return f"That is up from {earlier.leases:,} in {span}: a leak, or a service scaling up."
    if leak.is_not_growing:
        return f"Their number has not grown in {duration(leak.over_s)}, so they may be a pool."
    return "They may be a session pool, unless their number grows."


def _describe_possible_causes(verdict: Verdict, lock: LockReport, report: Report) -> Iterator[str]:
    """Say what a suspected leak could be: an orphaned lease, a long job or a leader."""
    # A suspect's headline already says that its lease is kept alive. A blocking lock's headline
    # does not, so that fact is added here.
    is_blocking = verdict.has_blocked
    if lock.max_hold_s is not None and lock.held_s >= lock.max_hold_s:
        yield f"It is older than its limit of {duration(lock.max_hold_s)}."
    elif lock.max_hold_s is not None:
        yield f"It may already be older than its limit of {duration(lock.max_hold_s)}."
    elif lock.slow_expiry:  # no keepalives, so it is not an orphaned lease
        if not (lock.has_own_proof or lock.has_holder_exited):
            yield "It may be a long job."
    elif _is_only_from_memory(lock):
        return  # its State line says what it may be
    elif lock.has_own_proof or lock.is_presumed_leader:
        if is_blocking:
            yield _as_sentence(describe_kept_alive_lease(lock, report, with_resets=False))
    elif is_blocking:
        others = "a long job or a leader" if lock.may_be_leader else "or a long job"
        yield _as_sentence(f"{describe_keepalive(lock, report)}: an orphaned lease, {others}")
    else:
        others = "a long job or a leader" if lock.may_be_leader else "a long job"
        yield f"This is an orphaned lease, unless the holder is {others}."


def _has_previous_holds(lock: LockReport) -> bool:
    """Return whether the lock had previous holds, so that "never released" would be wrong."""
    # Any source counts: the family's record in the history, holds that ended
    # during this run, or holds found in old revisions (`met` is their number).
    previous = first_evidence(lock.verdicts, EarlierHolds)
    return bool(lock.record or lock.activity.ends or (previous and previous.met))


def _group_headline(verdict: Verdict) -> Headline:
    """Return the headline of a finding that has no single lock, such as a session leak."""
    fact = verdict.reason
    if verdict.kind not in SESSION_LEAKS and isinstance(fact, Evidence):
        return Headline("", fact.sentence().removesuffix("."))
    openings = {Confidence.LIKELY: "Likely session", Confidence.POSSIBLE: "Possible session"}
    # Keyless leases belong to no prefix, so they may come from any program.
    where = "" if isinstance(fact, SessionLeak) and fact.locks else " in this cluster"
    opening = openings.get(verdict.confidence, "Session")
    return Headline("", f"{opening} leak{where}", explain_reason(fact))


def cycle_lines(verdict: Verdict) -> Iterator[str]:
    """Yield what each session of a deadlock holds and waits for: up to four, and then a count."""
    if not isinstance(verdict.reason, WaitCycle):
        return
    ring = verdict.reason.ring
    for index, edge in enumerate(ring[:MAX_CYCLE_SESSIONS]):
        # Each session holds the lock that the previous session in the ring is waiting for.
        held, awaited = brief_name(ring[index - 1].waits_for), brief_name(edge.waits_for)
        yield f"{hex_id(edge.waiter)} holds {held} and waits for {awaited}"
    if more := verdict.reason.sessions - len(ring[:MAX_CYCLE_SESSIONS]):
        yield and_more(more, "more session")


def _as_sentence(clause: str) -> str:
    return f"{clause[0].upper()}{clause[1:]}."


def brief_title(lock: LockReport) -> str:
    """Return a lock's name, shortened to fit in a sentence."""
    return lock_title(lock.lock, BRIEF_WIDTH)


def join_names(names: Sequence[str], total: int | None = None) -> str:
    """
    Join the first two names and count the rest: "a, b and 3 more".

    Pass `total` if `names` has already been truncated.
    """
    shown = list(names[:MAX_LISTED])
    more = (len(names) if total is None else total) - len(shown)
    return join_words([*shown, f"{more:,} more"] if more else shown)


def name_some[T](items: Sequence[T], name: Callable[[T], str], limit: int = MAX_NAMED) -> str:
    """Name all items if there are at most `limit`: "a, b and c". Else "a, b and 40 more"."""
    names = list(map(name, items[:limit]))
    return join_names(names, len(items)) if len(items) > limit else join_words(names)


def join_words(words: Sequence[str]) -> str:
    """Join one or more words: "a, b and c"."""
    *leading, last = words
    return f"{', '.join(leading)} and {last}" if leading else last
