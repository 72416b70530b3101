"""
Finds the goroutines that may be working under a lock, by the places in its `Code` list.

This is for a session whose creator says nothing, as a shared one's does not. A function can serve
several locks, so a goroutine may belong to another. And a healthy job can store its lock, or run in
a function that the list lacks, so finding no goroutine proves nothing.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from heapq import nsmallest
from itertools import product
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.evidence.code import CodePlace, LeakingCode
from lockdoctor.core.evidence.process_data import Frame, Goroutine, GoroutineCounts, Wait
from lockdoctor.core.locks.locks import Kind, LockId
from lockdoctor.core.model.verdict import first_evidence
from lockdoctor.core.report.code_list import (
    MAX_STACK_FRAMES,
    CodeList,
    ListedPlace,
    ListedStack,
    Role,
    StackBasis,
)
from lockdoctor.core.report.findings import LockReport
from lockdoctor.lint.lookups import cached_method, group_by
from lockdoctor.source.by_lint.locate import Program
from lockdoctor.source.by_lint.owners import Owners
from lockdoctor.source.by_lint.session_map import Acquisition

MAX_STACKS = 2
"""How many different stacks a lock shows."""

type _Span = tuple[str, range]
"""A file, and its lines that may run under a lock. Names cannot tell literals or methods apart."""

type _Frames = tuple[CodePlace, ...]


def add_stacks(
    locks: Iterable[LockReport], lists: Mapping[LockId, CodeList], owners: Owners
) -> dict[LockId, CodeList]:
    """Return the lists, with the stacks that the dumps of their locks' holders show."""
    indexes: dict[tuple[str, ...], _StackIndex] = {}
    with_stacks = dict(lists)
    for lock in locks:
        listed, key = lists.get(lock.lock.id), lock.lock.holder
        if listed is None or key is None or not _may_have_job(lock):
            continue
        owner, dumps = owners.find(key.lease_id), owners.list_dumps(key.lease_id)
        program = owners.match_program(owner) if owner and dumps else None
        if not isinstance(program, Program):  # the dump may be of another process or build
            continue
        holders = _select_holders(listed.places, lock.lock.name)
        creator = next(iter(listed.stacks), None)
        if creator and _is_on_its_job(creator, holders):
            stacks = (replace(creator, basis=StackBasis.OWN),)
            with_stacks[lock.lock.id] = replace(listed, stacks=stacks)
            continue
        if dumps not in indexes:
            indexes[dumps] = _index_dumps(dumps, owners, program, lists.values())
        creator_id = owners.dumps[dumps[-1]].counts.opened_by.get(key.lease_id)
        spans = frozenset((holder.file, holder.held_lines) for holder in holders)
        found, hidden_count = indexes[dumps].find(spans, creator_id)
        # If the creator is all that was found, its own stack says more.
        if any(
            creator is None or stack.frames != creator.frames[:MAX_STACK_FRAMES] for stack in found
        ):
            with_stacks[lock.lock.id] = replace(listed, stacks=found, hidden_stacks=hidden_count)
    return with_stacks


def _may_have_job(lock: LockReport) -> bool:
    """Return False for a leader, and if a stack has already shown what became of the lock."""
    leak = first_evidence(lock.verdicts, LeakingCode)
    is_held = lock.lock.kind is Kind.LOCK and not lock.is_released
    return is_held and (leak is None or leak.is_guess)


def _is_on_its_job(creator: ListedStack, holders: Sequence[ListedPlace]) -> bool:
    """Return whether a session's creator is known not to have handed the lock on."""
    return any(
        place.releases_itself and frame.file == place.file and frame.line in place.held_lines
        for place, frame in product(holders, creator.frames)
    )


def _select_holders(places: Iterable[ListedPlace], name: bytes) -> list[ListedPlace]:
    """Return the places that may hold a lock, without those that fit other families as well."""
    holders = [place for place in places if place.role is Role.HOLDER]
    best_bytes = max((place.reached_bytes for place in holders), default=0)
    # `"stock/" + id` may hold /locks/stock/7 although another function spells all of that.
    needed_bytes = min(best_bytes, name.rstrip(b"/").rfind(b"/"))
    return [place for place in holders if place.reached_bytes >= needed_bytes]


class _Position(NamedTuple):
    """Where a goroutine is in the source."""

    frames: _Frames
    spans: Mapping[_Span, bool]
    """Those whose lock it may be working under. True if it was only started there."""


