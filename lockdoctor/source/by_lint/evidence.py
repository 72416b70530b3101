"""Use lint's analysis of --source to find the calls behind suspected lock and session leaks."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property, partial
from posixpath import dirname

from msgspec.structs import replace

from lockdoctor.core.evidence.code import (
    CodeDoubt,
    CodeUndecided,
    CreatorState,
    DumpUse,
    LeakingCode,
    StillRunning,
)
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.keys import OtherKeys
from lockdoctor.core.evidence.leads import CodeCallers, CodeLead, SharedSession
from lockdoctor.core.evidence.process_data import (
    MIN_KEYLESS_LEASES,
    SessionCreator,
    SessionState,
)
from lockdoctor.core.evidence.processes import ProcessSessions
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import CONTENDED_KINDS, Kind, Lock, LockId, Recipe
from lockdoctor.core.model.verdict import (
    SESSION_LEAKS,
    Confidence,
    Verdict,
    VerdictKind,
    first_evidence,
)
from lockdoctor.core.report.code_list import CodeList, ListedStack, StackBasis
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.lint.findings import Violation
from lockdoctor.lint.lock_names.name_patterns import constant
from lockdoctor.lint.lookups import group_by
from lockdoctor.processes.local.script_name import language_of_program
from lockdoctor.source.by_lint.call_list import (
    list_lock_code,
    list_session_code,
    rank_session_leaks,
)
from lockdoctor.source.by_lint.leads import NameMatches, find_session_lead
from lockdoctor.source.by_lint.locate import Program
from lockdoctor.source.by_lint.owners import Owner, Owners
from lockdoctor.source.by_lint.session_map import CallerSite, SessionMap
from lockdoctor.source.by_lint.trace import CodeAnswer, SessionTracer, trace_leftover
from lockdoctor.source.tree import Holder

_LOCK_VERDICTS = frozenset(
    {
        VerdictKind.LEAKED_LOCK,
        VerdictKind.SUSPECTED_LEAK,
        VerdictKind.STALLED_HOLDER,
        VerdictKind.UNDETERMINED,
    }
)

MAX_CALLS = 3
"""The maximum number of leaking calls to list for a verdict. The most frequent are kept."""

MIN_OTHER_SESSIONS = 2
"""A lock is likely leaked if the call that acquired it leaked at least this many other sessions."""

MIN_RELEASES = 3
"""After this many releases, assume that a lock is not meant to be held for a process's lifetime."""


def find_holder(lock: LockReport, report: Report, owners: Owners | None) -> Holder:
    """Return the holder's language and program, as far as any run has found its process."""
    lease = lock.lock.keys[0].lease_id if lock.lock.keys else NO_LEASE
    holder = _identify_process(lease, report)
    if owners is None:
        return holder
    return holder._replace(foreign_packages=owners.list_foreign_packages(lease))


def _identify_process(lease: LeaseId, report: Report) -> Holder:
    for process in report.local_processes or ():
        if lease in process.leases:  # read from the memory of a Go client
            return Holder() if process.is_etcdctl else Holder("Go")
        if lease in process.reply_leases:
            return Holder(language_of_program(process.program), process.script or "")
    seen = report.seen_holders.get(lease)
    return Holder(language_of_program(seen.program), seen.script) if seen else Holder()


def match_name(lock: Lock, callers: Iterable[CallerSite]) -> NameMatches:
    """Return the calls that could have acquired a lock, judging by its name and key layout."""
    name = lock.name.decode(errors="replace")
    if lock.recipe is Recipe.GO_MUTEX:
        return NameMatches([site for site in callers if site.place.file.endswith(".go")], name)
    matches = match_python_name(lock, callers)
    # A call without a leak that fits every name, such as `client.lock(name)`, says nothing.
    return matches if matches.can_leak or matches.is_name_spelled else NameMatches((), name)


