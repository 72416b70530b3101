"""Factories for data from processes and from etcd's metrics."""

from typing import Any

from msgspec.structs import replace

from lockdoctor.core.evidence.code import (
    CodeDoubt,
    CodePlace,
    CodeUndecided,
    CreatorState,
    DumpUse,
    LeakingCode,
    StillRunning,
)
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holder_activity import HolderActivity
from lockdoctor.core.evidence.holder_state import HolderFact
from lockdoctor.core.evidence.leads import (
    CodeCallers,
    CodeLead,
    CodeMentions,
    Fit,
    Mention,
    SharedSession,
)
from lockdoctor.core.evidence.process_data import (
    CallSite,
    CounterChanges,
    Frame,
    GoroutineCounts,
    MemberCounterChanges,
    MemberCounters,
    ProcessReport,
)
from lockdoctor.core.evidence.processes import (
    CountComparison,
    CreatorPlace,
    KeptAliveBy,
    KeptAliveFrom,
    OpenerEnded,
    OpenerParked,
    ProcessSessions,
    ServerCounted,
    SessionDropped,
    UnattributedSessions,
    WrittenFrom,
)
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import LockId
from lockdoctor.core.report.code_list import CodeList, ListedPlace
from lockdoctor.core.report.report import Report
from lockdoctor.processes.server_metrics.counters import combine_member_changes
from lockdoctor.source.by_lint.call_list import list_lock_code
from lockdoctor.source.by_lint.leads import NameMatches
from lockdoctor.source.by_lint.session_map import SessionMap


def live_sessions(**fields: Any) -> ProcessSessions:
    """Build evidence that compares a leaking process's sessions with etcd's keyless leases."""
    return ProcessSessions(
        **{
            "process": "orders-7f",
            "sessions": 5_812,
            "before": None,
            "watched_s": 0.0,
            "waiting": 0,
            "keyless_leases": 5_830,
            "kept": None,
            "agreement": CountComparison.AS_MANY,
            "saved": False,
            **fields,
        }
    )


def leaking_code(**changes: Any) -> LeakingCode:
    """Return the evidence that `request` has returned without closing its session."""
    fix = "Add `defer s.Close()` after line 34."
    code = LeakingCode(
        "a/orders.go", 31, "request", "session-not-closed", 4, 34, "defer s.Close()", fix
    )
    return replace(code, **{"creator": CreatorState.RETURNED, **changes})


def code_lead(**changes: Any) -> CodeLead:
    """Return the lead that `reserve` can return without releasing a lock of this name."""
    lead = CodeLead(
        file="a/orders.go",
        line=30,
        function="reserve",
        fit=Fit.NAME,
        rule="lock-not-released",
        problem="can return at line 37 without Release",
        fix="Add `defer lk.Release()` after line 34, and remove line 39.",
    )
    return replace(lead, **changes)


def with_code_lists(report: Report) -> Report:
    """Add the list that --source builds for each lock whose last evidence names one place."""
    lists: dict[LockId, CodeList] = {}
    for lock in report.lock_groups:
        match lock.verdict.evidence[-1:]:
            case [CodeLead() as lead]:
                place = ListedPlace(lead.file, lead.line, lead.function, lead.problem)
                lists[lock.lock.id] = CodeList(places=(place,), fix=lead.fix)
            case [LeakingCode() | StillRunning() as answer]:
                leak = answer if isinstance(answer, LeakingCode) else None
                matches, source = NameMatches((), ""), SessionMap()
                lists[lock.lock.id] = list_lock_code(matches, answer, None, source, leak)
    return replace(report, lock_code=lists)


_HELPER = (CodePlace("a/lock.go", 9, "Acquire"),)

