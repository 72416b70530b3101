"""
Group the locks with a finding by what can be said of them, and sum up a report in one line.

A lock's numbers are in its table row. A group's sentence adds only what they mean, and claims no
more than the evidence of its weakest lock.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from lockdoctor.core.formatting import at_most, count
from lockdoctor.core.model.verdict import SESSION_LEAKS, Confidence, Verdict
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.findings import (
    Headline,
    build_headline,
    find_own_finding,
    finding_text,
    join_words,
)
from lockdoctor.output.messages.run_notes import is_keepalive_past, is_keepalive_remembered
from lockdoctor.output.messages.situations import (
    UNPROVEN,
    Situation,
    classify_finding,
)
from lockdoctor.output.status import main_verdict, verdict_status

TEXTS: Mapping[Situation, tuple[str, str]] = {
    Situation.CYCLE: (
        "possible deadlock",
        "May be deadlocked: each holder's session waits for another's lock.",
    ),
    Situation.OVER_LIMIT: ("leak", "Leaked: held for longer than the limit."),
    Situation.OVER_LIMIT_OR_LEADER: ("leak", "Leaked, unless it is a leader: held past the limit."),
    Situation.HOLDER_EXITED: (
        "abandoned lock",
        "The process has exited. Its lock stays held until the lease expires.",
    ),
    Situation.DROPPED: (
        "probable leak",
        "Probably leaked: the process can no longer call Unlock. A lock for life looks the same.",
    ),
    Situation.RETURNED: ("probable leak", "Probably leaked: its function returned without Unlock."),
    Situation.HUNG: ("possible hang", "Hung, or waiting for something slow?"),
    # Two healthy replicas form such a cycle after one request each.
    Situation.RETRIES: (
        "long hold",
        (
            "Leak, long job or deadlock? The holders have queued for each other's locks, as"
            " unrelated requests do too. It is a deadlock only if each log shows one job retrying."
        ),
    ),
    Situation.LONG_HOLD: ("long hold", "Leak or long job?"),
    Situation.BEFORE_LIMIT: ("long hold", "Within the limit so far, but may be older than seen."),
    Situation.MAY_BE_WAITING: ("possible waiter", "May be waiting behind an older key."),
    Situation.PRESUMED_LEADER: ("possible leader", "Named like a leader, which is held by design."),
    Situation.RAN: ("long hold", "Long job or retry loop? Its goroutine ran, or soon will."),
}
"""The noun in the summary, and the sentence. Any other finding's own headline explains it."""

_WITH_EXPIRY = {Situation.OVER_LIMIT, Situation.OVER_LIMIT_OR_LEADER, Situation.LONG_HOLD}


class Group(NamedTuple):
    """Locks of one severity that share an explanation, worst first."""

    situation: Situation
    locks: list[LockReport]

    @property
    def verdict(self) -> Verdict:
        """The first lock's verdict, whose severity all of them share."""
        return main_verdict(self.locks[0])


def has_several_findings(report: Report) -> bool:
    """Return whether a report takes the grouped form. The findings on one lock count as one."""
    others = sum(
        verdict.is_finding for verdict in (*report.group_verdicts, *report.session_verdicts)
    )
    return bool(report.flagged_locks) and len(report.flagged_locks) + others > 1


def group_locks(report: Report, locks: Sequence[LockReport] | None = None) -> list[Group]:
    """Group some locks with a finding, by default all. The strongest evidence comes first."""
    retrying = {*names for names in report.session_waits.retry_cycles}
    groups: dict[tuple[object, ...], Group] = {}
    for lock in report.flagged_locks if locks is None else locks:
        verdict = main_verdict(lock)
        situation = classify_finding(Finding(verdict, lock))
        if situation in UNPROVEN and lock.lock.name in retrying:
            situation = Situation.RETRIES
        key: tuple[object, ...] = verdict.severity, situation, situation in TEXTS or verdict.kind
        if situation in _WITH_EXPIRY:
            key += not lock.slow_expiry, lock.is_not_kept_alive
        groups.setdefault(key, Group(situation, [])).locks.append(lock)
    return sorted(
        groups.values(), key=lambda group: (-group.verdict.severity, group.situation.value)
    )


