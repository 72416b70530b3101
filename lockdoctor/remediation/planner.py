"""Build a `revoke` plan from a scan report and fresh reads of each candidate."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from itertools import takewhile

from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGap, CoverageGapReason, Part
from lockdoctor.core.interfaces import Cluster, StopRequest
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.alarms import NOSPACE, has_alarm
from lockdoctor.core.locks.grouping import queue_of_key
from lockdoctor.core.locks.leases import (
    NO_LEASE,
    FailedSample,
    LeaseId,
    LeaseNotFound,
    Sample,
    hex_id,
)
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.reasons import KeysUnseen
from lockdoctor.errors import AccessDeniedError
from lockdoctor.etcd.versions import can_delete_when_full, parse_version
from lockdoctor.output.messages.clients import shorten_name
from lockdoctor.output.messages.holder import (
    count_waiters_in_holder_process,
    describe_source_gaps,
    holder_log_lines,
    is_source_gap,
    name_lease_holder,
    recall_lease_holder,
)
from lockdoctor.output.messages.run_notes import describe_reuse
from lockdoctor.output.rows import read_holder_name
from lockdoctor.remediation.context import RemediationContext, read_keys
from lockdoctor.remediation.old_holders import HolderIndex
from lockdoctor.remediation.plan.approval import (
    FreshSamples,
    approve_candidate,
    list_attached_keys,
)
from lockdoctor.remediation.plan.candidates import Candidate
from lockdoctor.remediation.plan.model import (
    MAX_UNCOUNTED_REFUSALS,
    Refusal,
    RevokePlan,
    Selection,
    Target,
)
from lockdoctor.remediation.plan.selection import select_candidates
from lockdoctor.scan.past.earlier_keys import PLAN_BUDGET, SessionSearch
from lockdoctor.scan.resolve_target import reject_mistyped_lease


async def plan_revocation(
    context: RemediationContext, report: Report, selection: Selection
) -> RevokePlan:
    """
    Build a plan from a scan report: select candidates, read them again, and ask the write policy.

    This only reads from etcd.

    Raises:
        NotFoundError: A named lease does not exist, and its ID looks mistyped or incomplete.
    """
    selected = select_candidates(report, selection)
    alarms = report.cluster.alarms or ()
    version = parse_version(report.cluster.version)
    targets: list[Target] = []
    offered: list[Target] = []
    refused: list[Refusal] = []
    holders = HolderIndex(report, context.recipes)
    search = SessionSearch(context.cluster, context.clock, PLAN_BUDGET.max_s, StopRequest())
    remaining, room = selected.candidates, selection.max_targets
    while remaining and room:
        batch, remaining = remaining[:room], remaining[room:]
        batch = [await _search_session(search, report, selection, one) for one in batch]
        leases = await _read_leases(context.cluster, batch)
        for candidate in batch:
            lease = leases.get(candidate.lease_id)
            planned = await _plan_candidate(context, report, selection, candidate, lease)
            if isinstance(planned, Refusal):
                refused.append(planned)
            else:
                planned = replace(planned, work=holders.find_work(planned))
                (offered if candidate.needs_answer else targets).append(planned)
            if isinstance(planned, Target) or len(refused) > MAX_UNCOUNTED_REFUSALS:
                room -= 1
    selects_any_kind = selection.is_named or selection.whole_prefix
    return RevokePlan(
        made_at=context.clock.now(),
        cluster_id=report.cluster.cluster_id,
        endpoints=context.endpoints,
        raft_term=report.cluster.raft_term,
        prefixes=report.prefixes,
        quarantine_s=selection.quarantine_s,
        targets=tuple(targets),
        offered=tuple(offered),
        refused=(*selected.refused, *refused),
        too_young=selected.too_young,
        beyond_most=len(remaining),
        left_alone=tuple(selected.left_alone),
        idle_sessions=selected.idle_sessions,
        has_session_leak=selected.has_session_leak,
        undetermined=report.undetermined_count,
        unclassified=0 if selects_any_kind else report.unclassified.total(),
        reuse_note=describe_reuse(report.reused) if report.reused else None,
        process_notes=tuple(describe_source_gaps(report)),
        coverage_gaps=tuple(_list_gaps(report, search, (*targets, *offered))),
        alarms=alarms,
        empty_prefixes=report.empty_prefixes,
        might_refuse_deletes=(
            has_alarm(NOSPACE, alarms) and version is not None and not can_delete_when_full(version)
        ),
    )


async def _search_session(
    search: SessionSearch, report: Report, selection: Selection, candidate: Candidate
) -> Candidate:
    """Find out whether a session is shared, if the scan has not, and that would keep its lease."""
    # The scan has searched for its ten worst findings, but a plan takes the oldest holds.
    keys = (contender.queued for contender in candidate.contenders)
    held = [(key.report, key.key) for key in keys if key.key.hold in report.unsearched_holds]
    if not held or candidate.is_session_shared or selection.asks_to_end_session(candidate.lease_id):
        return candidate
    await search.run(held, report.cluster.revision)
    return replace(
        candidate,
        had_other_keys=any(lease_id == candidate.lease_id for lease_id, _ in search.uses),
        is_unsearched=not search.searched.issuperset(key.hold for _, key in held),
    )


def _list_gaps(
    report: Report, search: SessionSearch, targets: Sequence[Target]
) -> Iterator[CoverageGap]:
    """Yield what the scan and the planner could not read, as far as it matters to the plan."""
    in_doubt = {
        key.hold
        for target in targets
        if (target.action is Action.REVOKE or target.replaces_revoke)
        if not target.is_session_shared
        for key in target.holds
    }
    unsearched = in_doubt & (report.unsearched_holds - search.searched)
    for gap in report.coverage_gaps:
        if gap.what is Part.EARLIER_KEYS:
            why = search.cut_short_by or gap.why
            affected = unsearched if why is CoverageGapReason.TOO_MANY_LOCKS else in_doubt
            if affected:
                yield replace(gap, why=why)
        elif gap.why is not CoverageGapReason.NOT_REQUESTED and not is_source_gap(gap):
            yield gap


async def _plan_candidate(
    context: RemediationContext,
    report: Report,
    selection: Selection,
    candidate: Candidate,
    lease: Sample | FailedSample | None,
) -> Target | Refusal:
    """Read a candidate's keys again, and return it as a target or a refusal."""
    if isinstance(lease, LeaseNotFound) and not candidate.was_seen:
        arguments = dict(selection.lease_arguments)
        argument = arguments.get(candidate.lease_id, hex_id(candidate.lease_id).encode())
        await reject_mistyped_lease(context.cluster, argument, is_lease=True)
    try:
        fresh = await _read_again(context, candidate, lease, selection)
    except AccessDeniedError as error:
        return candidate.build_refusal(KeysUnseen(str(error)))
    fresh = replace(fresh, alarms=report.cluster.alarms or ())
    planned = approve_candidate(candidate, fresh, selection, report.prefixes, context.recipes)
    if isinstance(planned, Refusal):
        return planned
    return replace(
        planned,
        process=_name_holder(report, candidate),
        logs=tuple(line.text for line in holder_log_lines(report, candidate.lease_id)),
        own_waiters=_count_own_waiters(report, candidate),
    )


