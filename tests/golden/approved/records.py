"""The output of `history`, `journal` and `selfcheck`."""

from collections.abc import Callable, Iterable
from functools import partial

from msgspec.structs import replace

from lockdoctor.commands.history.render import MAX_RUNS, render_runs, render_stored
from lockdoctor.commands.history.times import Times
from lockdoctor.commands.journal.query import MAX_KEYS, render_entry, render_entry_list
from lockdoctor.commands.selfcheck.render import selfcheck_parts
from lockdoctor.commands.selfcheck.rules import (
    MemberInfo,
    ScanStep,
    SelfCheckData,
    StepResult,
    analyze,
)
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.model.history_rows import Stored, StoredRun
from lockdoctor.core.model.verdict import Severity
from lockdoctor.core.report.user_flags import NO_USER_FLAGS
from lockdoctor.remediation.plan.journal_entry import Entry, Reason
from tests.support.factories.output import page
from tests.support.factories.reports import NOON, a_key, an_intent, an_outcome
from tests.support.factories.stored import (
    HOUR,
    NAME,
    a_stored_finding,
    a_stored_hold,
    a_stored_lease,
    a_stored_lock,
    a_stored_run,
    some_runs,
)


def runs(*stored: StoredRun) -> str:
    return page(render_runs(stored, Times(NOON + 24 * HOUR)))


def stored_lock(stored: Stored) -> str:
    return page(render_stored(NAME, stored, Times(NOON + 4 * HOUR)))


def _long_history() -> Stored:
    return Stored(
        holds=tuple(a_stored_hold(lease_id=NO_LEASE) for _ in range(60)),
        leases=tuple(a_stored_lease(last_answered_at=NOON + n) for n in range(51)),
        findings=tuple(a_stored_finding(last_at=NOON + n) for n in range(52)),
    )


def journal(entries: Iterable[Entry], total: int, *notes: str) -> str:
    return page(render_entry_list(tuple(entries), total, notes, NO_USER_FLAGS, Times(now=0.0)))


def entry(shown: Entry) -> str:
    return page(render_entry(shown, [], NO_USER_FLAGS, Times(now=0.0)))


KEYS = (a_key(), a_key(b"/app/config", value=b"v", lease_id=NO_LEASE))
WHY = Reason(verdict="leaked-lock", confidence="proven", evidence=("It was renewed.",))
DONE = Entry(an_intent("aaaa", keys=KEYS, why=WHY), an_outcome("aaaa"))
BEGUN = Entry(an_intent("bbbb"), None)
UNATTENDED = Entry(
    an_intent(
        "cccc",
        Action.QUARANTINE,
        treated_under=b"/my-lock/",
        new_lease_id=LeaseId(7),
        new_ttl_s=60,
        of="aaaa",
    ),
    None,
)
CUT = Entry(an_intent(keys=(replace(a_key(value=b"v" * 10), value_size=2000),)), None)
LISTED = (
    DONE,
    BEGUN,
    UNATTENDED,
    Entry(an_intent("u", Action.UNDO, of="a", locks=(b"/a", b"/b", b"/c", b"/d")), None),
    Entry(an_intent("s", locks=(), keys=()), None),
    *(Entry(an_intent(result.value), an_outcome(result.value, result)) for result in Result),
)

MEMBER = MemberInfo(
    endpoint="10.0.0.5:2379",
    cluster_id=1,
    member_id=7,
    leader_id=7,
    raft_term=2,
    version="3.6.16",
    response_time_s=0.002,
)
READ = StepResult(subject=ScanStep.READ_KEYS, prefix=b"/my-lock/")
DENIED = StepResult(subject=ScanStep.READ_KEYS, prefix=b"/my-lock/", failure="not permitted")
OPTIONAL = StepResult(subject=ScanStep.LIST_LEASES, failure="may not", is_optional=True)


def selfcheck(*permissions: StepResult, alarms: tuple[ClusterAlarm, ...] = ()) -> str:
    facts = SelfCheckData(now=NOON, members=(MEMBER,), steps=permissions, alarms=alarms)
    return page(selfcheck_parts(analyze(facts), (b"/my-lock/",)))


PAGES: dict[str, Callable[[], str]] = {
    "history/runs": lambda: runs(*some_runs()),
    "history/many_runs": lambda: runs(*(a_stored_run(n) for n in range(MAX_RUNS + 9, 0, -1))),
    "history/runs_ahead": lambda: runs(
        a_stored_run(2, started_at=NOON + 48 * HOUR, ended_at=NOON + 49 * HOUR),
        a_stored_run(1, severity=Severity.WARNING),
    ),
    "history/lock": lambda: stored_lock(a_stored_lock()),
    "history/much": lambda: stored_lock(_long_history()),
    "journal/list": partial(journal, LISTED, 70),
    "journal/all": partial(journal, (DONE,), 1),
    "journal/empty": partial(journal, (), 0, "no journal at /x yet"),
    "journal/entry": partial(entry, DONE),
    "journal/entry_begun": partial(entry, BEGUN),
    "journal/entry_unattended": partial(entry, UNATTENDED),
    "journal/entry_cut": partial(entry, CUT),
    "journal/entry_of_many_keys": lambda: entry(
        Entry(an_intent(keys=tuple(a_key(b"/%d" % n) for n in range(MAX_KEYS + 2))), None)
    ),
    "selfcheck/fine": partial(selfcheck, READ),
    "selfcheck/notes": partial(selfcheck, READ, OPTIONAL),
    "selfcheck/denied": partial(selfcheck, DENIED, alarms=(ClusterAlarm("NOSPACE", 0xA1),)),
}
