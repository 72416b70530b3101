"""Write the text of an alert. Cron's mail and chat messages use the same wording."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.commands.check.notify.findings import list_force_released
from lockdoctor.commands.check.notify.model import (
    FAILURE_SUBJECT,
    SESSIONS_SUBJECT,
    Alert,
    Change,
    Event,
    Message,
    Notification,
)
from lockdoctor.commands.check.notify.state_machine import (
    MAX_FURTHER_MESSAGES,
    MAX_NAMED_LOCKS,
    MIN_PILE,
    OVERDUE_INTERVAL_S,
)
from lockdoctor.commands.check.summary import drop_sampled_count, find_recurrence, summarize_hold
from lockdoctor.core.evidence.holds import FreedBefore, ReportedBefore
from lockdoctor.core.formatting import brief_name, count, format_past_time
from lockdoctor.core.locks.durations import format_duration
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.model.verdict import first_evidence
from lockdoctor.core.report.findings import Finding
from lockdoctor.output.messages.findings import (
    build_headline,
    describe_waits,
    finding_context,
    join_names,
    list_caveats,
    underlying_leak,
)

MAX_LISTED_NAMES = 50
"""How many new locks of a family a mail lists by name, besides those that it describes."""


class Paragraph(NamedTuple):
    """The text of one alert."""

    label: str
    """The word before the headline, such as WARNING, RESOLVED or NOTE."""
    headline: str
    lines: Sequence[str] = ()
    brief: str = ""
    """A one-line version for when space is short. If it is empty, the headline is used."""


def write_paragraph(alert: Alert, message: Message) -> Paragraph:
    """Return the text of an alert."""
    if alert.event in {Event.NOTE, Event.TEST}:
        headline, *lines = alert.lead.notification.text.splitlines()
        return Paragraph(alert.event.name, headline, lines, " ".join((headline, *lines)))
    if alert.event is Event.ENDED:
        return _write_end(alert, message.at)
    if alert.event is Event.NO_LONGER_REPORTED:
        return _write_no_longer_reported(alert)
    return _write_open(alert, message)


def describe_still_open(alert: Alert, now: float) -> str:
    """Return the "Still open since ..." line for an incident that an earlier message reported."""
    return f"Still open since {_format_since(alert, now)}: {as_sentence(_summarize_open(alert))}"


def describe_outcome(change: Change) -> str:
    """Describe in full sentences what happened to a finding; "" if no details are known."""
    outcome = change.outcome
    if outcome is None:
        return ""
    if outcome.reason:
        return f"{_name(change.notification)} {outcome.reason}."
    return outcome.hold_end and f"The hold {outcome.hold_end}. {outcome.lock_state}"


def as_sentence(text: str) -> str:
    """End a text with a period, unless it ends in a command or a question."""
    return text if text.endswith((".", "?", "`")) else f"{text}."


def _format_since(alert: Alert, now: float) -> str:
    # The incident can be older than the lock in the headline, if its first lock has been freed.
    return format_past_time(alert.lead.since_at, now)


def _name(notification: Notification) -> str:
    if notification.subject == SESSIONS_SUBJECT:
        return "The session leak"
    name = notification.lock_name
    return f'"{notification.text.rstrip(".")}"' if name is None else brief_name(name)


def _family(alert: Alert) -> str:
    return brief_name(family_pattern(alert.lead.notification.lock_name or b""))


def _summarize(change: Change) -> str:
    """
    Summarize an open finding in one line.

    If the current check does not report the finding, its stored text is out of date, so describe
    its outcome instead.
    """
    is_missing = change.outcome is not None and not change.outcome.event.is_end
    return (describe_outcome(change) if is_missing else change.notification.text).rstrip(".")


def _summarize_open(alert: Alert) -> str:
    text = _summarize(alert.lead)
    more = len(alert.changes) - 1 if _has_other_locks(alert) else 0
    return f"{text} (and {more:,} more of {_family(alert)})" if more else text


def _has_other_locks(alert: Alert) -> bool:
    """Return False if all findings are on one lock, such as its leak and the cycle it is in."""
    return any(
        change.notification.lock_name != alert.lead.notification.lock_name
        for change in alert.changes
    )


def _write_open(alert: Alert, message: Message) -> Paragraph:
    lead, now = alert.lead, message.at
    notification, finding = lead.notification, lead.notification.finding
    tag, label = ", ".join(_list_tags(alert, now)), lead.severity.name
    if notification.subject == FAILURE_SUBJECT:
        headline, lines = "the check is failing", [as_sentence(notification.text)]
    elif finding and message.check and (hold := summarize_hold(finding)):
        headline = build_headline(finding, message.check.report).title
        facts = as_sentence(hold[0].upper() + hold[1:])
        lines = [" ".join((facts, *_list_caveats(finding))), *_describe_past(lead, finding, now)]
    else:
        headline = _summarize(lead)
        lines = []
        if finding and message.check:
            context = " ".join(finding_context(drop_sampled_count(finding), message.check.report))
            lines = [context] if context else []
    brief = ". ".join(filter(None, (f"{_summarize_open(alert)} ({tag})", _describe_waits(lead))))
    return Paragraph(label, f"{headline} ({tag})", lines, brief)


def _describe_waits(change: Change) -> str:
    """Say what the holder has waited for. It may only be stuck behind that lock."""
    finding = change.notification.finding
    return " ".join(describe_waits(finding.lock)) if finding and finding.lock else ""


def _list_caveats(finding: Finding) -> list[str]:
    """Return a finding's caveats, except "reported before", which is already in the headline."""
    verdict, lock = underlying_leak(finding)
    facts = tuple(fact for fact in verdict.evidence if not isinstance(fact, ReportedBefore))
    return list(list_caveats(replace(verdict, evidence=facts), lock)) if lock else []