def _name_holder(report: Report, candidate: Candidate) -> str | None:
    lease_id = candidate.lease_id
    if process := name_lease_holder(report, lease_id) or recall_lease_holder(report, lease_id):
        return process
    for queued in (contender.queued for contender in candidate.contenders):
        lock = queued.report.lock
        if queued.key == lock.holder and (claimed := read_holder_name(lock)):
            return f"{shorten_name(claimed)} (from the key's value)"
    return None


def _count_own_waiters(report: Report, candidate: Candidate) -> int:
    held = [key.queued.report for key in candidate.contenders if key.queued.is_holder]
    if found := sum(count_waiters_in_holder_process(lock, report) for lock in held):
        return found
    # The `revoke` that `scan --local` suggests has no --local, so use what that scan found.
    # A process that only keepalive replies identified is stored by its name, without an ID.
    names = {lease: (known.process, known.host) for lease, known in report.seen_holders.items()}
    seen = {**names, **report.seen_processes}
    process = seen.get(candidate.lease_id)
    if process is None or candidate.lease_id in report.exited_leases:
        return 0
    own = (
        takewhile(lambda key: seen.get(key.lease_id) == process, lock.lock.waiters) for lock in held
    )
    return sum(len(list(waiters)) for waiters in own)


async def _read_leases(
    cluster: Cluster, candidates: list[Candidate]
) -> dict[LeaseId, Sample | FailedSample]:
    lease_ids = {candidate.lease_id for candidate in candidates} - {NO_LEASE}
    samples = cluster.read_leases(lease_ids, with_keys=True)
    return {sample.lease_id: sample async for sample in samples}


async def _read_again(
    context: RemediationContext,
    candidate: Candidate,
    lease: Sample | FailedSample | None,
    selection: Selection,
) -> FreshSamples:
    """Re-read a candidate's keys, and look up the facts that a scan does not collect."""
    names = [contender.queued.key.key for contender in candidate.contenders]
    attached = list_attached_keys(lease)
    if selection.action is Action.REVOKE and len(attached) <= selection.max_keys:
        names += attached
    keys = await read_keys(context.key_writer, dict.fromkeys(names))
    guarded, overwritten = set(), set()
    for contender in candidate.contenders:
        name, facts = contender.queued.key.key, contender.facts
        if contender.queued.may_be_guarded_data and await _has_lock_under_name(context, name):
            guarded.add(name)
        # If a new holder overwrote the key, the key's age is not the age of the hold. This needs
        # checking only for single-key locks (the key is the lock's name) that are over a limit.
        is_dated = facts.is_confirmed_leak and name == facts.lock and name in keys
        if is_dated and await _has_changed_hands(context, keys[name]):
            overwritten.add(name)
    return FreshSamples(
        lease=lease, keys=keys, guarded=frozenset(guarded), overwritten=frozenset(overwritten)
    )


async def _has_lock_under_name(context: RemediationContext, key: bytes) -> bool:
    # Ask etcd, since the report cannot tell: a scan of one key omits the locks next to it.
    with contextlib.suppress(AccessDeniedError):
        snapshot = await context.cluster.keys(key + b"/", context.recipes.may_match_unleased)
        return any(queue_of_key(other, context.recipes).name == key for other in snapshot.keys)
    return False


async def _has_changed_hands(context: RemediationContext, key: LockKey) -> bool:
    """
    Return whether a single-key lock has passed to another holder by being overwritten.

    A holder may rewrite its value, or move the key to a new lease. If both the value and the lease
    have changed, the key has a new holder. lockdoctor never stores values, so this reads old
    revisions from etcd, which works until they are compacted.
    """
    for revision in (key.mod_revision - 1, key.create_revision) if key.version > 1 else ():
        old = await context.key_writer.key(key.key, revision)
        if old and old.lease_id != key.lease_id and old.value != key.value:
            return True
    return False