class _Locator:
    """Tells which lock calls a goroutine has got past."""

    def __init__(
        self, program: Program, acquisitions: Iterable[Acquisition], lists: Iterable[CodeList]
    ) -> None:
        self._program = program
        self._acquisitions = group_by(acquisitions, lambda acquisition: acquisition.file)
        places = [place for listed in lists for place in listed.places]
        self._helpers = {place for place in places if place.is_helper}
        self._lock_calls = {
            (listed.file, listed.line) for listed in places if listed.role is Role.HOLDER
        }
        self._held_lines: dict[str, set[range]] = defaultdict(set)
        for place in places:
            self._held_lines[place.file].add(place.held_lines)

    # Most goroutines of a large process have one of a few stacks.
    @cached_method
    def locate(self, stack: tuple[Frame, ...], started_at: Frame | None) -> _Position:
        frames = tuple(self._program.list_own_frames(stack))
        spans: dict[_Span, bool] = {}
        # lint does not know a library's lock calls, but a goroutine in one has no further frame.
        if not frames or self._is_lock_call(frames[0]):
            return _Position(frames, spans)
        for frame in frames:
            if self._is_acquiring(frame):  # its callers are waiting with it
                return _Position(frames[:MAX_STACK_FRAMES], spans)
            spans |= dict.fromkeys(self._list_spans(frame), False)
        if starter := started_at and self._program.find_own_frame(started_at):
            spans = dict.fromkeys(self._list_spans(starter), True) | spans
        return _Position(frames[:MAX_STACK_FRAMES], spans)

    @cached_method
    def _list_spans(self, frame: CodePlace) -> list[_Span]:
        return [
            (frame.file, lines) for lines in self._held_lines[frame.file] if frame.line in lines
        ]

    def _is_lock_call(self, frame: CodePlace) -> bool:
        is_in_helper = any(helper.is_in_function_of(frame) for helper in self._helpers)
        return is_in_helper or (frame.file, frame.line) in self._lock_calls

    @cached_method
    def _is_acquiring(self, frame: CodePlace) -> bool:
        is_closure = "." in frame.function
        return any(
            frame.line in acquisition.lines and is_closure == acquisition.is_closure
            for acquisition in self._acquisitions.get(frame.file, ())
        )


class _Group(NamedTuple):
    """Some goroutines with the same stack."""

    size: int
    rank: tuple[int, int]
    """The shortest wait in seconds, and the ID of that goroutine."""
    longest: Wait

    def merge(self, other: _Group) -> _Group:
        longest = max(self.longest, other.longest, key=lambda wait: wait.at_least_s)
        return _Group(self.size + other.size, min(self.rank, other.rank), longest)


class _StackIndex:
    """
    The different stacks of one process, by the code whose lock they may be under.

    A goroutine that has created a session, or that got its job from one that has, is filed under
    that creator's ID. It is taken to work for that creator's sessions alone.
    """

    def __init__(
        self, locator: _Locator, first: Mapping[int, Goroutine], last: GoroutineCounts
    ) -> None:
        self._goroutines: dict[tuple[_Span, int | None], dict[int, _Frames]] = defaultdict(dict)
        self._waits = {key: goroutine.wait for key, goroutine in last.working.items()}
        for key, goroutine in last.working.items():
            if (before := first.get(key)) is None:
                continue  # a short request
            frames, spans = locator.locate(goroutine.frames, goroutine.started_at)
            # One goroutine serves all the requests of a connection, so its ID is not enough.
            earlier = locator.locate(before.frames, before.started_at).spans
            for span in spans.keys() & earlier.keys():
                # `go process(name)` can start a job that then opens a session of its own.
                is_started = spans[span] and goroutine.parent_number in last.creators
                locker = goroutine.parent_number if is_started else key
                creator_id = locker if locker in last.creators else None
                self._goroutines[span, creator_id][key] = frames

    @cached_method
    def find(
        self, spans: frozenset[_Span], creator_id: int | None
    ) -> tuple[tuple[ListedStack, ...], int]:
        """Return the stacks to show, the shortest wait first, and how many more there are."""
        groups = dict(self._group(spans, None))
        for frames, own in self._group(spans, creator_id).items() if creator_id else ():
            groups[frames] = own.merge(groups[frames]) if frames in groups else own
        # If hung jobs hid a working one, people would free its lock.
        first = nsmallest(MAX_STACKS, groups.items(), key=lambda item: item[1].rank)
        shown = tuple(
            ListedStack(frames, StackBasis.FUNCTION, group.longest, group.size)
            for frames, group in first
        )
        return shown, len(groups) - len(shown)

    # Thousands of locks, each with a creator of its own, can share those without one.
    @cached_method
    def _group(self, spans: frozenset[_Span], creator_id: int | None) -> dict[_Frames, _Group]:
        found: dict[int, _Frames] = {}
        for span in spans:
            found |= self._goroutines.get((span, creator_id), {})
        groups: dict[_Frames, _Group] = {}
        for key, frames in found.items():
            one = _Group(1, (self._waits[key].at_least_s, key), self._waits[key])
            groups[frames] = groups[frames].merge(one) if frames in groups else one
        return groups


def _index_dumps(
    names: Sequence[str], owners: Owners, program: Program, lists: Iterable[CodeList]
) -> _StackIndex:
    first, last = owners.dumps[names[0]], owners.dumps[names[-1]]
    before = first.counts.working if first.working_before is None else first.working_before
    locator = _Locator(program, owners.source.acquisitions, lists)
    return _StackIndex(locator, before, last.counts)
