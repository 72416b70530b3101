"""
The lines under the rows of a report with several findings: what is known about each lock.

A note has its holder's fact, then its stack or else its places in the source, then any remarks. To
fit its share of the lines, it leaves out details, then the names of functions, and a finding last.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from enum import Enum, auto
from itertools import groupby, islice, zip_longest
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.evidence.holder_state import HolderState
from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.core.formatting import safe
from lockdoctor.core.model.verdict import SESSION_LEAKS, Confidence
from lockdoctor.core.report.code_list import (
    MAX_SCAN_PLACES,
    MAX_STACK_FRAMES,
    ListedPlace,
    Role,
    StackBasis,
)
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.block import Block
from lockdoctor.output.messages.code_lines import (
    CODE,
    find_code_list,
    find_dump_stack,
    format_path,
    may_have_code,
)
from lockdoctor.output.messages.holder_facts import (
    describe_holder_state,
    explain_missing_state,
    format_stack,
    wrap_lines,
)
from lockdoctor.output.rows import MAX_ROWS

_VERBS = {Role.MENTION: "Mentioned in", Role.OTHER_BACK_END: "Mentioned in"}


class _Detail(Enum):
    """A part of a note that can be counted."""

    FRAME = auto()
    NAME = auto()
    LOCATION = auto()
    FACT = auto()
    REMARK = auto()


_PRIORITIES = (
    *[_Detail.NAME] * (MAX_SCAN_PLACES - 1),
    *(_Detail.FRAME, _Detail.LOCATION, _Detail.FACT),
    *[_Detail.REMARK] * MAX_ROWS,
    *[_Detail.FRAME] * (MAX_STACK_FRAMES - 2),
    *(_Detail.LOCATION, _Detail.FACT) * (MAX_SCAN_PLACES - 1),
)
"""The order in which a note grows from one frame and one function's name."""


class RowNote(NamedTuple):
    """What is known about the locks of one row. Adjacent rows share an equal note."""

    state: HolderState | None = None
    dump_stack: tuple[Frame, ...] = ()
    """A stack from --pprof that fits the lock, but may be other work of its process."""
    is_in_lock: bool = False
    """Whether that stack waits in Lock."""
    places: tuple[ListedPlace, ...] = ()
    remarks: tuple[str, ...] = ()
    verb: str = "Acquired in"

    def is_whole(self, text: str) -> bool:
        """Return whether a wording of the note leaves nothing out."""
        return len(self.places) <= MAX_SCAN_PLACES and text.split() == self.describe().split()

    def describe(self, max_lines: int | None = None) -> str:
        """Return as much of the note as fits in some lines, by default all of it."""
        shown = Counter([_Detail.FRAME, _Detail.NAME])
        whole = self._join(shown + Counter(_PRIORITIES))
        if max_lines is None or len(wrap_lines(whole)) <= max_lines:
            return whole
        if not self._join(shown):  # better the start of a long remark than no line
            shown[_Detail.REMARK] = 1
        shown[_Detail.FACT] = sum(place.is_finding for place in self.places[:1])
        for detail in _PRIORITIES:
            if len(wrap_lines(self._join(more := shown + Counter([detail])))) <= max_lines:
                shown = more
        text = self._join(shown)
        return text if len(wrap_lines(text)) <= max_lines else " ".join(wrap_lines(text, max_lines))

    def _join(self, shown: Counter[_Detail]) -> str:
        sentences = [describe_holder_state(self.state, shown[_Detail.FRAME])]
        if frames := self.dump_stack[: shown[_Detail.FRAME]]:
            where = "waits in Lock <" if self.is_in_lock else "is in"
            sentences.append(f"Its process {where} {format_stack(frames)}, maybe for other work.")
        sentences += [*self._describe_places(shown), *self.remarks[: shown[_Detail.REMARK]]]
        return " ".join(filter(None, sentences))

    def _describe_places(self, shown: Counter[_Detail]) -> Iterator[str]:
        """Give a place with a telling fact its own sentence, and name the others together."""
        phrases = []
        for rank, place in enumerate(self.places[: shown[_Detail.NAME]]):
            location, name = safe(f"{place.file}:{place.line}"), safe(place.function)
            is_located = name and rank < shown[_Detail.LOCATION]
            name = f"{name} ({location})" if is_located else name or location
            if place.is_telling and rank < shown[_Detail.FACT]:
                phrases.append(("", f"{name}{':' if place.may_skip else ''} {safe(place.fact)}."))
            else:
                phrases.append((_VERBS.get(place.role, self.verb), name))
        if len(self.places) > len(phrases):
            phrases.append((phrases[-1][0] or self.verb, "others"))
        for index, (verb, pairs) in enumerate(groupby(phrases, key=lambda pair: pair[0])):
            *others, last = texts = [text for _, text in pairs]
            opening = "Or in" if index and verb == self.verb else verb
            names = f"{', '.join(others)} or {last}" if others else last
            yield from [f"{opening} {names}."] if verb else texts


