"""Lint rules for Go sessions that are never closed and leases that are never revoked."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cached_property

from tree_sitter import Node

from lockdoctor.lint.findings import (
    Cause,
    Fix,
    LintRule,
    NotAnalyzed,
    Related,
    Role,
    Severity,
    Violation,
)
from lockdoctor.lint.fixes import find_unlock, fix_session_leak, fix_unowned_session
from lockdoctor.lint.go.call_sites import OpeningCall
from lockdoctor.lint.go.closers import check_closer, closes_previous, find_closers
from lockdoctor.lint.go.control_flow import ExitKind
from lockdoctor.lint.go.dataflow import MAX_DEPTH
from lockdoctor.lint.go.module_locks import ModuleLocks
from lockdoctor.lint.go.packages import RELEASE_METHODS, Package, find_calls
from lockdoctor.lint.go.releases import is_acquire_name
from lockdoctor.lint.go.repetition import is_repeated, starts_pool
from lockdoctor.lint.go.resources import (
    Resource,
    find_keepalives,
    find_lease_handles,
    find_release_handles,
    find_sessions,
    is_cached,
    is_cached_by_key,
    is_closed_on_success,
    keeps_keys_alive,
    trace_paths,
    translate_to_caller,
)
from lockdoctor.lint.go.scopes import Function
from lockdoctor.lint.go.states import Fate, PathEnd
from lockdoctor.lint.go.syntax import called_name, get_field, node_text
from lockdoctor.lint.go.uses import Handle, outlives_function

_RELEASE_METHOD_NAME = re.compile(r"(?i)unlock|release|resign|free|abandon")
"""Matches the names of methods that are called only after a lock was acquired."""


@dataclass
class OwnershipAnalysis:
    """Follows each session and lease of a package to the code that should close it."""

    package: Package
    locks: ModuleLocks
    findings: list[Violation] = field(default_factory=list)
    not_followed: list[NotAnalyzed] = field(default_factory=list)
    """The sessions and leases whose fate is unknown, for example because they escape."""
    sessions: list[Resource] = field(default_factory=list)
    """The calls that create a session, directly or through a helper in the package."""
    _followed: set[tuple[Function, str, frozenset[Handle]]] = field(default_factory=set)
    _checked_closers: set[Function] = field(default_factory=set)

    def analyze(self) -> None:
        """Check every session and kept-alive lease in the package, and fill in `findings`."""
        leases = list(find_keepalives(self.package))
        todo = [*find_sessions(self.package), *leases]
        while todo:
            todo += self._check_resource(todo.pop())
        reported = {finding.place for finding in self.findings}
        for lease in leases:
            finding = lease.make_finding(
                LintRule.KEEP_ALIVE_NOT_STOPPED, Severity.WARNING, Cause.DISCARDED
            )
            if _is_channel_unread(lease) and finding.place not in reported:
                self.findings.append(finding)

    def _package_of(self, resource: Resource) -> Package:
        return self.package.module.package_of(resource.function.file)

    def _give_up(
        self, resource: Resource, reason: str = "is passed to code that is not followed"
    ) -> None:
        place = resource.place
        self.not_followed.append(NotAnalyzed(place, f"this {resource.kind} {reason}"))

    @cached_property
    def _releases_locks(self) -> bool:
        return any(called_name(call) in RELEASE_METHODS for _, call in self.package.lock_calls)

    @cached_property
    def _closes_client(self) -> bool:
        types, closes = self.locks.module.types, find_calls(self.package, "Close")
        methods = (types.find_method(call, function.file) for function, call in closes)
        return any(method and method.owner.etcd_name == "Client" for method in methods)

    def _check_resource(self, resource: Resource) -> list[Resource]:
        """Check one resource, and return the resources to check next in its function's callers."""
        package = self._package_of(resource)
        if resource.kind == "session" and package is self.package:
            self.sessions.append(resource)
        release = find_release_handles(package, resource)
        if release.ends_by_itself:
            self._check_until_context(resource, release.lasting_context)
            return []
        is_returned = any(
            handle.root.isdigit() and handle.kind == "session" for handle in resource.caller_handles
        )
        is_result = resource.kind == "session" and (resource.source is None or is_returned)
        if is_result and node_text(resource.target) == "_":
            self._report(resource, Cause.DISCARDED, Severity.ERROR)
            return []
        ends = trace_paths(package, resource, release.handles, package.lock_calls_by_step)
        return self._check_path_ends(resource, ends)

    def _check_until_context(self, resource: Resource, context: Handle | None) -> None:
        """Check a resource that ends with a context. If that one lasts, what is left piles up."""
        function, package = resource.function, self._package_of(resource)
        handles = [*filter(None, [context]), *find_lease_handles(resource)]
        ends = trace_paths(package, resource, handles, package.lock_calls_by_step)
        if any(end.fate is not Fate.CLOSED for end in ends):
            self._give_up(resource, "ends with a context")
        if context is None or function.is_main or _may_cancel(function, context):
            return
        leaks = [
            end for end in ends if end.fate is Fate.LEAKED and end.step.exit_kind is ExitKind.RETURN
        ]
        if resource.kind == "lease":
            self._report_each_call(resource, leaks)
            return
        # A function that neither closes nor unlocks on success may mean the session to last until
        # its context ends. Only an attempt that did not get the lock has no use for it then.
        holds = self.locks.holds_in(function)
        unlocks = holds and not any(hold.is_kept for hold in holds)
        is_done = is_closed_on_success(ends) or (unlocks and not keeps_keys_alive(resource))
        leaks = [end for end in leaks if not _is_after_cancellation(end)]
        failed = [end for end in leaks if end.state.failed_call and not end.state.is_locked]
        if reported := leaks if is_done else failed:
            rule = LintRule.LOCK_ERROR_LEAVES_SESSION if failed else LintRule.SESSION_NOT_CLOSED
            fix = fix_session_leak(self.locks, resource, ends, reported)
            exits = resource.related_exits(end.step for end in reported)
            self._report(resource, Cause.UNTIL_CONTEXT, Severity.WARNING, exits, rule, fix)

    def _report_each_call(self, lease: Resource, ends: list[PathEnd]) -> bool:
        """Report a keepalive that each call leaves running, unless it is a registration."""
        function = lease.function
        if all(end.is_error for end in ends) or not any(
            called_name(call) == "Grant" for call in function.calls
        ):
            return False
        if not is_repeated(self.locks.module, lease):
            return False
        rule = LintRule.KEEP_ALIVE_NOT_STOPPED
        self.findings.append(lease.make_finding(rule, Severity.WARNING, Cause.EACH_CALL))
        return True

    def _check_path_ends(self, resource: Resource, ends: list[PathEnd]) -> list[Resource]:
        """Report the worst outcome of a resource's paths, or return the callers to check next."""
        if resource.kind == "lease":  # one for each name is as bounded as one for the process
            ends = [end for end in ends if not is_cached_by_key(resource, end)]
        by_fate = {fate: [end for end in ends if end.fate is fate] for fate in Fate}
        is_foreign = self._package_of(resource) is not self.package
        if is_foreign and not self._is_short_lived(resource, ends):
            return []
        harmful = [end for end in by_fate[Fate.LEAKED] if _is_harmful(resource, end)]
        reopened = by_fate[Fate.REOPENED]
        if starts_pool(self.locks.module, resource):
            # Workers exclude each other only with a session each, and all end with the function.
            reopened = [end for end in reopened if not end.is_deferred]
        if reopened and not closes_previous(self._package_of(resource), resource):
            why = Cause.DEFERRED_IN_LOOP if reopened[0].is_deferred else Cause.NEXT_ITERATION
            self._report(resource, why, Severity.ERROR, rule=LintRule.REPEATED_SESSION)
        elif leaks := harmful or self._find_leaks_on_failure(resource, by_fate[Fate.STORED]):
            self._report_leaks(resource, ends, leaks)
            self._check_release_too(resource, by_fate[Fate.STORED])
        elif resource.kind == "lease" and self._report_each_call(resource, by_fate[Fate.LEAKED]):
            return []
        elif by_fate[Fate.ESCAPED]:
            self._give_up(resource)
        elif by_fate[Fate.STORED]:
            return self._check_stored(resource, by_fate[Fate.STORED])
        return []

    def _is_short_lived(self, resource: Resource, ends: list[PathEnd]) -> bool:
        """
        Return whether a session from another package is meant to end with its function.

        Most are created once, in a store or a client, and last as long as the process.
        """
        holds = self.locks.holds_in(resource.function)
        return (
            resource.function.serves_request
            or any(end.fate is Fate.CLOSED for end in ends)
            or any(hold.is_released for hold in holds)
        )

    def _find_leaks_on_failure(
        self, resource: Resource, stored_ends: list[PathEnd]
    ) -> list[PathEnd]:
        """
        Return the error paths that leave a session in a field that only a release closes.

        A caller that failed to acquire the lock will not call Unlock, so that session leaks.
        """
        failed = [end for end in stored_ends if end.is_error]
        handles = {handle for end in failed for handle in end.surviving_handles}
        if not handles or resource.source is not None or not all(handle.path for handle in handles):
            return []
        closers, escapes = find_closers(self._package_of(resource), handles)
        others = [closer for closer in closers if "NewSession(" not in node_text(closer.node)]
        only_release_closes = others and all(
            _RELEASE_METHOD_NAME.search(closer.name) for closer in others
        )
        return failed if only_release_closes and not escapes else []

    def _check_stored(self, resource: Resource, stored_ends: list[PathEnd]) -> list[Resource]:
        """Check a resource that outlives its function, and return the callers to check next."""
        handles = {handle for end in stored_ends for handle in end.surviving_handles}
        field_handles = {handle for handle in handles if handle.path}
        if field_handles and field_handles == handles and resource.source is None:
            acquirer = resource if self._is_opened_per_lock(resource) else None
            closers, escapes = find_closers(self.package, field_handles, acquirer)
            if escapes:
                self._give_up(resource)
            elif not closers:
                self._report_stored(resource, stored_ends, is_per_lock=acquirer is not None)
                return []
            severity = self._rate_release(resource) if acquirer else Severity.WARNING
            for function in closers - self._checked_closers:
                self.findings += check_closer(self.package, function, field_handles, severity)
            self._checked_closers |= closers
        is_shared = any(is_cached_by_key(resource, end) for end in stored_ends) or is_cached(
            resource
        )
        if is_shared and any(handle.root.isdigit() for handle in handles):
            return []  # each caller gets the same one, and must not close it
        all_handles = {handle for end in stored_ends for handle in end.state.handles}
        return list(self._follow_to_callers(resource, all_handles))

    def _check_release_too(self, resource: Resource, stored_ends: list[PathEnd]) -> None:
        """Check a helper's release as well: a leak on its error paths must not hide that one."""
        handed_out = [end for end in stored_ends if not end.is_error]
        if handed_out and self._is_opened_per_lock(resource):
            self._check_stored(resource, handed_out)

    def _is_opened_per_lock(self, resource: Resource) -> bool:
        """Return whether a lock helper opens this session anew for each lock that it hands out."""
        helper = self.locks.helpers.get(resource.function)
        return (
            resource.kind == "session"
            and helper is not None
            and helper.hold.acquisition.kind != "Election"
            and not is_cached(resource)
        )

    def _rate_release(self, session: Resource) -> Severity:
        """Return how severe it is that a helper's release leaves its session open."""
        is_bounded = self.locks.helpers[session.function].hold.ends_by_itself
        return Severity.WARNING if is_bounded else Severity.ERROR

    def _follow_to_callers(self, resource: Resource, handles: set[Handle]) -> Iterator[Resource]:
        """Yield the resource as seen from each call of the function that hands it to its caller."""
        function = resource.function
        key = (function, resource.kind, frozenset(handles))
        if (
            function.node.type == "func_literal"
            or resource.hops > MAX_DEPTH
            or key in self._followed
        ):
            return
        self._followed.add(key)
        module = self.locks.module
        for caller, call in module.find_callers(function):
            is_foreign = module.package_of(caller.file) is not self.package
            if not caller.file.is_reported or (
                is_foreign and not self._crosses_packages(resource, handles, caller, call)
            ):
                continue
            translated = (translate_to_caller(handle, call, function) for handle in handles)
            caller_handles = tuple(sorted(filter(None, translated)))
            if caller_handles:
                index = next(
                    (int(handle.root) for handle in caller_handles if handle.root.isdigit()), 0
                )
                source, hops = resource.source or resource, resource.hops + 1
                yield Resource(
                    call, caller, index, source, resource.kind, caller_handles, resource, hops=hops
                )

    def _crosses_packages(
        self, resource: Resource, handles: set[Handle], caller: Function, call: Node
    ) -> bool:
        """Return whether to follow a session to a caller in another package: one that locks."""
        holds = self.locks.holds_in(caller)
        if resource.kind != "session" or not holds:
            return False
        function = resource.function
        if any(
            outlives_function(handle, function) and not handle.root.isdigit() for handle in handles
        ):
            return False  # the helper keeps the session too, and may share it between callers
        # The lock rule covers a helper whose release closes the session too.
        helper = self.locks.helpers.get(resource.function)
        return helper is None or not (
            helper.closes_session and any(hold.call == call for hold in holds)
        )

    def _report_leaks(self, resource: Resource, ends: list[PathEnd], leaks: list[PathEnd]) -> None:
        """Report the paths that leak a resource, choosing the rule and severity that fit them."""
        function = resource.function
        # A leak at process exit lasts only until the lease expires, so it is just a note.
        lasting = (
            []
            if function.is_main
            else [end for end in leaks if end.step.exit_kind is not ExitKind.EXIT]
        )
        severity = Severity.ERROR if lasting else Severity.NOTE
        rule = LintRule.SESSION_NOT_CLOSED
        why = Cause.RETURNS if lasting else Cause.EXITS
        if lasting and function.serves_request:
            rule, why = LintRule.REPEATED_SESSION, Cause.REQUEST
        elif lasting and all(end.state.failed_call for end in lasting):
            rule = LintRule.LOCK_ERROR_LEAVES_SESSION
        elif lasting and self._is_registration(resource, ends):
            severity = Severity.WARNING
        exits = [end.step for end in lasting or leaks]
        role = Role.LEAVES if lasting or function.is_main else Role.EXITS
        returns = any(end.step.exit_kind is not ExitKind.EXIT for end in leaks)
        has_fix = resource.kind == "session" and returns
        fix = fix_session_leak(self.locks, resource, ends, lasting or leaks) if has_fix else None
        self._report(resource, why, severity, resource.related_exits(exits, role), rule, fix)

    def _is_registration(self, resource: Resource, ends: list[PathEnd]) -> bool:
        """Return whether a session that every path drops may be meant to keep keys alive."""
        return (
            resource.kind == "session"
            and keeps_keys_alive(resource)
            and all(end.fate is Fate.LEAKED for end in ends)
            and not self.locks.holds_in(resource.function)
        )

    def _report_stored(self, resource: Resource, ends: list[PathEnd], *, is_per_lock: bool) -> None:
        """Report a session in a field that nothing closes; a warning if the package unlocks."""
        if resource.kind == "lease":
            if is_acquire_name(resource.function.name):  # else a registration, made once
                self._report_each_call(resource, ends)
            return
        if is_per_lock:
            unlock = find_unlock(self.locks, self.package, resource.function)
            places = [unlock.place] if unlock else []
            fix = fix_unowned_session(self.locks, resource, [end for end in ends if end.is_error])
            related = tuple(Related(place, Role.RELEASED) for place in places)
            self._report(
                resource, Cause.NOT_IN_RELEASE, self._rate_release(resource), related, fix=fix
            )
            return
        if not self._releases_locks and self._closes_client:
            return
        severity = Severity.WARNING if self._releases_locks else Severity.NOTE
        stored = (Related(resource.place, Role.STORED),)
        fix = fix_unowned_session(self.locks, resource, [])
        self._report(resource, Cause.STORED, severity, stored, fix=fix)

    def _report(
        self,
        resource: Resource,
        why: Cause,
        severity: Severity,
        related: tuple[Related, ...] = (),
        rule: LintRule = LintRule.SESSION_NOT_CLOSED,
        fix: Fix | None = None,
    ) -> None:
        """Add a finding. For a lease, a lease rule is used."""
        call: OpeningCall = resource
        if resource.kind == "lease":
            is_granted = resource.source is None and resource.function.file.has_call("Grant")
            rule = LintRule.LEASE_NOT_REVOKED if is_granted else LintRule.KEEP_ALIVE_NOT_STOPPED
            why, call = Cause.DEFAULT, resource.source or resource
        self.findings.append(call.make_finding(rule, severity, why, related, fix))