def _list_tags(alert: Alert, now: float) -> Iterator[str]:
    """Yield the tags for an open incident's headline, such as "new" or "escalated"."""
    recurrence = find_recurrence(alert.lead.notification.finding)
    if alert.lead.notification.is_outlier:
        yield "unusually long"
        if alert.event is not Event.STILL_OPEN:
            return
    if alert.event is Event.STILL_OPEN:
        yield f"still open since {_format_since(alert, now)}"
    elif Event.ESCALATED in {alert.event, alert.lead.event}:
        yield "escalated"
    # Say "another lock" only if more than one lock is involved. SPREAD also occurs when the same
    # lock gets a second finding, such as a deadlock.
    elif alert.event is Event.SPREAD and alert.incident and len(alert.incident.named) > 1:
        yield "another lock"
    elif recurrence is None:
        yield "again" if alert.event is Event.CAME_BACK else "new"
    if recurrence:
        yield recurrence.clause()


def _describe_past(change: Change, finding: Finding, now: float) -> Iterator[str]:
    if change.outcome:
        yield f"This is a new hold: the one in the last message {change.outcome.hold_end}."
    recurrence = find_recurrence(finding)
    if change.notification.is_outlier:
        yield "It may be hung: no earlier reported hold was seen to last more than half as long."
    if recurrence and not (change.outcome and recurrence.times == 2):  # noqa: PLR2004  # don't repeat the line above
        yield recurrence.describe_earlier()
    yield from _describe_force_releases(finding, now)


def _describe_force_releases(finding: Finding, now: float) -> Iterator[str]:
    """Yield how many holds of the family were force-released, and whether they were this lock's."""
    freed = list_force_released(finding, now)
    if not (freed and finding.lock):
        return
    name, names = finding.lock.lock.name, {past.lock.name for past in freed}
    total = sum(past.count for past in freed)
    if names == {name}:
        # The lines above already mention a force-release of the same lock.
        if total > 1 or not first_evidence([underlying_leak(finding).verdict], FreedBefore):
            yield f"{count(total, 'earlier hold was', 'earlier holds were')} force-released."
    elif len(names - {name}) == total:
        yield f"{count(total, 'similar lock was', 'similar locks were')} force-released."
    else:
        yield f"{total:,} holds of {brief_name(family_pattern(name))} were force-released."


def name_new_locks(changes: Sequence[Change]) -> list[str]:
    """Return a line with the names of the newly reported locks among `changes`, if any."""
    new = (change for change in changes if change.event in {Event.OPENED, Event.CAME_BACK})
    names = list(dict.fromkeys(_name(change.notification) for change in new))
    if len(names) > MAX_LISTED_NAMES:
        names[MAX_LISTED_NAMES:] = ["…"]
    return [f"  Also new: {', '.join(names)}"] if names else []


def describe_family(alert: Alert, advise: Callable[[Change], Sequence[str]]) -> Iterator[str]:
    """Yield lines on the family's other open findings, and their status counts."""
    if len(alert.changes) > 1:
        statuses = Counter(change.notification.status for change in alert.changes)
        counts = ", ".join(f"{number:,} {status}" for status, number in statuses.items())
        yield f"{_family(alert)} has {counts}. The others:" if _has_other_locks(alert) else "Also:"
        for change in alert.changes[1:MAX_NAMED_LOCKS]:
            tag = " (unusually long)" if change.notification.is_outlier else ""
            yield f"  {_summarize(change)}{tag}"
            if change.event is not Event.STILL_OPEN:
                lines = (_describe_waits(change), *advise(change))
                yield from (f"    {line}" for line in lines if line)
        if unnamed := alert.changes[MAX_NAMED_LOCKS:]:
            yield f"  … and {len(unnamed):,} more"


