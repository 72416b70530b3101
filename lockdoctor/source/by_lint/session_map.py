"""Where source creates sessions and acquires locks, for matching to a lock and its process."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.report.code_list import FunctionId, ListedPlace
from lockdoctor.lint.findings import Place, Violation
from lockdoctor.lint.lock_names.name_patterns import ANY_NAME, NamePattern
from lockdoctor.lint.release_facts import NO_FACT, ReleaseFact


class SessionSite(Struct, frozen=True, kw_only=True):
    """A call that creates a session: NewSession, or a helper that calls it."""

    place: Place
    function: str
    function_id: FunctionId
    is_closure: bool = False
    open_lines: range
    """The lines of the function at which the session can exist. In a loop, that is all of it."""
    closes: bool = False
    """Whether the function closes the session on any path."""
    unlocks: bool = False
    """Whether the function releases a lock or resigns anywhere."""
    escapes: bool = False
    """Whether other code gets the session, or an ignore comment says that it is meant to stay."""
    lock_escapes: bool = False
    """Whether other code gets a lock of this session, and so can release it."""
    lock_names: tuple[NamePattern, ...] = ()
    """The names of all the session's locks; empty if any of them has no constant text."""
    release: str = ""
    """For a call of a lock helper: what releases the lock, such as `Release`."""
    is_in_helper: bool = False
    """Whether the function returns with the lock held, to callers that are sites themselves."""
    leaks: tuple[Violation, ...] = ()
    """The findings that explain why the session stays open, those on the session first."""

    @property
    def can_release(self) -> bool:
        """Whether the function can end the hold of a lock itself."""
        return self.closes or self.unlocks


class LockLeak(NamedTuple):
    """Why a call can leave its lock held."""

    cause: Violation
    fixed_by: Violation
    """The finding whose fix to print: `cause`, or the one on the session that covers it."""
    is_in_helper: bool = False


class CallerSite(Struct, frozen=True, kw_only=True):
    """A call that acquires a lock, directly or through helpers, outside any helper."""

    place: Place
    function: str
    names: tuple[NamePattern, ...]
    passed_names: frozenset[NamePattern] = frozenset({ANY_NAME})
    """For a Python helper such as `held(name)`: the names that its callers pass."""
    release: str
    """What releases the lock, such as `Unlock` or `Release`."""
    is_released: bool = False
    """Whether the function releases the lock on any path."""
    is_checked: bool = False
    """Whether lint followed every path, and no ignore comment hides what it found."""
    has_other_backends: bool = False
    """Whether the call goes through an interface that is also implemented without etcd."""
    owns_session: bool = False
    """Whether the function or its helper creates a session for this one lock."""
    shares_session: bool = False
    """Whether the program locks on the same session repeatedly."""
    leak: LockLeak | None = None
    release_fact: ReleaseFact = NO_FACT
    held_lines: range = range(0)
    """In Go: from the call to a release in its block, or to the end of its function or literal."""


class Acquisition(NamedTuple):
    """The lines at which a Go function is still on its way to a lock."""

    file: str
    lines: range
    is_closure: bool
    """Whether it is a function literal. One that is defined on such a line can run later."""


class FunctionSpan(NamedTuple):
    """A top-level function or method, and the lines that it covers."""

    name: str
    lines: range
    literals: tuple[range, ...] = ()
    """In Go: the lines of each function literal in it, without those inside another."""


class FileOutline(Struct, frozen=True, kw_only=True):
    """What it takes to tell whether a Go file is the one that a program was built from."""

    is_main: bool
    functions: tuple[FunctionSpan, ...]
    lines: tuple[str, ...]


class SessionMap(Struct, frozen=True, kw_only=True):
    """The sessions and locks in a source tree, which may contain several programs."""

    sites: tuple[SessionSite, ...] = ()
    callers: tuple[CallerSite, ...] = ()
    acquisitions: tuple[Acquisition, ...] = ()
    go_callers: frozenset[FunctionId] = frozenset()
    """The Go functions that have one of `callers`."""
    helpers: frozenset[FunctionId] = frozenset()
    """The Go functions that return a held lock to some of `callers`."""
    other_leaks: tuple[Violation, ...] = ()
    """Findings in functions that create no session, such as a lock on a shared session."""
    leaks: tuple[Violation, ...] = ()
    """All the findings that can explain an open session."""
    is_repeated: Callable[[Violation], bool] = lambda _: False
    """Whether a finding's call can run many times. Its callers are searched only on demand."""
    files: Mapping[str, FileOutline] = {}
    """By path: the files of every `package main`, and of those that use sessions or locks."""
    programs: Mapping[str, frozenset[str]] = {}
    """By the directory of each `package main`: the directories of all the program's packages."""
    go_paths: tuple[str, ...] = ()
    """The paths of all Go files."""
    functions: Mapping[str, Sequence[FunctionSpan]] = {}
    """By path: the Go and Python functions in which lint can list a place."""
    unread: Mapping[str, str] = {}
    """By path: why lint skipped a file, or a part of it."""

    def find_other_programs(self, directories: set[str]) -> frozenset[str]:
        """Return the packages that no program with one of these packages has, if any has one."""
        own = [packages for packages in self.programs.values() if packages & directories]
        return frozenset().union(*self.programs.values()).difference(*own) if own else frozenset()

    def identify(self, place: ListedPlace) -> ListedPlace:
        """Return one of lint's places with its function's lines, as in the identifier search."""
        spans = (span for span in self.functions.get(place.file, ()) if place.line in span.lines)
        lines = next((span.lines for span in spans if span.name == place.function), range(0))
        return replace(place, function_lines=lines)
