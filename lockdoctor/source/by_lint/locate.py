"""Matches a running program to its source: which files it was built from, and where a stack is."""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path, PurePosixPath
from posixpath import basename, dirname

from lockdoctor.core.evidence.code import CodeDoubt, CodePlace
from lockdoctor.core.evidence.go_names import DEPENDENCY, simplify_name, strip_qualifiers
from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.lint.findings import Violation
from lockdoctor.lint.lookups import cached_method, group_by
from lockdoctor.source.by_lint.session_map import CallerSite, FileOutline, SessionMap, SessionSite

_CLOSURE = re.compile(r"\.(?:func|gowrap|deferwrap)\d+")

_GENERATED = re.compile(r"\.(?:init|glob)\b|-(?:range\d+|fm)\b")
"""Marks code that the compiler names itself, such as the initializer of a package variable."""

_VARIABLE = re.compile(r"\.(?:init|glob\.)\.func\d")
"""Marks the function of `var job = func() {}`, which could have any name in the source."""

NO_LINE = 1
"""The line that Go reports for a goroutine in an empty loop."""

_CAN_WAIT = re.compile(r"(?!func .*\{$|\s*//).*(?:[(}]|<-|\.$|\b(?:return|select|case|range)\b)")
"""Matches a line that can call a function or block. Deferred calls run at a `return` or a `}`."""


@dataclass
class Program:
    """The part of a source tree that one process runs."""

    sites: tuple[SessionSite, ...]
    callers: tuple[CallerSite, ...]
    other_leaks: tuple[Violation, ...]
    files: Mapping[str, FileOutline]
    go_paths: Sequence[str] = ()
    foreign_packages: frozenset[str] = frozenset()
    """The directories that only the source's other programs import."""

    def find_open_sites(
        self, stack: Iterable[Frame], *, at_call: bool = False
    ) -> list[tuple[SessionSite, Frame]]:
        """
        Return the sites whose session the calls on a stack may have open, the newest first.

        Args:
            at_call: Whether a function counts that is still in the call that creates its session.
        """
        return [
            (site, frame)
            for frame in stack
            for site in self._find_sites_in_function(frame)
            if (at_call if frame.line == site.place.line else frame.line in site.open_lines)
            or frame.line == NO_LINE
        ]

    def select_callers(self, origin: Sequence[Frame]) -> list[CallerSite]:
        """Return the calls that can lock on a session, given the stack that created it, if any."""
        functions = {(place.file, place.function) for place in map(self.locate, origin)}
        return [
            site
            for site in self.callers
            if not (origin and site.owns_session) or (site.place.file, site.function) in functions
        ]

    def locate(self, frame: Frame) -> CodePlace:
        """Return a frame's place, with its path in the source if that has the file."""
        names = _split_name(frame.function)
        functions = {
            dirname(path): CodePlace(path, frame.line, span.name)
            for path in self._paths_by_name.get(frame.file, ())
            if path in self.files
            for span in self.files[path].functions
            if span.name in names and frame.line in span.lines
        }
        nearest = sorted(_select_nearest(set(functions), frame))
        unknown = CodePlace(frame.file, frame.line, frame.function.rpartition("/")[2])
        return functions[nearest[0]] if nearest else unknown

    def list_own_frames(self, stack: Iterable[Frame]) -> list[CodePlace]:
        """Return the calls on a stack that are in this source, and not in a dependency."""
        return list(filter(None, map(self.find_own_frame, stack)))

    @cached_method
    def find_own_frame(self, frame: Frame) -> CodePlace | None:
        """Return a call's place, named as `handle` or `handle.func1`; None outside this source."""
        name, place = strip_qualifiers(frame.function), self.locate(frame)
        if place.file in self.files:
            # The closure of an inlined function has its callers first: `main.serve.func1`.
            start = f".{name}.".rfind(f".{place.function}.")
            name = _number_closure(name[max(0, start) :], frame.line, self.files[place.file])
            return CodePlace(place.file, frame.line, name)
        # A package that has nothing to do with locks was not parsed, so only its path can tell.
        if DEPENDENCY.search(frame.directory):
            return None
        paths = self._paths_by_name.get(frame.file, ())
        path = next((path for path in paths if _count_common_suffix(dirname(path), frame)), "")
        return CodePlace(path, frame.line, name) if path else None

    @cached_property
    def _paths_by_name(self) -> Mapping[str, list[str]]:
        return group_by(dict.fromkeys([*self.files, *self.go_paths]), basename)

    @cached_method
    def _find_sites_in_function(self, frame: Frame) -> list[SessionSite]:
        names, is_closure = _split_name(frame.function), _is_closure(frame)
        sites = [
            site
            for site in self.sites
            if site.function in names and site.is_closure == is_closure
            if Path(site.place.file).name == frame.file
        ]
        nearest = _select_nearest({dirname(site.place.file) for site in sites}, frame)
        return sorted(
            (site for site in sites if dirname(site.place.file) in nearest),
            key=lambda site: -site.place.line,
        )