def match_python_name(lock: Lock, callers: Iterable[CallerSite]) -> NameMatches:
    """Return the Python calls that fit a lock; none if its key is not a Python client's."""
    name = lock.name.decode(errors="replace")
    is_python = lock.recipe is Recipe.PYTHON_ETCD3 or lock.layout == "etcd3gw"
    sites = [site for site in callers if is_python and site.place.file.endswith(".py")]
    # python-etcd3 and etcd3gw prepend /locks/ to each name, unless the program sets another prefix.
    given = name.removeprefix("/locks/")
    # A helper may have callers outside the source, so only a call with this name rules it out.
    if any(constant(given) in {*site.names, *site.passed_names} for site in sites):
        sites = [
            site for site in sites if any(pattern.matches(given) for pattern in site.passed_names)
        ]
    return NameMatches(sites, given, prefix_bytes=len(name) - len(given))


def find_holder_verdict(lock: LockReport) -> Verdict | None:
    """Return the verdict to attach code evidence to; None if the lock is free or not suspected."""
    if lock.lock.holder is None or lock.lock.kind is not Kind.LOCK:
        return None
    return next((verdict for verdict in lock.verdicts if verdict.kind in _LOCK_VERDICTS), None)


def replace_verdict(lock: LockReport, old: Verdict, new: Verdict) -> LockReport:
    return replace(lock, verdicts=tuple(new if other is old else other for other in lock.verdicts))


def add_lint_evidence(report: Report, owners: Owners) -> Report:
    """Return the report with each suspected lock and session leak traced to the source."""
    tracer = _ReportTracer(report, owners)
    # The result depends on each lock's lease, so equivalent locks can no longer share one report.
    # `all_locks` expands the groups, and each lock becomes a group of its own.
    locks = tuple(map(tracer.trace_lock, report.all_locks))
    session_verdicts = tuple(map(tracer.trace_sessions, report.session_verdicts))
    return replace(
        report,
        lock_groups=locks,
        session_verdicts=session_verdicts,
        lock_code={
            key: listed
            for key, listed in tracer.lock_lists.items()
            if listed.places or listed.stacks
        },
        session_code=tracer.list_session_code(session_verdicts),
    )


def find_leaking_code(
    sessions: Iterable[tuple[SessionCreator | None, Lock | None]], source: SessionMap
) -> list[LeakingCode]:
    """
    Return the calls that left sessions open when their program ended, most frequent first.

    Args:
        sessions: The goroutine that created each, and its last lock, as far as they are known.
    """
    program = Program(source.sites, source.callers, source.other_leaks, source.files)
    return _rank_calls(
        trace_leftover(program, creator, _rule_out_leaks(lock, source))
        for creator, lock in sessions
    )


def _rule_out_leaks(lock: Lock | None, source: SessionMap) -> set[Violation]:
    """Return the findings in the functions and programs that acquire only other locks."""
    if lock is None or lock.kind not in CONTENDED_KINDS:
        return set()

    def list_functions(sites: Sequence[CallerSite]) -> set[tuple[str, str]]:
        calls: list[CallerSite | Violation] = [site.leak.cause for site in sites if site.leak]
        return {(call.place.file, call.function) for call in (*calls, *sites)}

    fitting = list_functions([match.site for match in match_name(lock, source.callers)])
    # A function that shares its session may have created it for this lock too.
    others = [site for site in source.callers if site.leak or not site.shares_session]
    functions = list_functions(others) - fitting
    foreign = source.find_other_programs({dirname(file) for file, _ in fitting})
    return {
        leak
        for leak in source.leaks
        if (leak.place.file, leak.function) in functions or dirname(leak.place.file) in foreign
    }


def _rank_calls(answers: Iterable[CodeAnswer | None]) -> list[LeakingCode]:
    """
    Merge the results that point to the same call, and return the most frequent calls first.

    Calls that were only guessed are returned only if no stack trace points to any call.
    """
    leaks = (answer for answer in answers if isinstance(answer, LeakingCode))
    by_call = group_by(leaks, lambda code: (code.file, code.line))
    calls = [
        replace(
            max(same, key=lambda code: (code.sessions, code.creator is CreatorState.RETURNED)),
            sessions=sum(code.sessions for code in same),
        )
        for same in sorted(by_call.values(), key=len, reverse=True)
    ]
    return ([call for call in calls if call.sessions] or calls)[:MAX_CALLS]


