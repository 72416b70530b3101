"""Build a `revoke` plan from a scan report and fresh reads of each candidate."""

from __future__ import annotations

import contextlib
from itertools import takewhile

from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.core.interfaces import Cluster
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
from lockdoctor.remediation.lease_use import HoldCounter, find_waits_in_cycle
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
from lockdoctor.remediation.retry_cycles import RetryCycles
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
    counter, cycles = HoldCounter(context.cluster), RetryCycles(context, selection.caller)
    remaining, room = selected.candidates, selection.max_targets
    while remaining and room:
        batch, remaining = remaining[:room], remaining[room:]
        leases = await _read_leases(context.cluster, batch)
        for candidate in batch:
            lease = leases.get(candidate.lease_id)
            planned = await _plan_candidate(
                context, report, selection, candidate, lease, counter, cycles
            )
            if isinstance(planned, Refusal):
                refused.append(planned)
            else:
                planned = _add_holder(planned, report, candidate, holders)
                (offered if candidate.needs_answer or planned.question else targets).append(planned)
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
        coverage_gaps=tuple(
            gap
            for gap in report.coverage_gaps
            if gap.why is not CoverageGapReason.NOT_REQUESTED and not is_source_gap(gap)
        ),
        alarms=alarms,
        empty_prefixes=report.empty_prefixes,
        might_refuse_deletes=(
            has_alarm(NOSPACE, alarms) and version is not None and not can_delete_when_full(version)
        ),
    )


async def _plan_candidate(
    context: RemediationContext,
    report: Report,
    selection: Selection,
    candidate: Candidate,
    lease: Sample | FailedSample | None,
    counter: HoldCounter,
    cycles: RetryCycles,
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
    # Only the default write for a lease's one key depends on its past, and the replay is costly.
    is_default = selection.action is None and candidate.lease_id not in selection.leases
    if is_default and len(list_attached_keys(lease)) == 1:
        fresh = replace(fresh, hold_count=await counter.count_holds(candidate.lease_id))
    # A script refuses a lease with other keys anyway, and one that never had any has not waited.
    is_bare = len(list_attached_keys(lease)) == len(candidate.contenders) and fresh.hold_count != 1
    needs_search = is_bare and (is_default or not selection.is_named_by_user)
    for queued in (key.queued for key in candidate.contenders if needs_search):
        if queued.is_holder and not fresh.is_retrying_in_cycle:
            is_found = queued.report.is_wait_mutual or await cycles.includes(queued.report)
            fresh = replace(fresh, is_retrying_in_cycle=is_found)
    fresh = replace(fresh, alarms=report.cluster.alarms or ())
    return approve_candidate(candidate, fresh, selection, report.prefixes, context.recipes)


def _add_holder(
    target: Target, report: Report, candidate: Candidate, holders: HolderIndex
) -> Target:
    """Return a target with what the scan knows about its holder's process."""
    other = target.alternative
    target = replace(
        target,
        alternative=other and _add_holder(other, report, candidate, holders),
        process=_name_holder(report, candidate),
        logs=tuple(line.text for line in holder_log_lines(report, candidate.lease_id)),
        own_waiters=_count_own_waiters(report, candidate),
    )
    return replace(target, work=holders.find_work(target))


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
    names += candidate.companion_keys.intersection(attached)
    keys = await read_keys(context.key_writer, names)
    waits: frozenset[bytes] = frozenset()
    # A key-only write needs no other key. But beside that default, a prompt may offer a revoke.
    may_revoke = selection.action in {None, Action.REVOKE} and len(attached) <= selection.max_keys
    if may_revoke and (others := set(attached).difference(names)):
        # etcd 3.4 lists a lease's keys even to a role that may not read them.
        with contextlib.suppress(*(() if selection.action else (AccessDeniedError,))):
            keys |= await read_keys(context.key_writer, sorted(others))
            waits = await find_waits_in_cycle(context, candidate.lease_id, keys.values())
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
        lease=lease,
        keys=keys,
        waits_in_cycle=waits,
        guarded=frozenset(guarded),
        overwritten=frozenset(overwritten),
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