def match_executable(source: SessionMap, functions: Iterable[Frame]) -> Program | CodeDoubt:
    """Find a program in the source, given the first line of every function in its executable."""

    def agrees(frame: Frame, file: FileOutline) -> bool:
        name = _split_name(frame.function)[-1]
        return any((span.name, span.lines.start) == (name, frame.line) for span in file.functions)

    declared = (frame for frame in functions if frame.file and not _is_closure(frame))
    directories = _match_directories(source, declared, agrees)
    return _select_program(source, directories) if directories else CodeDoubt.OTHER_SOURCE


def index_functions(source: SessionMap, functions: Iterable[Frame]) -> Callable[[str, str], bool]:
    """Return a test of whether an executable has a Go file's function, at whatever line."""
    by_home = defaultdict(list)  # by file name or, if it is only inlined, by package name
    for frame in functions:
        package = frame.function.partition("[")[0].rpartition("/")[2].partition(".")[0]
        by_home[frame.file or package].append(frame.function)

    @cache
    def has_function(path: str, function: str) -> bool:
        is_main = path in source.files and source.files[path].is_main
        package = "main" if is_main else Path(path).resolve().parent.name
        names = (*by_home[Path(path).name], *by_home[package])
        return any(function in _split_name(name) or _VARIABLE.search(name) for name in names)

    return has_function


def find_foreign_packages(source: SessionMap, functions: Iterable[Frame]) -> frozenset[str]:
    """
    Return the directories that an executable was not built from, not even at another revision.

    Lines move between revisions, but most functions keep their names and files.
    """
    paths_by_name = group_by(source.go_paths, basename)
    own = set[str]()
    for package in _group_by_package(frame for frame in functions if not _is_closure(frame)):
        shared = Counter(
            dirname(path)
            for frame in package
            for path in paths_by_name.get(frame.file, ())
            if _may_declare(source, path, frame)
        )
        # Every program has a `main` in a main.go, so one function needs its directory's name too.
        own.update(
            directory
            for directory, count in shared.items()
            if count > len(package) / 2
            and (count > 1 or _count_common_suffix(directory, package[0]))
        )
    return frozenset(map(dirname, source.go_paths)) - own


def _may_declare(source: SessionMap, path: str, frame: Frame) -> bool:
    if path not in source.files:  # it was not parsed, so only its path can tell
        return bool(_count_common_suffix(dirname(path), frame))
    name = _split_name(frame.function)[-1]
    return any(span.name == name for span in source.files[path].functions)


def match_stacks(source: SessionMap, frames: Iterable[Frame]) -> Program | CodeDoubt:
    """Find a program in the source, given its goroutines' frames that are in a call or blocked."""

    def agrees(frame: Frame, file: FileOutline) -> bool:
        names = _split_name(frame.function)
        is_inside = any(span.name in names and frame.line in span.lines for span in file.functions)
        return is_inside and bool(_CAN_WAIT.match(file.lines[frame.line - 1].rstrip()))

    directories = _match_directories(source, frames, agrees)
    if not directories:
        return CodeDoubt.OTHER_SOURCE if directories is None else CodeDoubt.NOT_COMPARED
    # A library can be in the program although no goroutine is in it now.
    libraries = {dirname(path) for path, file in source.files.items() if not file.is_main}
    return _select_program(source, directories | libraries)