def _is_harmful(resource: Resource, end: PathEnd) -> bool:
    """
    Return whether a path that leaves a resource open does any harm.

    At process exit only a held lock matters, because it blocks others until the lease expires. A
    lease that is kept alive after a successful return is a service registration, unless a request
    handler created it. A panic ends the process, and the keepalive with it.
    """
    function = resource.function
    if function.is_main or end.step.exit_kind is ExitKind.EXIT:
        return end.state.is_locked
    if resource.kind != "lease" or function.serves_request:
        return True
    return not end.succeeds and end.step.exit_kind is not ExitKind.PANIC


def _may_cancel(function: Function, context: Handle) -> bool:
    """Return whether a function calls something like `w.stop()`, which may end `w.ctx`."""
    pattern = rf"(?<![\w.]){re.escape(context.root)}\.\w*(?i:cancel|stop|close)\w*\("
    return re.search(pattern, node_text(function.node)) is not None


def _is_after_cancellation(end: PathEnd) -> bool:
    """Return whether a path returns because a context has ended, which ends its session too."""
    branch = end.step.node.parent if end.step.node is not None else None
    while branch is not None and not branch.type.endswith(("if_statement", "_case")):
        branch = branch.parent
    test = get_field(branch, "condition") or get_field(branch, "value")
    return re.search(r"\.Canceled|\.Err\(\)", node_text(test)) is not None


def _is_channel_unread(keepalive: Resource) -> bool:
    """Return whether the response channel that KeepAlive returns is never read."""
    target, parent = keepalive.target, keepalive.call.parent
    if target is None:
        return parent is not None and parent.type == "expression_statement"
    name = node_text(target)
    uses = [use for use in keepalive.function.find_uses(name) if use != target]
    return name == "_" or (
        target.type == "identifier"
        and keepalive.function.file.enclosing_function(target) is keepalive.function
        and all(
            node_text(get_field(use.parent and use.parent.parent, "left")) == "_" for use in uses
        )
    )
