"""
The places in --source to look at for one lock, or for the keyless leases.

The list is only for display. It is no evidence, so it changes no status, and is never stored.
"""

import enum
from collections.abc import Iterable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.code import CodePlace
from lockdoctor.core.evidence.process_data import Frame, Wait

MAX_DETAILED_PLACES = 20
"""How many places `show` and --details list, before the helpers."""

MAX_SCAN_PLACES = 4
"""How many places a scan lists, before the helpers."""

MAX_STACK_FRAMES = 4
"""How many calls of a stack are shown."""

type FunctionId = tuple[str, str, int]
"""A function's file, name and first line. Methods of different types can share the first two."""


class Role(enum.IntEnum):
    """What a place has to do with a lock, in the order of the list."""

    TRACED = enum.auto()
    """The holder's process points to it."""
    HOLDER = enum.auto()
    """Its function may hold the lock."""
    MENTION = enum.auto()
    """It is only a text match."""
    OTHER_BACK_END = enum.auto()
    """Its function may lock the name, but not on etcd."""
    HELPER = enum.auto()
    """Its function acquires or releases the lock for the others."""


class ListedPlace(Struct, frozen=True):
    """A line that acquires a lock or mentions its name, and what is known about it."""

    file: str
    line: int
    function: str = ""
    """Empty outside any function, and if the file was not parsed."""
    fact: str = ""
    """What the code does, such as `release is deferred`; empty if no fact is certain."""
    role: Role = Role.HOLDER
    reached_bytes: int = 0
    """For a holder: how far into the lock's name the strings reach that lead to it."""
    held_lines: range = range(0)
    """For a holder: the lines of its file that may run under the lock."""
    releases_itself: bool = False
    """For a holder: whether it is known to keep the lock to itself until it releases it."""
    is_finding: bool = False
    """Whether the fact is a lint finding."""
    is_deferred: bool = False
    """Whether the fact is only that the release always runs, so that a count can replace it."""
    may_skip: bool = False
    """Whether the fact is that the release may not happen, although that is no lint finding."""
    function_lines: range = range(0)
    """The lines of its function, with the function literals in it; empty if they are unknown."""

    @property
    def is_helper(self) -> bool:
        return self.role is Role.HELPER

    @property
    def is_telling(self) -> bool:
        """Whether the fact may explain a leak."""
        return self.is_finding or self.may_skip or self.role is Role.TRACED

    @property
    def function_id(self) -> FunctionId:
        return self.file, self.function, self.function_lines.start

    def is_in_function_of(self, frame: CodePlace) -> bool:
        """Return whether a call on a stack is in the same function, or in a literal in it."""
        return frame.file == self.file and frame.line in self.function_lines

    def has_frame(self, frame: Frame) -> bool:
        """Return whether a binary's frame is in the same function, whatever its directory."""
        return frame.file == self.file.rpartition("/")[2] and frame.line in self.function_lines


class IdentifierPlaces(Struct, frozen=True):
    """Where following a lock's name through the source has led."""

    holders: Sequence[ListedPlace] = ()
    """The functions that may hold the lock, likeliest first."""
    helpers: Sequence[ListedPlace] = ()
    """The function that acquires the lock for them, the one that releases it, and then the rest."""
    reached_bytes: int = 0
    """How far into the name the strings reach that lead to the first function."""
    skipped_files: int = 0
    """How many files were left out because the source is too large."""


class StackBasis(enum.Enum):
    """Why a goroutine is shown for a lock."""

    OWN = enum.auto()
    """It created the holder's session, and is still in a function that releases the lock itself."""
    CREATOR = enum.auto()
    """It created that session, but may have handed the lock on."""
    FUNCTION = enum.auto()
    """It is in a function that may hold the lock, or such a function started it."""


class ListedStack(Struct, frozen=True):
    """What a goroutine of the holder's process is doing, or several that are at the same lines."""

    frames: tuple[CodePlace, ...]
    """Its calls in the source, innermost first."""
    basis: StackBasis
    wait: Wait = Wait()
    """The longest wait among the goroutines."""
    goroutine_count: int = 1


class CodeList(Struct, frozen=True, kw_only=True):
    """The places for one lock or for the keyless leases, most likely first."""

    places: tuple[ListedPlace, ...] = ()
    remark: str = ""
    """A sentence to follow the places, such as that nothing mentions the name. Safe to print."""
    fix: str = ""
    """The fix for one of the findings, as the rest of a sentence."""
    fixed_function: str = ""
    """The function that has that finding."""
    stacks: tuple[ListedStack, ...] = ()
    """Goroutines that may be working under the lock. Their absence proves nothing."""
    hidden_stacks: int = 0
    """How many more different stacks there are."""

    def with_places(self, places: Iterable[ListedPlace]) -> CodeList:
        """Return the list with other places. Of several on one line, the first is kept."""
        by_line: dict[tuple[str, int], ListedPlace] = {}
        for place in places:
            by_line.setdefault((place.file, place.line), place)
        return replace(self, places=tuple(by_line.values()))


def split_places(
    places: Sequence[ListedPlace], max_places: int
) -> tuple[list[ListedPlace], list[ListedPlace]]:
    """Return the places to show and the rest. Half as many helpers as other places are shown."""
    room = {False: max_places, True: max_places // 2}
    shown: list[ListedPlace] = []
    hidden: list[ListedPlace] = []
    for place in places:
        (shown if room[place.is_helper] > 0 else hidden).append(place)
        room[place.is_helper] -= 1
    return shown, hidden