def describe_incident(alert: Alert) -> Iterator[str]:
    """Yield lines on the family's ended findings, and on its limit of messages once it is hit."""
    yield from _count_ended(alert)
    if capped := _name_capped(alert):
        yield (
            f"More {capped} of this family may be reported {format_duration(OVERDUE_INTERVAL_S)}"
            f" late, or only with the next reminder while {MIN_PILE} or more are open."
        )


def _name_capped(alert: Alert) -> str:
    """Name the findings for which an incident has used up its messages; "" if there are none."""
    incident, finding = alert.incident, alert.lead.notification.finding
    if incident is None:
        return ""
    if incident.further_messages + incident.suspect_messages < MAX_FURTHER_MESSAGES:
        return "deadlocks" if incident.cycle_messages >= MAX_FURTHER_MESSAGES else ""
    is_any = incident.further_messages >= MAX_FURTHER_MESSAGES or (finding and finding.cycle)
    return "locks" if is_any else "suspect locks"


def _count_ended(alert: Alert) -> Iterator[str]:
    if alert.incident and (ended := alert.incident.ended_count):
        verb = "has" if ended == 1 else "have"
        text = f"{count(ended, 'other finding')} on {_family(alert)} {verb} ended"
        if names := _name_ended(alert):
            text += f"{':' if len(names) == ended else ', including'} {', '.join(names)}"
        yield f"{text}."


def _name_ended(alert: Alert) -> list[str]:
    """Name the locks whose findings ended without a message, unless the alert is about them too."""
    present = {change.notification.lock_name for change in alert.changes}
    ended = alert.incident.ended_names if alert.incident else ()
    return [brief_name(name) for name in ended if name not in present]


def _write_end(alert: Alert, now: float) -> Paragraph:
    lead, since = alert.lead, _format_since(alert, now)
    notification = lead.notification
    last_report = f"First reported at {since}. Last report: {as_sentence(notification.text)}"
    if notification.subject == FAILURE_SUBJECT:
        lines = [f"It had been failing since {since}: {as_sentence(notification.text)}"]
        return Paragraph("RESOLVED", "the check works again", lines)
    if notification.subject == SESSIONS_SUBJECT:
        return Paragraph(
            "RESOLVED", "the reported sessions are no longer kept alive", [last_report]
        )
    if notification.lock_name is None:
        return Paragraph("RESOLVED", notification.text.rstrip("."), [f"First reported at {since}."])
    name, incident = brief_name(notification.lock_name), alert.incident
    # A hold in a cycle ends two findings: the cycle's and its own.
    ends = list(
        {
            listed.notification.hold or listed.notification.subject: listed
            for listed in alert.changes
        }.values()
    )
    total = len(ends) + (incident.ended_count if incident else 0)
    # If no hold has ended, the lock may still be held and have other findings. So name the status
    # that was resolved.
    has_hold_ended = lead.outcome is not None and lead.outcome.hold_end
    what = f" ({notification.status})" if notification.status and not has_hold_ended else ""
    if total == 1:
        line = describe_outcome(lead)
        brief = f"{name}{what}. {line}".rstrip()
        lines = [line or last_report]
        if line and incident is None and lead.notified is None:
            lines.append(f"Its warning may not have arrived: {as_sentence(notification.text)}")
        return Paragraph("RESOLVED", f"{name}{what}", lines, brief)
    since = format_past_time((incident or lead).since_at, now)
    lines = [f"{count(total, 'finding')} since {since} have ended."]
    # List only the locks that an earlier message named. The others were only counted there, so the
    # reader has never seen their names.
    for change in ends[:MAX_NAMED_LOCKS]:
        is_named = incident is None or change.notification.lock_name in incident.named
        if is_named and (line := describe_outcome(change)):
            lines.append(f"  {_name(change.notification)}: {line}")
    lines += (f"  {ended}: The finding ended earlier." for ended in _name_ended(alert))
    # If the alert closes no incident, other locks of the family may still be stuck.
    names = [_name(change.notification) for change in ends]
    return Paragraph(
        "RESOLVED", f"{_family(alert) if incident else join_names(names)}{what}", lines
    )


def _write_no_longer_reported(alert: Alert) -> Paragraph:
    # A lock in a cycle has two findings, which can have the same outcome.
    outcomes = list(dict.fromkeys(map(describe_outcome, alert.changes)))
    headline, *lines = outcomes[:MAX_NAMED_LOCKS]
    if unnamed := outcomes[MAX_NAMED_LOCKS:]:
        lines.append(f"… and {len(unnamed):,} more of {_family(alert)}")
    lines += _count_ended(alert)
    more = len(outcomes) - 1
    brief = f"{headline.rstrip('.')} (and {more:,} more of {_family(alert)})" if more else headline
    return Paragraph("No longer reported", headline, lines, brief)
