"""Finds the inspected process that keeps a lease alive, and its part of the source."""

from collections.abc import Callable
from posixpath import dirname
from typing import NamedTuple

from lockdoctor.core.evidence.code import CodeDoubt
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.report.report import Report
from lockdoctor.lint.lookups import cached_method
from lockdoctor.processes.local.procfs import read_go_functions
from lockdoctor.processes.session_states import SessionStates
from lockdoctor.source.by_lint.locate import (
    Program,
    find_foreign_packages,
    index_functions,
    match_executable,
    match_stacks,
)
from lockdoctor.source.by_lint.session_map import SessionMap


class Owner(NamedTuple):
    """The process that keeps a lease alive, by the name of its dump, its PID, or both."""

    dump: str | None
    pid: int | None


class Owners:
    """The Go processes of a report, beside the source that they may have been built from."""

    def __init__(self, report: Report, source: SessionMap) -> None:
        self.source = source
        self.dumps = {dump.name: dump for dump in report.processes}
        processes = report.local_processes or ()
        self._locals = [
            process for process in processes if not (process.is_proxy or process.is_etcdctl)
        ]
        self.session_states = SessionStates(processes)
        self._foreign: dict[Owner, frozenset[str]] = {}
        self._functions: dict[Owner, Callable[[str, str], bool]] = {}

    def is_abandoned(self, lease: LeaseId) -> bool:
        """Return whether etcd's client library, not the user's code, left this lease behind."""
        return any(lease in process.abandoned_leases for process in self._locals)

    def find(self, lease: LeaseId) -> Owner | None:
        """Return the inspected process that owns a lease; None if none does or it was abandoned."""
        if self.is_abandoned(lease):
            return None
        local = next((process for process in self._locals if lease in process.leases), None)
        owner = Owner(next(iter(self.list_dumps(lease)), None), local.pid if local else None)
        return None if owner == (None, None) else owner

    def list_dumps(self, lease: LeaseId) -> tuple[str, ...]:
        """Return the names of the dumps that show a lease. Saved ones can be of one process."""
        dumps = self.dumps.items()
        return tuple(name for name, dump in dumps if lease in dump.counts.argument_values)

    @cached_method
    def match_program(self, owner: Owner) -> Program | CodeDoubt:
        """Return the part of the source that a process runs, or why that is unknown."""
        # An executable allows a stricter comparison than a dump.
        if owner.pid is not None and (functions := read_go_functions(owner.pid)):
            self._functions[owner] = index_functions(self.source, functions)
            program = match_executable(self.source, functions)
            if program is CodeDoubt.OTHER_SOURCE:
                self._foreign[owner] = find_foreign_packages(self.source, functions)
            return program
        if owner.dump is not None:
            return match_stacks(self.source, self.dumps[owner.dump].counts.waiting_frames)
        return CodeDoubt.NOT_COMPARED

    def list_foreign_packages(self, lease: LeaseId) -> frozenset[str]:
        """Return the source's Go directories that a lease's process is known not to contain."""
        if (owner := self.find(lease)) is None:
            return frozenset()
        if isinstance(program := self.match_program(owner), Program):
            return program.foreign_packages
        return self._foreign.get(owner, frozenset())

    def may_have(self, lease: LeaseId, path: str, function: str) -> bool:
        """Return False if a lease's process lacks the package or the function of a Go place."""
        if not path.endswith(".go") or (owner := self.find(lease)) is None:
            return True
        if dirname(path) in self.list_foreign_packages(lease):
            return False
        has_function = self._functions.get(owner)
        return not (function and has_function) or has_function(path, function)