def _is_often_released(lock: LockReport) -> bool:
    return (lock.record.released if lock.record else lock.activity.releases) >= MIN_RELEASES


def _find_leads(
    lock: LockReport, verdict: Verdict, matches: NameMatches, answer: CodeAnswer | None
) -> Iterator[Evidence]:
    """Yield the calls that match a lock's name, unless its process gave better evidence."""
    is_leaking = verdict.kind is VerdictKind.LEAKED_LOCK or _is_often_released(lock)
    lead, shared = matches.find_lead(is_leaking=is_leaking), matches.find_shared_session()
    if isinstance(lead, CodeCallers) and lock.waits_for and lock.waits_for.is_likely_cause:
        lead = replace(lead, is_holder_waiting=True)
    if _says_more(lead, answer, is_shared=shared is not None):
        yield from (lead, shared) if shared else (lead,)


def _says_more(lead: CodeLead | CodeCallers, answer: CodeAnswer | None, *, is_shared: bool) -> bool:
    """
    Return whether a lead from the source alone is worth showing next to `answer`.

    `answer` is the result of tracing the holder's process. The lead must add information to it, and
    must not contradict it.
    """
    if isinstance(lead, CodeCallers) and not lead.callers:
        return False
    if answer is None:
        return True
    if isinstance(answer, CodeUndecided) and answer.why is CodeDoubt.OTHER_SOURCE:
        return False
    # The goroutine that created a shared session need not be the one that holds the lock.
    if is_shared or not isinstance(answer, CodeUndecided):
        return is_shared and not isinstance(answer, LeakingCode)
    return isinstance(lead, CodeLead) or answer.why is not CodeDoubt.HANDED_ON