def _select_program(source: SessionMap, directories: set[str]) -> Program:
    paths = {path for path in source.files if dirname(path) in directories}
    # Imports decide, since an executable shows no package whose functions were all inlined.
    foreign = source.find_other_programs(directories & source.programs.keys())
    return Program(
        tuple(site for site in source.sites if site.place.file in paths),
        tuple(site for site in source.callers if site.place.file in paths),
        tuple(leak for leak in source.other_leaks if leak.place.file in paths),
        source.files,
        source.go_paths,
        foreign,
    )


def _match_directories(
    source: SessionMap, frames: Iterable[Frame], agrees: Callable[[Frame, FileOutline], bool]
) -> set[str] | None:
    """Return the source directories that the frames were compiled from; None if one differs."""
    matched, differing = set[str](), set[str]()
    has_programs = any(file.is_main for file in source.files.values())
    packages = list(_group_by_package(frames))
    # Until Go 1.27, another package's closure is named `main.` too if `main` inlines its function.
    in_main = (
        frame for package in packages for frame in package if frame.function.startswith("main.")
    )
    main = min(in_main, key=_is_closure, default=None)
    for package in packages:
        is_main = main is not None and package[0].directory == main.directory
        results = _compare_package(source, package, agrees, is_main=is_main)
        if agreeing := {directory for directory, is_same in results.items() if is_same}:
            matched |= _select_nearest(agreeing, package[0])
        elif is_main and has_programs:
            return None
        else:
            # Any dependency can have a client.go, so only a directory of the same name can differ.
            differing |= {name for name in results if _count_common_suffix(name, package[0])}
    return None if differing - matched else matched


def _group_by_package(frames: Iterable[Frame]) -> Iterator[list[Frame]]:
    by_directory: dict[str, list[Frame]] = defaultdict(list)
    for frame in frames:
        is_written = frame.file.endswith(".go") and not frame.file.startswith("_cgo")
        if is_written and not _GENERATED.search(frame.function):
            by_directory[frame.directory].append(frame)
    return iter(by_directory.values())


def _compare_package(
    source: SessionMap,
    frames: Iterable[Frame],
    agrees: Callable[[Frame, FileOutline], bool],
    *,
    is_main: bool,
) -> dict[str, bool]:
    """Return, for each directory with a file of the same name, whether all its frames agree."""
    by_file = group_by(frames, lambda frame: frame.file)
    results: dict[str, bool] = {}
    for path, file in source.files.items():
        if file.is_main == is_main and (in_file := by_file.get(path.rpartition("/")[2])):
            directory = dirname(path)
            is_same = all(agrees(frame, file) for frame in in_file)
            results[directory] = results.get(directory, True) and is_same
    return results


def _is_closure(frame: Frame) -> bool:
    return _CLOSURE.search(simplify_name(frame.function)) is not None


def _split_name(function: str) -> list[str]:
    """Split `example.com/api.(*Server[int]).handle` into the names after its package."""
    return re.findall(r"\w+", simplify_name(function)) or [""]


def _number_closure(name: str, line: int, file: FileOutline) -> str:
    """
    Return a closure's name with its number in its own function, such as `handle.func1`.

    Until Go 1.27, an inlined closure is counted among those of the function that inlines it.
    """
    literals = next((span.literals for span in file.functions if line in span.lines), ())
    fitting = [f"func{number}" for number, lines in enumerate(literals, 1) if line in lines]
    parts = name.split(".")
    if fitting and len(parts) > 1 and parts[1].startswith("func") and parts[1] not in fitting:
        parts[1] = fitting[0]
    return ".".join(parts)


def _select_nearest(directories: set[str], frame: Frame) -> set[str]:
    """Return the directories most like the one that a frame was built in, on another machine."""
    if len(directories) <= 1:
        return directories
    lengths = {directory: _count_common_suffix(directory, frame) for directory in directories}
    longest = max(lengths.values(), default=0)
    return {directory for directory, length in lengths.items() if length == longest}


def _count_common_suffix(directory: str, frame: Frame) -> int:
    """Return how many trailing components a source directory shares with a frame's."""
    ours, theirs = Path(directory).resolve().parts, PurePosixPath(frame.directory).parts
    same = [a == b for a, b in zip(reversed(ours), reversed(theirs), strict=False)]
    return [*same, False].index(False)
