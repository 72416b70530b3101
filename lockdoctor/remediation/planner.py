"""Build a `revoke` plan from a scan report and fresh reads of each candidate."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGapReason, Part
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
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.errors import AccessDeniedError
from lockdoctor.etcd.versions import can_delete_when_full, parse_version
from lockdoctor.output.messages.clients import shorten_name
from lockdoctor.output.messages.holder import (
    describe_source_gaps,
    is_source_gap,
    name_lease_holder,
    recall_lease_holder,
)
from lockdoctor.output.messages.run_notes import describe_reuse
from lockdoctor.output.rows import read_holder_name
from lockdoctor.remediation.context import RemediationContext, read_keys
from lockdoctor.remediation.plan.approval import FreshSamples, approve_candidate, list_attached_keys
from lockdoctor.remediation.plan.model import Refusal, RevokePlan, Selection, Target
from lockdoctor.remediation.plan.refusals import KeyChangedHands, KeysUnseen
from lockdoctor.remediation.plan.selection import Candidate, select_candidates
from lockdoctor.scan.resolve_target import reject_mistyped_lease


async def plan_revocation(
    context: RemediationContext, report: Report, selection: Selection
) -> RevokePlan:
    """
    Build a plan from a scan report: select candidates, re-read them, and run the safety checks.

    This only reads from etcd.

    Raises:
        NotFoundError: A named lease does not exist, and its ID looks mistyped or incomplete.
    """
    selected = select_candidates(report, selection)
    leases = await _read_leases(context.cluster, selected.candidates)
    alarms = report.cluster.alarms or ()
    version = parse_version(report.cluster.version)
    targets: list[Target] = []
    offered: list[Target] = []
    refused = list(selected.refused)
    arguments = dict(selection.lease_arguments)
    for candidate in selected.candidates:
        lease, own = leases.get(candidate.lease_id), selection
        if selection.keeps_shared_sessions and candidate.is_session_shared:
            own = replace(selection, action=Action.RELEASE)
        if isinstance(lease, LeaseNotFound) and not candidate.was_seen:
            argument = arguments.get(candidate.lease_id, hex_id(candidate.lease_id).encode())
            await reject_mistyped_lease(context.cluster, argument, is_lease=True)
        try:
            keys = await read_keys(context.key_writer, _list_keys_to_read(candidate, lease, own))
        except AccessDeniedError as error:
            refused.append(candidate.build_refusal(KeysUnseen(str(error))))
            continue
        guarded = await _find_guarded_keys(context, candidate)
        fresh = FreshSamples(lease=lease, keys=keys, alarms=alarms, guarded=guarded)
        planned = approve_candidate(candidate, fresh, own, report.prefixes, context.recipes)
        if isinstance(planned, Refusal):
            refused.append(planned)
        elif await _rests_on_earlier_holders(context, candidate, keys, selection):
            refused.append(candidate.build_refusal(KeyChangedHands()))
        else:
            target = replace(planned, process=_name_holder(report, candidate))
            (offered if candidate.is_offer else targets).append(target)
    may_end_shared_session = any(
        target.action is Action.REVOKE and not target.is_session_shared
        for target in (*targets, *offered)
    )
    return RevokePlan(
        made_at=context.clock.now(),
        cluster_id=report.cluster.cluster_id,
        endpoints=context.endpoints,
        raft_term=report.cluster.raft_term,
        prefixes=report.prefixes,
        quarantine_s=selection.quarantine_s,
        targets=tuple(targets),
        offered=tuple(offered),
        refused=tuple(refused),
        too_young=selected.too_young,
        beyond_most=selected.beyond_most,
        left_alone=tuple(selected.left_alone),
        idle_sessions=selected.idle_sessions,
        has_session_leak=selected.has_session_leak,
        undetermined=report.undetermined_count,
        spared=selected.spared,
        unjudged=report.unjudged.total(),
        reuse_note=describe_reuse(report.reused) if report.reused else None,
        process_notes=tuple(describe_source_gaps(report)),
        coverage_gaps=tuple(
            gap
            for gap in report.coverage_gaps
            if gap.why is not CoverageGapReason.NOT_REQUESTED and not is_source_gap(gap)
            if gap.what is not Part.EARLIER_KEYS or may_end_shared_session
        ),
        alarms=alarms,
        empty_prefixes=report.empty_prefixes,
        might_refuse_deletes=(
            has_alarm(NOSPACE, alarms) and version is not None and not can_delete_when_full(version)
        ),
    )


def _name_holder(report: Report, candidate: Candidate) -> str | None:
    lease_id = candidate.lease_id
    if process := name_lease_holder(report, lease_id) or recall_lease_holder(report, lease_id):
        return process
    for queued in candidate.contenders:
        lock = queued.report.lock
        if queued.key == lock.holder and (claimed := read_holder_name(lock)):
            return f"{shorten_name(claimed)} (from the key's value)"
    return None


async def _find_guarded_keys(context: RemediationContext, candidate: Candidate) -> frozenset[bytes]:
    """Return the candidate's keys that have a lock queue under their name, and so may be data."""
    guarded = set()
    for key in (queued.key.key for queued in candidate.contenders if queued.may_be_guarded_data):
        # Ask etcd, since the report cannot tell: a scan of one key omits the locks next to it.
        with contextlib.suppress(AccessDeniedError):
            snapshot = await context.cluster.keys(key + b"/", context.recipes.may_match_unleased)
            if any(queue_of_key(other, context.recipes).name == key for other in snapshot.keys):
                guarded.add(key)
    return frozenset(guarded)


async def _rests_on_earlier_holders(
    context: RemediationContext,
    candidate: Candidate,
    keys: Mapping[bytes, LockKey],
    selection: Selection,
) -> bool:
    """
    Return whether a limit selected a one-key lock that has passed on by being overwritten.

    A holder may rewrite its value, or move to a fresh lease. If both differ, it is another holder.
    Values are never stored, so only etcd's old revisions can tell, until they are compacted.
    """
    if selection.even_if_healthy or selection.whole_prefix or candidate.is_offer:
        return False
    for queued in candidate.contenders:
        key, verdict = keys[queued.key.key], queued.find_selecting_verdict(selection)
        is_over_limit = verdict is not None and verdict.kind is VerdictKind.LEAKED_LOCK
        if is_over_limit and key.version > 1 and key.key == queued.report.lock.name:
            for revision in (key.mod_revision - 1, key.create_revision):
                old = await context.key_writer.key(key.key, revision)
                if old and old.lease_id != key.lease_id and old.value != key.value:
                    return True
    return False


async def _read_leases(
    cluster: Cluster, candidates: list[Candidate]
) -> dict[LeaseId, Sample | FailedSample]:
    lease_ids = {candidate.lease_id for candidate in candidates} - {NO_LEASE}
    samples = cluster.read_leases(lease_ids, with_keys=True)
    return {sample.lease_id: sample async for sample in samples}


def _list_keys_to_read(
    candidate: Candidate, lease: Sample | FailedSample | None, selection: Selection
) -> Iterator[bytes]:
    """Yield the keys to re-read for a candidate: its lock keys, and any that a revoke deletes."""
    yield from {queued.key.key for queued in candidate.contenders}
    attached = list_attached_keys(lease)
    if selection.action is Action.REVOKE and len(attached) <= selection.max_keys:
        yield from attached