class _ReportTracer:
    """Traces a report's leases to lines of source code, using their processes or lock names."""

    def __init__(self, report: Report, owners: Owners) -> None:
        self._report, self._source, self._owners = report, owners.source, owners
        self.lock_lists: dict[LockId, CodeList] = {}
        """The places for each lock that has been traced."""

    def trace_lock(self, lock: LockReport) -> LockReport:
        """Return the lock's report with the code that acquired the lock added to its verdict."""
        holder, verdict = lock.lock.holder, find_holder_verdict(lock)
        if holder is None or verdict is None or self._owners.is_abandoned(holder.lease_id):
            return lock
        owner = self._owners.find(holder.lease_id)
        traced, answer = verdict, None
        if owner is not None:
            traced, answer = self._trace_holder(lock, verdict, owner, holder.lease_id)
        callers = self._select_callers(owner, holder.lease_id)
        process = find_holder(lock, self._report, self._owners)
        may_have = partial(self._owners.may_have, holder.lease_id)
        callers = [
            site
            for site in callers
            if process.may_contain(site.place.file)
            # A shared session keeps `revoke` from ending the lease, so no name may rule it out.
            if site.shares_session or may_have(site.place.file, site.function)
        ]
        matches = match_name(lock.lock, callers)
        leads = _find_leads(lock, verdict, matches, answer)
        # Avoid duplicates: the history may already have added the same shared-session evidence.
        traced = traced.with_evidence(*(lead for lead in leads if lead not in traced.evidence))
        lock = replace_verdict(lock, verdict, traced)
        stack = self._find_stack(lock, owner, holder.lease_id, answer)
        leak = first_evidence([traced], LeakingCode) or first_evidence([traced], CodeLead)
        self.lock_lists[lock.lock.id] = list_lock_code(matches, answer, stack, self._source, leak)
        return lock

    def _find_stack(
        self, lock: LockReport, owner: Owner | None, lease: LeaseId, answer: CodeAnswer | None
    ) -> ListedStack | None:
        """Return where the goroutine that created a holder's session is now, in this source."""
        program = None if owner is None else self._owners.match_program(owner)
        creator = self._report.creators.get(lease)
        if creator is None or not isinstance(program, Program) or isinstance(answer, LeakingCode):
            return None
        # The creator of a shared session need not be the goroutine that holds the lock. And one
        # that has created a session since, such as a worker, may be busy with its next job.
        is_newest = creator.sessions == 1 or creator.later_sessions == 0
        is_shared = any(first_evidence(lock.verdicts, sign) for sign in (OtherKeys, SharedSession))
        if is_shared or not (is_newest or isinstance(answer, StillRunning)):
            return None
        frames = tuple(program.list_own_frames(creator.stack or ()))
        return ListedStack(frames, StackBasis.CREATOR, creator.wait) if frames else None

    def _trace_holder(
        self, lock: LockReport, verdict: Verdict, owner: Owner, lease: LeaseId
    ) -> tuple[Verdict, CodeAnswer]:
        """Trace the holder's process to a call, and return the updated verdict and the result."""
        keyless = self._keyless.get(owner, {})
        is_proven = verdict.kind is VerdictKind.LEAKED_LOCK
        name = lock.lock.name.decode(errors="replace")
        is_leaking = is_proven or len(keyless) > MIN_OTHER_SESSIONS
        answer = self._trace(owner, lease, name, is_leaking=is_leaking)
        if isinstance(answer, LeakingCode):
            others = self._count_other_leaks(lease, answer, keyless)
            is_likely = answer.creator is CreatorState.RETURNED and (
                others > 0 or _is_often_released(lock)
            )
            is_open = answer.may_be_for_life and not (is_likely or is_proven)
            answer = replace(answer, other_sessions=others, may_be_for_life=is_open)
            if is_likely and verdict.kind is VerdictKind.SUSPECTED_LEAK:
                verdict = replace(verdict, confidence=Confidence.LIKELY)
        return verdict.with_evidence(answer), answer

    def _select_callers(self, owner: Owner | None, lease: LeaseId) -> Sequence[CallerSite]:
        """Return the calls that could have acquired a lock, filtered by its process if known."""
        program = None if owner is None else self._owners.match_program(owner)
        if not isinstance(program, Program):
            return self._source.callers
        creator = self._report.creators.get(lease)
        return program.select_callers(creator.origin if creator else ())

    def trace_sessions(self, verdict: Verdict) -> Verdict:
        """
        Add the calls that leaked a verdict's keyless leases.

        If no call is found, add the most common tracing result instead, and a lead from the source.
        """
        if verdict.kind not in SESSION_LEAKS:
            return verdict
        leases = set(verdict.leases)
        answers = [
            answer
            for by_lease in self._keyless.values()
            for lease, answer in by_lease.items()
            if lease in leases
        ]
        answers = answers or list(self._trace_counted_sessions(verdict))
        commonest = [answer for answer, _ in Counter(answers).most_common(1)]
        if calls := _rank_calls(answers):
            return verdict.with_evidence(*calls)
        lead = find_session_lead(self._session_leaks)
        if lead and _says_more(lead, next(iter(commonest), None), is_shared=False):
            return verdict.with_evidence(*commonest, lead)
        return verdict.with_evidence(*commonest)

    def list_session_code(self, verdicts: Iterable[Verdict]) -> CodeList:
        """Return the places for the keyless leases, given the results of `trace_sessions`."""
        leaking = [verdict for verdict in verdicts if verdict.kind in SESSION_LEAKS]
        if leaking:
            facts = [fact for verdict in leaking for fact in verdict.evidence]
            return list_session_code(facts, self._session_leaks, self._source)
        # The leases are no finding yet, but the report names a process that has many.
        # Filter first: ranking searches each finding's callers, and most scans need none of them.
        files = self._keyless_files
        own = (leak for leak in self._source.leaks if leak.place.file in files)
        leaks = rank_session_leaks(own, self._source, files)
        lead = find_session_lead(leaks)
        return list_session_code([lead] if lead else [], leaks, self._source)

    @cached_property
    def _session_leaks(self) -> list[Violation]:
        return rank_session_leaks(self._source.leaks, self._source, self._keyless_files)

    @cached_property
    def _keyless_files(self) -> set[str]:
        """The files that create sessions in the programs that keep many keyless leases alive."""
        owners = (
            owner for owner, leases in self._keyless.items() if len(leases) >= MIN_KEYLESS_LEASES
        )
        programs = (self._owners.match_program(owner) for owner in owners)
        return {
            site.place.file
            for program in programs
            if isinstance(program, Program)
            for site in program.sites
        }

    def _trace_counted_sessions(self, verdict: Verdict) -> Iterator[CodeAnswer]:
        """Yield a tracing result for each suspected process whose dump shows no lease IDs."""
        for fact in verdict.evidence:
            if isinstance(fact, ProcessSessions) and fact.kept is None:
                yield self._trace(Owner(fact.process, None), None, None)

    @cached_property
    def _keyless(self) -> dict[Owner, dict[LeaseId, CodeAnswer]]:
        """The tracing result for each keyless lease, grouped by the process that keeps it alive."""
        answers: dict[Owner, dict[LeaseId, CodeAnswer]] = defaultdict(dict)
        leases = {session.trace.lease_id for session in self._report.sessions}
        for lease in sorted(leases.union(*(v.leases for v in self._report.session_verdicts))):
            if owner := self._owners.find(lease):
                answers[owner][lease] = self._trace(owner, lease, None)
        return answers

    def _count_other_leaks(
        self, lease: LeaseId, code: LeakingCode, keyless: dict[LeaseId, CodeAnswer]
    ) -> int:
        """Count the other sessions that the same call leaked; 0 if they do not point to a leak."""
        sites = (site for site in self._source.sites if site.place.file == code.file)
        functions = {leak.place.line: leak.function_id for site in sites for leak in site.leaks}
        others = [
            other
            for other, answer in keyless.items()
            if isinstance(answer, LeakingCode) and answer.creator is CreatorState.RETURNED
            if answer.file == code.file and other != lease
            if functions[answer.line] == functions[code.line]
        ]
        creators = filter(None, map(self._report.creators.get, (lease, *others)))
        # A leader that retries in a loop leaks one session per failed attempt, all from the same
        # goroutine. Those sessions do not show that the lock it finally acquired is leaked.
        goroutines = {creator.goroutine_id for creator in creators}
        may_be_retries = code.may_be_for_life and len(goroutines) == 1
        return 0 if may_be_retries or len(others) < MIN_OTHER_SESSIONS else len(others)

    def _trace(
        self, owner: Owner, lease: LeaseId | None, lock: str | None, *, is_leaking: bool = True
    ) -> CodeAnswer:
        program = self._owners.match_program(owner)
        if isinstance(program, CodeDoubt):
            return CodeUndecided(program)
        creator = None if lease is None else self._report.creators.get(lease)
        is_in_whole_dump = owner.dump is not None and self._owners.dumps[owner.dump].counts.is_whole
        if lease is not None and creator is None and is_in_whole_dump:  # no session has this lease
            return CodeUndecided(CodeDoubt.NO_CALL)
        answer = SessionTracer(program, lock).trace(creator, is_leaking=is_leaking)
        if isinstance(answer, CodeUndecided) and answer.why is CodeDoubt.NO_STACK:
            return replace(answer, dump=self._explain_missing_stack(owner))
        # The stack suggests that the session was lost, but Go's collector has seen a reference.
        is_kept = lease is not None and self._owners.session_states.find(lease) is SessionState.KEPT
        if is_kept and isinstance(answer, LeakingCode) and answer.creator is CreatorState.RETURNED:
            return CodeUndecided(
                CodeDoubt.SESSION_KEPT, candidates=(answer.culprit,), candidate_count=1
            )
        return answer

    def _explain_missing_stack(self, owner: Owner) -> DumpUse:
        """Say why no dump shows the goroutine that created one of a process's sessions."""
        if not self._owners.dumps:
            return DumpUse.NONE
        # A dump that hides some lease IDs may be of this process after all.
        are_clear = all(
            dump.counts.names_all_leases or (dump.counts.is_whole and not dump.counts.keepalives)
            for dump in self._owners.dumps.values()
        )
        return DumpUse.OTHER_PROCESS if owner.dump is None and are_clear else DumpUse.INCONCLUSIVE
