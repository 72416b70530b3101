"""Describes the calls that acquire a lock outside any helper: their names, and how they leak."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from itertools import islice

from tree_sitter import Node

from lockdoctor.core.report.code_list import FunctionId
from lockdoctor.lint.engine import Analysis
from lockdoctor.lint.findings import SESSION_LEAK_RULES, Cause, LintRule, Place, Violation
from lockdoctor.lint.go.edits import find_loop, find_statement, first_line, last_line
from lockdoctor.lint.go.holds import CriticalSection
from lockdoctor.lint.go.scopes import Function, GoFile
from lockdoctor.lint.go.syntax import get_field, list_arguments, node_text
from lockdoctor.lint.lock_names.name_flow import NameFlow
from lockdoctor.lint.lock_names.name_patterns import ANY_NAME
from lockdoctor.lint.lock_names.name_text import Names, limit_names
from lockdoctor.lint.lookups import group_by
from lockdoctor.source.by_lint.go_releases import describe_release
from lockdoctor.source.by_lint.session_map import Acquisition, CallerSite, LockLeak

_MAX_CHAINS = 64
"""A call with more ways through its helpers than this can also lock any name."""


@dataclass
class LockCallers:
    """The acquisitions in a source tree, each with the helpers that it goes through."""

    analysis: Analysis

    @cached_property
    def sites(self) -> list[CriticalSection]:
        """Every acquisition that is part of a program, in helpers too."""
        holds = (hold for hold in self.analysis.locks.holds if not hold.function.file.is_test)
        return sorted(holds, key=lambda hold: hold.place)

    @cached_property
    def outermost_sites(self) -> list[CriticalSection]:
        """The acquisitions of locks that no callers stand for."""
        sites = (site for site in self.sites if not self._has_callers(site))
        return [site for site in sites if site.acquisition.kind != "Election"]

    def describe_callers(self) -> Iterator[CallerSite]:
        """Yield each acquisition in Go that no callers stand for, and each lock in Python."""
        module = self.analysis.module
        flow = NameFlow(module)
        for site in self.outermost_sites:
            yield CallerSite(
                place=site.place,
                function=site.function.name,
                names=tuple(self.find_names(site, flow)),
                release=site.release_name or "releasing it",
                is_released=site.is_released,
                is_checked=all(map(self._is_checked, self._list_links(site))),
                has_other_backends=module.has_several_backends(site.call, site.function.file),
                shares_session=bool(site.shares_session) and not self._runs_once(site),
                owns_session=site.shares_session is False,
                leak=self._find_leak(site),
                release_fact=describe_release(self.analysis.locks, site),
                held_lines=_find_held_lines(site),
            )
        for lock in sorted(self.analysis.python_locks, key=lambda lock: lock.place):
            place = lock.acquired_at or lock.place
            found = self._findings.get((place, LintRule.LOCK_NOT_RELEASED))
            is_followed = self.analysis.lock_calls[Place(place.file, lock.place.line)]
            is_checked = is_followed and place not in self._ignored_places
            # Only a helper that can leak is shown for a name that it does not spell out.
            helper, texts = lock.parameter if found else None, self.analysis.python_texts
            passed = {name for text in texts for name in helper.list_names(text)} if helper else ()
            yield CallerSite(
                place=place if found else lock.place,
                function=lock.function or "<module>",  # as in a traceback
                names=(lock.name,),
                passed_names=frozenset(passed or [ANY_NAME]),
                release="releasing it",
                is_released=is_checked and not found,
                is_checked=is_checked,
                leak=LockLeak(found, found) if found else None,
                release_fact=lock.release_fact,
            )

    def list_helpers(self) -> Iterator[FunctionId]:
        """Yield each function that only acquires a lock for its callers."""
        return (site.function.id for site in self.sites if self._has_callers(site))

    def list_acquisitions(self) -> Iterator[Acquisition]:
        """Yield the lines of each lock call, of its retry loop, and of what leads to the first."""
        seen: set[Function] = set()
        for site in self.sites:
            function, loop = site.function, find_loop(site.call, site.function)
            # A loop that releases the lock also does the work.
            is_retry = loop is not None and (site.release_name or "Unlock") not in node_text(loop)
            node = loop if loop is not None and is_retry else site.call
            first = (node if function in seen else function.node).start_point.row + 1
            seen.add(function)
            lines = range(first, node.end_point.row + 2)
            yield Acquisition(site.place.file, lines, function is not function.outermost)

    def _has_callers(self, site: CriticalSection) -> bool:
        """Return whether a call is in a helper whose callers, if it has any, are sites too."""
        locks, helper = self.analysis.locks, site.function.outermost
        return locks.is_in_helper(site) and (
            helper in locks.called_helpers or self.is_followed(helper)
        )

    def _is_checked(self, site: CriticalSection) -> bool:
        is_ignored = site.place in self._ignored_places
        # A helper outside the directory of --source gets no findings. Its callers do.
        default = self.analysis.locks.is_in_helper(site)
        return self.analysis.lock_calls.get(site.place, default) and not is_ignored

    def find_names(self, site: CriticalSection, flow: NameFlow) -> Names:
        """Return the names that a call can lock through any of its helpers."""
        chains = list(islice(self._list_chains(site), _MAX_CHAINS + 1))
        names = [
            name
            for chain in chains[:_MAX_CHAINS]
            for name in flow.find_names([(link.function, link.call) for link in chain])
        ]
        return limit_names([*names, ANY_NAME] if len(chains) > _MAX_CHAINS else names)

    def is_followed(self, helper: Function) -> bool:
        """Return whether every call of a helper that a program here can make is a known site."""
        module, name = self.analysis.module, helper.name
        home = module.package_of(helper.file)
        # If the source calls none of a package's helpers, a dependency probably does.
        if all(
            module.package_of(called.file) is not home
            for called in self.analysis.locks.called_helpers
        ):
            return False
        is_exported = name[:1].isupper()
        if is_exported and not any(package.name == "main" for package in module.packages.values()):
            return False
        packages = module.packages.values() if is_exported else [home]
        return not any(
            self._may_be_unknown_call(file, mention, helper)
            for package in packages
            for file in package.files
            if not file.is_test
            for mention in file.find_nodes(re.escape(name.encode()) + rb"\b")
        )

    def _may_be_unknown_call(self, file: GoFile, mention: Node, helper: Function) -> bool:
        """Return whether a name may refer to a helper, although it is no known site."""
        use = mention.parent if mention.type == "field_identifier" else mention
        if use is None or use.parent is None or node_text(mention) != helper.name:
            return False
        if use.type not in {"identifier", "selector_expression"} or use.parent == helper.node:
            return False
        call = use.parent if get_field(use.parent, "function") == use else None
        if call in self._calls:
            return False
        if call is not None and len(list_arguments(call)) != len(helper.parameter_names):
            return False
        module, operand = self.analysis.module, get_field(use, "operand")
        home = module.package_of(helper.file)
        if operand is None:
            return not helper.receiver_type and module.package_of(file) is home
        if module.types.is_package_name(operand, file):
            return module.import_package(file, node_text(operand)) is home
        # A method value may be the helper, and so may a call on a value of unknown type.
        return call is None or module.types.type_of(operand, file) is None

    @cached_property
    def _calls(self) -> set[Node]:
        return {site.call for site in self.sites}

    @cached_property
    def _sites_by_helper(self) -> dict[Function, list[CriticalSection]]:
        return group_by(self.sites, lambda site: site.function.outermost)

    @cached_property
    def _findings(self) -> dict[tuple[Place, LintRule], Violation]:
        findings = (*self.analysis.findings, *self.analysis.superseded)
        return {(finding.place, finding.rule): finding for finding in findings}

    @cached_property
    def _ignored_places(self) -> set[Place]:
        ignored = (entry.finding for entry in self.analysis.ignored)
        return {finding.place for finding in ignored if finding.rule in SESSION_LEAK_RULES}

    def _list_chains(self, *outer: CriticalSection) -> Iterator[tuple[CriticalSection, ...]]:
        """Yield each way from a call through its helpers to etcd's own Lock."""
        if not outer[-1].helpers:
            yield outer
        for site in self._list_inner(outer[-1]):
            if site not in outer:
                yield from self._list_chains(*outer, site)

    def _list_links(self, site: CriticalSection) -> list[CriticalSection]:
        """Return a call, and each acquisition in the helpers that it goes through."""
        links, todo = dict[CriticalSection, None](), [site]
        while todo:
            if (link := todo.pop()) not in links:
                links[link] = None
                todo += reversed(self._list_inner(link))
        return list(links)

    def _list_inner(self, site: CriticalSection) -> list[CriticalSection]:
        return [
            inner
            for helper in site.helpers
            for inner in self._sites_by_helper.get(helper.function, ())
        ]

    def _runs_once(self, site: CriticalSection) -> bool:
        """Return whether a call is the only one, and is made once, as by a leader at startup."""
        if sum(not self.analysis.locks.is_in_helper(other) for other in self.sites) > 1:
            return False
        function, node = site.function.outermost, site.call
        for _ in range(len(self.sites) + 3):
            is_in_loop = find_loop(node, function) is not None
            if is_in_loop or function.is_main:
                return not is_in_loop
            callers = list(self.analysis.module.find_callers(function))
            if len(callers) != 1:
                return False
            function, node = callers[0][0].outermost, callers[0][1]
        return False

    def _find_leak(self, site: CriticalSection) -> LockLeak | None:
        """Return the finding that can leave a call's lock held: its own, or else a helper's."""
        links = self._list_links(site)
        for link in links:
            found = self._findings.get((link.place, LintRule.LOCK_NOT_RELEASED))
            if not link.releases and link.own_session:
                # After `NewMutex(s, name).Lock(ctx)`, only closing the session releases the lock.
                place = link.own_session.place
                found = self._findings.get((place, LintRule.SESSION_NOT_CLOSED))
                found = found or self._findings.get((place, LintRule.REPEATED_SESSION))
            if found is not None:
                return LockLeak(found, self._find_fix(found), is_in_helper=link is not site)
        failed_releases = [
            found
            for found in self.analysis.findings
            if found.rule is LintRule.CANCELED_RELEASE or found.cause is Cause.SKIPPED
        ]
        helper_files = {link.place.file for link in links if link is not site}
        for found in failed_releases:
            if found.function_id == site.function.id:
                return LockLeak(found, found)
        in_helpers = [found for found in failed_releases if found.place.file in helper_files]
        if not in_helpers:
            return None
        callers = {other.function.id for other in self.sites if other not in links}
        for found in in_helpers:
            if found.function_id not in callers:
                return LockLeak(found, found, is_in_helper=True)
        return None

    def _find_fix(self, leak: Violation) -> Violation:
        """Return the finding that lint reports for a leak, so that both print the same fix."""
        if leak not in self.analysis.superseded:
            return leak
        reported = (
            found
            for found in self.analysis.findings
            if found.rule in SESSION_LEAK_RULES
            if found.function_id == leak.function_id
            if found.literal_line in (None, leak.literal_line)
        )
        return next(reported, leak)


def _find_held_lines(site: CriticalSection) -> range:
    # `withLock(name, work)` runs the jobs of every family. Only its caller tells them apart.
    if any(site.function.find_calls(name) for name in site.function.parameter_names):
        return range(0)
    # A release that is deferred, in a literal, or past a statement's first line may not have run.
    release = re.compile(rf"(?!defer |go |.*\bfunc\().*\b{site.release_name or 'Unlock'}\(")
    statement = find_statement(site.call).next_named_sibling
    while statement is not None and not release.match(node_text(statement)):
        statement = statement.next_named_sibling
    last = first_line(statement) if statement else last_line(site.function.node)
    return range(first_line(site.call), last + 1)
