"""Words a message to people: the worst first, what to do, and a link."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from lockdoctor.check.notify.notices import Change, ChangeKind
from lockdoctor.pages.text.headline import phrase
from lockdoctor.pages.text.story import lock_story, past_story
from lockdoctor.wording import BRIEF_WIDTH, count, moment, name, safe

MAX_CHARS = 3000
"""Maximum characters of a message where its service takes more."""

MAX_FACTS = 2
"""Maximum pieces of evidence in a message; `lockdoctor show` has all of them."""

MAX_NAMES = 3
"""Maximum locks named beside the worst one."""

WORDS = {
    ChangeKind.NEW: "",
    ChangeKind.WORSE: "worse: ",
    ChangeKind.GONE: "gone: ",
    ChangeKind.REMINDER: "still: ",
    ChangeKind.TEST: "test: ",
}
"""The word before a finding."""


def title(cluster: str, changes: Sequence[Change]) -> str:
    """Return a message in one line: the severity, the cluster, the worst findings."""
    alike, *others = _alike(changes)
    left = sum(map(len, others))
    more = f", and {count(left, 'more change')}" if left else ""
    return f"{alike[0].label} {safe(cluster)}: {_headline(alike)}{more}"


def body(changes: Sequence[Change], page_url: str | None, max_chars: int = MAX_CHARS) -> str:
    """
    Return the long text of a message: what is wrong, and what to do now.

    Findings of one kind are one paragraph. What exceeds the length is left out, the last ones
    first, and counted. Each line is a sentence, because some services join the lines.
    """
    groups = _alike(changes)
    first = "\n".join(_lines(groups[0]))
    steps = "\n".join(groups[0][0].notice.steps[:1])
    left = len(changes) - len(groups[0])
    fitting = [text for text in (first, steps) if len(_whole(text, left, page_url)) <= max_chars]
    text = next(iter(fitting), "")
    for group in groups[1:] if text == first else ():
        longer = "\n\n".join((text, "\n".join(_lines(group))))
        if len(_whole(longer, left - len(group), page_url)) > max_chars:
            break
        text, left = longer, left - len(group)
    whole = _whole(text, left, page_url)
    return whole if len(whole) <= max_chars else ""


def _whole(text: str, left: int, page_url: str | None) -> str:
    more = f"And {count(left, 'more change')}." if left else ""
    return "\n\n".join(filter(None, (text, more, page_url)))


def _alike(changes: Iterable[Change]) -> list[tuple[Change, ...]]:
    """Return the changes of findings of one kind together, in order of their first."""
    groups: dict[object, list[Change]] = {}
    for change in changes:
        finding = change.notice.finding
        what: object = None
        if finding:
            what = finding.verdict.kind, finding.verdict.confidence
        elif change.kind is not ChangeKind.GONE:
            what = change.notice.subject
        groups.setdefault((change.kind, what), []).append(change)
    return list(map(tuple, groups.values()))


def _headline(alike: Sequence[Change]) -> str:
    """Return the findings in one line, without the full stop."""
    first = alike[0].notice
    findings = [change.notice.finding for change in alike if change.notice.finding]
    if not alike[1:]:
        text = (findings and lock_story(findings[0])) or first.text
    elif findings:
        text = f"{phrase(tuple(findings))}, the worst: {_names(alike[:1])}"
    else:
        text = f"{count(len(alike), 'finding')}: {_names(alike)}"
    return f"{_word(alike)}{text.rstrip('.')}"


def _word(alike: Sequence[Change]) -> str:
    """Return why the findings are reported now; empty for new ones."""
    if alike[0].kind is ChangeKind.REMINDER:
        return f"still, since {moment(min(change.since_at for change in alike))}: "
    return WORDS[alike[0].kind]


def _lines(alike: Sequence[Change]) -> Iterator[str]:
    first = alike[0]
    yield f"{first.label}: {_headline(alike)}."
    if finding := first.notice.finding:
        story = lock_story(finding)
        facts = list(filter(None, (each.clause() for each in finding.verdict.evidence)))
        if story is None and facts:
            yield f"Seen: {', '.join(facts[:MAX_FACTS])}."
        elif story and alike[1:]:
            yield story
        yield from filter(None, (past_story(finding),))
    if alike[1:] and finding:
        yield f"The others: {_names(alike[1:])}."
    if first.kind is not ChangeKind.GONE:
        yield from first.notice.steps


def _names(alike: Sequence[Change]) -> str:
    names = [
        change.notice.text
        if change.notice.lock_name is None
        else name(change.notice.lock_name, BRIEF_WIDTH)
        for change in alike
    ]
    more = [f"{len(names) - MAX_NAMES} more"] if names[MAX_NAMES:] else []
    *most, last = [*names[:MAX_NAMES], *more]
    return f"{', '.join(most)} and {last}" if most else last