def fit_notes(notes: Sequence[RowNote], max_lines: int) -> list[str]:
    """
    Word some notes in `max_lines` in all. Each gets one line before any gets a second.

    A holder's facts may take a second line beyond that, since it tells a hang from a job.
    """
    extra = [len(wrap_lines(describe_holder_state(note.state, 1))[1:]) for note in notes]
    claims = sorted(
        (line, index)
        for index, note in enumerate(notes)
        for line in range(len(wrap_lines(note.describe())) - extra[index])
    )
    granted = Counter(index for _, index in claims[:max_lines])
    return [note.describe(granted[index] + extra[index]) for index, note in enumerate(notes)]


def build_row_note(locks: Sequence[LockReport], remarks: Iterable[str], report: Report) -> RowNote:
    """Return the note of a row. For several locks, it has only a state that all of them share."""
    state = _find_common_state([lock.holder_state for lock in locks])
    note = RowNote(state, remarks=tuple(islice(dict.fromkeys(remarks), MAX_ROWS)))
    if not may_have_code(report):
        return note
    is_leak = state is not None and state.is_probable_leak
    findings = [Finding(lock.leak or lock.verdict, lock) for lock in locks]
    lists = dict.fromkeys(find_code_list(finding, report).places for finding in findings)
    # Each lock's best place comes before any lock's second.
    places = [place for rank in zip_longest(*lists) for place in rank if place]
    if len(locks) == 1 and not (is_leak or (state and state.stack)):
        frames, basis = find_dump_stack(findings[0], report)
        if basis is StackBasis.OWN:
            state = replace(state or HolderState(), stack=frames)
        else:
            note = note._replace(dump_stack=frames, is_in_lock=bool(frames) and not basis)
    if state and state.stack:
        # A deep stack is cut before it reaches the function that acquired the lock.
        hidden = state.stack[MAX_STACK_FRAMES:]
        places = [place for place in places if any(map(place.has_frame, hidden))][:1]
    elif all(stacks := [lock.holder_state and lock.holder_state.stack for lock in locks]):
        known = {*stack for stack in stacks if stack}  # no other function has one of these locks
        places = [place for place in places if any(map(place.has_frame, known))]
    elif is_leak and any(place.is_finding for place in places):
        # The drop rules out a hang. Without a finding, one of these may return before its `defer`.
        places = [place for place in places if not place.is_deferred]
    if not (places or (state and state.stack)):
        # The first of the steps adds --source.
        whys = {explain_missing_state(lock, has_source=True) for lock in locks}
        sentences = (*(whys if len(whys) == 1 else ()), *_list_sentences(findings[0], report))
        note = note._replace(remarks=(*note.remarks, *filter(None, sentences)))
    return note._replace(state=state, places=_select_places(places, report))


def _find_common_state(states: Sequence[HolderState | None]) -> HolderState | None:
    """Return the state with the shortest wait, if the states differ only in their times."""
    known = list(filter(None, states))
    if len(states) > 1:
        known = [replace(state, timer_s=None) for state in known]
    timeless = {replace(state, waited_s=0.0, age_s=0.0, run_count=0) for state in known}
    if len(known) < len(states) or len(timeless) > 1:
        return None
    return min(known, key=lambda state: state.waited_s)


def _select_places(places: Sequence[ListedPlace], report: Report) -> tuple[ListedPlace, ...]:
    """Return the first few places, one for each function, with their paths for display."""
    first: dict[tuple[str, str | int], ListedPlace] = {}
    for place in sorted(places, key=lambda place: not place.is_finding):
        first.setdefault((place.file, place.function or place.line), place)
    # A lock helper would be named for all its locks, and so would a `main` that made their session.
    holders = {place.function for place in places if place.role is Role.HOLDER}
    useful = (
        place
        for place in first.values()
        if place.role not in {Role.TRACED, Role.HELPER}
        or place.is_finding
        or not holders
        or place.function in holders
    )
    best = islice(useful, MAX_SCAN_PLACES + 1)  # one more shows that some are left out
    return tuple(replace(place, file=format_path(place.file, report.source_root)) for place in best)


def _list_sentences(finding: Finding, report: Report) -> list[str]:
    """Return what a finding's Code lines say without a place, such as that none was found."""
    lines = Block(finding, report).code
    texts = (line.text for line in lines if line.label == CODE and not line.places)
    return [text[0].upper() + text[1:] for text in texts]


def build_finding_note(finding: Finding, report: Report) -> RowNote:
    """Return the note of a finding without a lock, such as a session leak or a pile-up."""
    code, sentences = find_code_list(finding, report), tuple(_list_sentences(finding, report))
    if finding.verdict.kind not in SESSION_LEAKS:
        return RowNote(places=_select_places(code.places, report), remarks=sentences)
    # A fix says more than the fault that it fixes.
    need = "may need" if finding.verdict.confidence is Confidence.POSSIBLE else "needs"
    fix = f"{need} a fix: {code.fix.partition('. ')[0].removesuffix('.')}"
    places = [
        replace(place, fact=fix, is_finding=True)
        if code.fix and place.function == code.fixed_function
        else place
        for place in code.places
    ]
    return RowNote(places=_select_places(places, report), remarks=sentences, verb="Created in")