PROCESS_EVIDENCE: tuple[Evidence, ...] = (
    KeptAliveBy(process="orders-7f", kept=1, of=1, saved=False),
    KeptAliveBy(process="dump.txt\x1b", kept=40, of=1_000, saved=True),
    KeptAliveBy(process="orders (pid 4711)", kept=3, of=5, saved=False, pid=4711),
    KeptAliveBy(process="a", kept=5, of=5, saved=False),
    KeptAliveFrom("10.0.3.7:46730", times=3, every_s=20.1, kept=1, of=1),
    KeptAliveFrom("[fd00::7]:46730", times=1, every_s=None, kept=1, of=1),
    KeptAliveFrom("10.0.3.7:46730", times=80, every_s=20.0, kept=40, of=40),
    KeptAliveFrom("10.0.3.7:46730", times=10, every_s=20.0, kept=5, of=1_000),
    WrittenFrom("10.0.3.7:46730", kept=1, of=1),
    WrittenFrom("10.0.3.7:46730", kept=2, of=3),
    OpenerEnded("orders-7f", 1, ()),
    OpenerEnded("orders-7f", 1, (CreatorPlace("main.request", "orders.go:82", 1),)),
    OpenerEnded(
        "orders-7f",
        24,
        (
            CreatorPlace("main.request", "orders.go:82", 4),
            CreatorPlace("main.retry", "retry.go:9", 1),
        ),
    ),
    OpenerParked("orders-7f", "select {}", "main.main", "main.go:28"),
    SessionDropped("orders (pid 4711)", 4711, holds_lock=True),
    SessionDropped("orders (pid 4711)", 4711),
    SessionDropped("orders (pid 4711)", 4711, sessions=19),
    HolderActivity(HolderFact.MUTEX_DROPPED),
    HolderActivity(HolderFact.WAITING, 840.0, "send (probe.go:45) < preheat (ovens.go:57)"),
    leaking_code(),
    leaking_code(other_sessions=14),
    leaking_code(creator=CreatorState.INSIDE),
    leaking_code(creator=CreatorState.PARKED, may_be_for_life=True),
    leaking_code(creator=CreatorState.UNKNOWN, sessions=0, rule="lock-not-released"),
    StillRunning("a/jobs.go", 71, "withLock"),
    StillRunning("a/jobs.go", 71, "withLock", is_shared=True),
    StillRunning("a/jobs.go", 71, "withLock", parked_in="select {}"),
    CodeUndecided(CodeDoubt.HANDED_ON, handed_on=(CodePlace("a/lock.go", 9, "acquire"),)),
    CodeUndecided(CodeDoubt.SEVERAL_CALLS, (), (CodePlace("a/orders.go", 31, "request"),), 2),
    CodeUndecided(CodeDoubt.NO_STACK, (), (CodePlace("a/orders.go", 31, "request"),), 1),
    CodeUndecided(CodeDoubt.NO_STACK, dump=DumpUse.OTHER_PROCESS),
    CodeUndecided(CodeDoubt.NO_STACK, dump=DumpUse.INCONCLUSIVE),
    CodeUndecided(CodeDoubt.OTHER_SOURCE),
    CodeUndecided(CodeDoubt.NOT_COMPARED),
    CodeUndecided(CodeDoubt.EARLIER_CALL),
    CodeUndecided(CodeDoubt.NO_CALL),
    CodeUndecided(CodeDoubt.SESSION_KEPT, (), (CodePlace("a/orders.go", 31, "request"),), 1),
    code_lead(releasing_count=1),
    code_lead(fit=Fit.POSSIBLE_NAME, helper=_HELPER, may_be_for_life=True),
    code_lead(fit=Fit.SESSION, problem="can leave it open", candidates=_HELPER, candidate_count=3),
    CodeCallers(callers=_HELPER, caller_count=1, is_certain=True),
    CodeCallers(callers=_HELPER, caller_count=1, shares_session=True, is_holder_waiting=True),
    CodeCallers(callers=_HELPER, caller_count=2, handed_on=_HELPER),
    CodeMentions(places=(Mention("src/Settlement.java", 14),), searched_files=1),
    CodeMentions(places=(Mention("a.js", 3, ending="next-number"),), searched_files=1),
    CodeMentions(
        places=(
            Mention("a.py", 33, "books", is_middle=True, constant_file="a.py", constant_line=13),
            Mention("b.py", 8, constant_file="names.py", constant_line=2),
            Mention("c.py", 5, constant_file="names.py", constant_line=2),
        ),
        searched_files=4,
    ),
    CodeMentions(searched_files=9, missing_language="Java"),
    CodeMentions(
        places=(
            Mention("a.js", 3, "/stock/"),
            Mention("b.js", 9, "/stock/"),
            Mention("a.test.js", 5),
        ),
        searched_files=1200,
        skipped_files=3,
    ),
    CodeMentions(searched_files=90_000, is_cut_short=True),
    SharedSession("a/orders.go", 30, "reserve"),
    live_sessions(before=5_700, watched_s=45.2, waiting=11, kept=5_801),
    live_sessions(sessions=40, kept=30),
    live_sessions(),
    live_sessions(sessions=4, keyless_leases=4, saved=True),
    live_sessions(sessions=40, agreement=CountComparison.FEWER),
    live_sessions(keyless_leases=40, agreement=CountComparison.MORE),
    UnattributedSessions(leases=5_790, processes=1),
    UnattributedSessions(leases=40, processes=2),
    ServerCounted(granted=12, revoked=0, expired=None, watched_s=45.2),
    ServerCounted(granted=12, revoked=4, expired=3, watched_s=45.2),
    ServerCounted(granted=12, revoked=12, expired=0, watched_s=45.2),
)