def explain_group(group: Group, report: Report) -> str:
    """Say what is wrong with a group's locks, or what they may be."""
    situation, locks = group
    if situation not in TEXTS:
        if len(locks) == 1:
            return finding_text(Finding(group.verdict, locks[0]), report)
        headlines = [build_headline(Finding(main_verdict(lock), lock), report) for lock in locks]
        predicates = " or ".join(dict.fromkeys(headline.predicate for headline in headlines))
        reason, *others = {headline.reason for headline in headlines}
        return f"{Headline('Each', predicates, '' if others else reason)}."
    _, text = TEXTS[situation]
    if situation is Situation.LONG_HOLD and any(lock.may_be_leader for lock in locks):
        text = "Leak, long job or leader?"
    if situation is Situation.RAN and len(locks) > 1:
        text = text.replace("Its goroutine", "Their goroutines")
    if situation in _WITH_EXPIRY:
        text += f" {_describe_expiry(locks, report)}"
    if situation is Situation.LONG_HOLD:
        text += f" Look for progress in {'each' if len(locks) > 1 else 'the'} log."
    return text


def _describe_expiry(locks: Sequence[LockReport], report: Report) -> str:
    if left_s := [lock.slow_expiry.remaining_s for lock in locks if lock.slow_expiry]:
        return f"No keepalive was seen, but expiry can take {at_most(max(left_s))}."
    if locks[0].is_not_kept_alive:
        return "The keepalives have stopped."
    # Only an earlier run saw the keepalives, and the holder may have stopped since.
    if any(is_keepalive_remembered(lock, report) for lock in locks):
        return f"{'They are' if len(locks) > 1 else 'It is'} not expiring."
    if any(is_keepalive_past(lock, report) for lock in locks):
        return f"{'They were' if len(locks) > 1 else 'It was'} kept alive when last sampled."
    return f"{'They' if len(locks) > 1 else 'It'} will not expire."


def explain_own_hold(lock: LockReport) -> str:
    """Return what sets a hold in a cycle apart; "" if it may just be a leak or a long job."""
    situation = classify_finding(find_own_finding(lock))
    if lock.is_presumed_leader:
        situation = Situation.PRESUMED_LEADER
    elif situation not in TEXTS and lock.max_hold_s is not None:
        situation = Situation.BEFORE_LIMIT
    return (
        TEXTS[situation][1] if situation in TEXTS and situation is not Situation.LONG_HOLD else ""
    )


def summarize_findings(groups: Sequence[Group], report: Report) -> str:
    """Return a report's first line: 1 possible deadlock, 3 long holds and a session leak."""
    counts: dict[str, int] = defaultdict(int)
    if report.cluster.alarms:
        counts["etcd alarm"] = len(report.cluster.alarms)
    for group in groups:
        noun, _ = TEXTS.get(group.situation, (f"{verdict_status(group.verdict)} lock", ""))
        cycles = {lock.cycle.first_lock for lock in group.locks if lock.cycle}
        counts[noun] += len(cycles if group.situation is Situation.CYCLE else group.locks)
    phrases = {noun: count(number, noun) for noun, number in counts.items()}
    if retrying := sum(
        len(retry_group.locks)
        for retry_group in groups
        if retry_group.situation is Situation.RETRIES
    ):
        phrases["long hold"] += f" ({retrying:,} in a cycle of waits)"
    return f"{join_words([*phrases.values(), *dict.fromkeys(_name_other_findings(report))])}."


def _name_other_findings(report: Report) -> Iterator[str]:
    for verdict in (*report.group_verdicts, *report.session_verdicts):
        if verdict.is_finding:
            noun = "session leak" if verdict.kind in SESSION_LEAKS else verdict_status(verdict)
            yield f"a possible {noun}" if verdict.confidence is Confidence.POSSIBLE else f"a {noun}"


def has_session_leak(report: Report) -> bool:
    """Return whether a session leak is among the findings."""
    return any(
        verdict.is_finding and verdict.kind in SESSION_LEAKS for verdict in report.session_verdicts
    )
