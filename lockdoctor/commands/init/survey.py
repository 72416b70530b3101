"""Join a scan with the history: which locks there are, and which checks read them."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.commands.init.answers import apply_flags, find_answered_lock
from lockdoctor.commands.init.cron_line import RECENT_CHECK_S
from lockdoctor.commands.init.family import Family
from lockdoctor.commands.init.grouping import (
    find_families,
    find_seen_locks,
    measure_history_s,
    measure_holds,
)
from lockdoctor.commands.init.options import InitFlags
from lockdoctor.commands.init.plan import Selection, Setup
from lockdoctor.commands.init.proposals import propose_all
from lockdoctor.commands.init.scope import find_wider_prefixes, names_locks
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.locks import Hold, Lock, LockId, outermost_prefixes
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.history_rows import StoredRun, StoredSightings
from lockdoctor.core.model.hold_lengths import RECURRENCE_WINDOW_S, HoldRecord, PastHold
from lockdoctor.core.report.report import Report
from lockdoctor.errors import HistoryError
from lockdoctor.etcd.client import connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.history.reader import open_reader
from lockdoctor.options.cluster import EVERY_KEY
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import print_message
from lockdoctor.scan.prepare import Run
from lockdoctor.scan.request import ScanMode


class Survey(NamedTuple):
    """What the scan and the history show, before any question is asked."""

    report: Report
    families: list[Family]
    policy: Policy
    """That of the config file, without the flags: it is the file that changes."""
    seen: Mapping[bytes, float]
    """The longest known hold of each lock or leased key, in seconds."""
    ages_s: Mapping[Hold, float]
    """The proven age of each seen hold that has not ended since, even outside this scan."""
    flagged: frozenset[Hold]
    """The holds that this run or an earlier one reported as leaked, suspect or blocking."""
    used_as_locks: set[LockId]
    """The keys that had a short hold or were force-released, unlike a registration."""
    freed: set[bytes]
    """The locks that were force-released, even outside this scan."""
    answered: Family | None
    """The lock that --max-hold or --kind is about, with its new table."""
    setup: Setup
    checks: Sequence[StoredRun]
    history_s: float


class _History(NamedTuple):
    """What the history has about one cluster."""

    records: Mapping[LockId, HoldRecord] = {}
    runs: Sequence[StoredRun] = ()
    sightings: Sequence[StoredSightings] = ()
    lineage: int | None = None
    flagged: frozenset[Hold] = frozenset()


def build_survey(run: Run[InitFlags], report: Report, setup: Setup, *, is_other: bool) -> Survey:
    """Join a scan with the history, and propose what each family of locks should get."""
    records, runs, sightings, lineage, flagged = _read_history(run, report.cluster.cluster_id)
    # About a hold in a cycle, the question is whether it is deadlocked, not whether it has leaked.
    flagged -= {lock.lock.keys[0].hold for lock in report.lock_groups if lock.cycle}
    locks = tuple(lock.without_leak_in_cycle() for lock in report.lock_groups)
    report = replace(report, lock_groups=locks)
    records = _mark_reported(records, flagged, report.ended_at)
    seen = find_seen_locks(report, records.values(), sightings)
    wider = find_wider_prefixes(report.prefixes, setup.configured, seen, runs)
    named = find_answered_lock(run.flags, report.prefixes, seen, is_part=bool(wider))
    policy = run.config.build_policy(Limits())
    found = find_families(report, records, runs, policy, named)
    answered = [apply_flags(family, run.flags) for family in found if family.subject == named]
    others = (family for family in found if family.subject != named)

    freed = {lock.name for family in found for lock in family.freed}
    selection = setup.selection
    if selection is Selection.PREFIXES and names_locks(report.prefixes, seen):
        names_freed = any(names_locks((prefix,), freed) for prefix in report.prefixes)
        selection = Selection.FREED_LOCKS if names_freed else Selection.LOCKS
    own_runs = [stored for stored in runs if stored.lineage == lineage]
    checks = [stored for stored in own_runs if stored.command == ScanMode.CHECK.value]
    check_scopes = {check.prefixes for check in checks}
    init_scopes = {stored.prefixes for stored in own_runs if stored.command == ScanMode.INIT.value}
    setup = replace(
        setup,
        selection=selection,
        checked=outermost_prefixes(sorted(prefix for scope in check_scopes for prefix in scope)),
        just_checked=frozenset(
            check.prefixes for check in checks if report.ended_at - check.ended_at < RECENT_CHECK_S
        ),
        wider=wider,
        has_freed_locks=bool(freed),
        had_all_keys=(EVERY_KEY,) in init_scopes or check_scopes == {(EVERY_KEY,)},
    )
    holds = [hold for record in records.values() for hold in record.holds]
    used = {h.lock for h in holds if h.is_short_hold or h.ending is Ending.FORCE_RELEASED}
    suspects = (lock.lock for lock in report.flagged_locks if lock.leak)
    return Survey(
        report=report,
        families=answered + propose_all(others, policy, is_other_cluster=is_other),
        policy=policy,
        seen=seen,
        ages_s=measure_holds(report, sightings),
        flagged=flagged.union(key.hold for lock in suspects for key in lock.owners),
        used_as_locks=used,
        freed={hold.lock.name for hold in holds if hold.ending is Ending.FORCE_RELEASED},
        answered=next(iter(answered), None),
        setup=setup,
        checks=checks,
        history_s=max(measure_history_s(runs, prefix) for prefix in report.prefixes),
    )


def _read_history(run: Run[InitFlags], cluster_id: int) -> _History:
    """Return a cluster's ended holds, runs and seen keys; all empty without a usable history."""
    if run.history is None:
        return _History()
    try:
        with open_reader(run.history, SystemClock().read_anchor()) as reader:
            runs = [stored for stored in reader.runs() if stored.cluster_id == cluster_id]
            records = reader.hold_records(cluster_id, run.history_addresses)
            sightings = reader.sightings(cluster_id, run.history_addresses)
            lineage = reader.find_lineage(cluster_id, run.history_addresses)
            flagged = frozenset() if lineage is None else reader.flagged_holds(lineage)
            return _History(records, runs, sightings, lineage, flagged)
    except HistoryError as error:
        print_message(str(error))
        return _History()


def _mark_reported(
    records: Mapping[LockId, HoldRecord], flagged: frozenset[Hold], now: float
) -> dict[LockId, HoldRecord]:
    """
    Return the records, in which the last week's holds count as reported if any run flagged them.

    The history marks only the holds that would make `check` warn. But a scan reports a stuck lock
    within a minute, and the restart that then ends the leak looks like a release.
    """

    def mark(past: PastHold) -> PastHold:
        is_recent = now - past.ended_at < RECURRENCE_WINDOW_S
        return replace(past, was_reported=True) if is_recent and past.hold in flagged else past

    return {lock: HoldRecord(tuple(map(mark, record.holds))) for lock, record in records.items()}


def read_locks(settings: ConnectionSettings, prefix: bytes, policy: Policy) -> list[Lock]:
    """
    Return what is under a prefix now, without most plain data. This samples and stores nothing.

    Raises:
        ClusterError: The prefix could not be read.
    """

    async def read() -> list[Lock]:
        async with await connect(settings, SystemClock()) as cluster:
            snapshot = await cluster.keys(prefix, policy.may_matter)
        return group_into_locks(snapshot.keys, prefix, policy)

    return SignalAwareRunner().run(read())