def goroutine_counts(**fields: Any) -> GoroutineCounts:
    """Build the goroutine counts of a service that leaks a session per request."""
    frame = Frame("main.request", "leaks.go:45")
    return GoroutineCounts(
        **{
            "goroutines": 11_700,
            "sessions": 5_812,
            "keepalives": 5_812,
            "named_keepalives": 5_812,
            "clients": 1,
            "lock_waiters": 11,
            "candidates": 0,
            "oldest_keepalive_s": 10_800,
            "callers": (CallSite("Lock", frame, 11), CallSite("NewSession", frame, 11)),
            "argument_values": frozenset({LeaseId(0x694D71DDACFDA227)}),
            "is_whole": True,
            **fields,
        }
    )


def a_process(**fields: Any) -> ProcessReport:
    """Build the report on a process that leaks a session per request."""
    return ProcessReport(
        **{
            "name": "orders-7f",
            "source": "http://orders-7f:6060",
            "counts": goroutine_counts(),
            "is_saved": False,
            "sessions_before": 5_700,
            "watched_s": 45.2,
            "keyless_kept": 5_801,
            "locks_held": 1,
            "agreement": CountComparison.AS_MANY,
            **fields,
        }
    )


def a_member(**fields: Any) -> MemberCounterChanges:
    """Build a leader's counter changes over 45s of a session leak."""
    return MemberCounterChanges(
        **{
            "member": "http://10.0.0.1:2379/metrics",
            "watched_s": 45.2,
            "granted": 112,
            "revoked": 0,
            "expired": 0,
            "renewed": 12_500,
            "leader_changes": 0,
            "keepalive_streams": 3,
            "was_restarted": False,
            **fields,
        }
    )


def a_server(*members: MemberCounterChanges) -> CounterChanges:
    """Combine the members' counter changes, by default those of one leader."""
    return combine_member_changes(members or (a_member(),))


def counters(read_at: float, **fields: Any) -> MemberCounters:
    """Return a leader's counters."""
    return MemberCounters(
        **{
            "member": "a",
            "read_at": read_at,
            "started_at": 1_000.5,
            "is_leader": True,
            "granted": 100,
            "revoked": 40,
            "expired": 10,
            "renewed": 5_000,
            "leader_changes": 1,
            "keepalive_streams": 2,
            **fields,
        }
    )


def session_evidence(report: Report, kind: type[Evidence]) -> list[Any]:
    """Return the session leak's evidence of one type."""
    (verdict,) = report.session_verdicts
    return [evidence for evidence in verdict.evidence if isinstance(evidence, kind)]
