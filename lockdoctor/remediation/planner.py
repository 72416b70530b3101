"""Build a `revoke` plan from a scan report and fresh reads of each candidate."""

import contextlib
from itertools import takewhile

from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.alarms import NOSPACE, has_alarm
from lockdoctor.core.locks.grouping import queue_of_key
from lockdoctor.core.locks.hand_made import has_leader_word
from lockdoctor.core.locks.leases import (
    NO_LEASE,
    FailedSample,
    LeaseId,
    LeaseNotFound,
    Sample,
    hex_id,
)
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.facts import LeaseFacts, OtherKey, Role
from lockdoctor.core.write_policy.reasons import CycleNeedsHow, KeysUnseen
from lockdoctor.core.write_policy.request import Caller
from lockdoctor.core.write_policy.write import find_obstacle
from lockdoctor.errors import AccessDeniedError
from lockdoctor.etcd.versions import can_delete_when_full, parse_version
from lockdoctor.output.messages.clients import shorten_name
from lockdoctor.output.messages.holder import (
    count_waiters_in_holder_process,
    describe_source_gaps,
    is_source_gap,
    recall_lease_holder,
)
from lockdoctor.output.messages.run_notes import describe_reuse
from lockdoctor.output.rows import read_holder_name
from lockdoctor.remediation.context import RemediationContext, read_keys, read_lease
from lockdoctor.remediation.cycles import CycleFinder
from lockdoctor.remediation.lease_use import HoldHistory, RoleReader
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
from lockdoctor.scan.resolve_target import reject_mistyped_lease


async def plan_revocation(
    context: RemediationContext, report: Report, selection: Selection, policy: Policy | None = None
) -> RevokePlan:
    """
    Build a plan from a scan report: select candidates, read them again, and ask the write policy.

    This only reads from etcd.

    Args:
        policy: Says which of a session's other locks are declared, which a prompt then spares.

    Raises:
        NotFoundError: A named lease does not exist, and its ID looks mistyped or incomplete.
    """
    selected = select_candidates(report, selection)
    alarms = report.cluster.alarms or ()
    version = parse_version(report.cluster.version)
    targets: list[Target] = []
    offered: list[Target] = []
    refused: list[Refusal] = []
    planner = _Planner(context, report, selection, policy or Policy(recipes=context.recipes))
    remaining, room = selected.candidates, selection.max_targets
    while remaining and room:
        batch, remaining = remaining[:room], remaining[room:]
        leases = await _read_leases(context.cluster, batch)
        for candidate in batch:
            planned = await planner.plan(candidate, leases.get(candidate.lease_id))
            if isinstance(planned, list):
                remaining = [*planned, *remaining]
                continue
            if isinstance(planned, Refusal):
                refused.append(planned)
            else:
                (offered if planned.needs_answer else targets).append(planned)
            if isinstance(planned, Target) or len(refused) > MAX_UNCOUNTED_REFUSALS:
                room -= 1
    # Named targets may be of any kind, and --sessions selects no key at all.
    ignores_kinds = selection.is_named or selection.whole_prefix or selection.sessions
    return RevokePlan(
        made_at=context.clock.now(),
        cluster_id=report.cluster.cluster_id,
        endpoints=context.endpoints,
        raft_term=report.cluster.raft_term,
        revision=report.cluster.revision,
        prefixes=report.prefixes,
        quarantine_s=selection.quarantine_s,
        targets=tuple(targets),
        offered=tuple(offered),
        refused=(*selected.refused, *refused),
        too_young=selected.too_young,
        beyond_most=len(remaining),
        left_alone=tuple(selected.left_alone),
        idle_sessions=selected.idle_sessions,
        used_sessions=selected.used_sessions,
        kept_sessions=selected.kept_sessions,
        undetermined=report.undetermined_count,
        unclassified=0 if ignores_kinds else report.unclassified.total(),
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


class _Planner:
    """Reads what the write policy needs to know about each candidate, beyond the scan's report."""

    def __init__(
        self, context: RemediationContext, report: Report, selection: Selection, policy: Policy
    ) -> None:
        self._context = context
        self._report = report
        self._selection = selection
        self._policy = policy
        self._holders = HolderIndex(report, policy)
        self._history = HoldHistory(context.cluster)
        self._cycles = CycleFinder(context, report, selection)
        self._roles = RoleReader(context, report, policy)

    async def plan(
        self, candidate: Candidate, lease: Sample | FailedSample | None
    ) -> Target | Refusal | list[Candidate]:
        """Read a candidate's keys again, and return what `approve_candidate` makes of it."""
        context, report, selection = self._context, self._report, self._selection
        if isinstance(lease, LeaseNotFound) and not candidate.was_seen:
            arguments = dict(selection.lease_arguments)
            argument = arguments.get(candidate.lease_id, hex_id(candidate.lease_id).encode())
            await reject_mistyped_lease(context.cluster, argument, is_lease=True)
        try:
            fresh = await self._read_again(candidate, lease)
        except AccessDeniedError as error:
            return candidate.build_refusal(KeysUnseen(str(error)))
        # Only the default write for a lease's one key depends on its past. The replay is costly.
        is_default = selection.action is None and candidate.lease_id not in selection.leases
        if is_default and len(list_attached_keys(lease)) == len(candidate.contenders) == 1:
            is_only_hold = await self._history.is_only_hold(candidate.contenders[0].queued.key)
            fresh = replace(fresh, has_had_one_hold=is_only_hold)
        if not fresh.has_had_one_hold:  # a session that never had another key has not waited
            fresh = await self._add_cycle(candidate, fresh)
        planned = approve_candidate(candidate, fresh, selection, report.prefixes, context.recipes)
        if not isinstance(planned, Target):
            return planned
        if isinstance(planned.question, CycleNeedsHow) and planned.alternative is None:
            planned = replace(planned, other_victim=await self._find_other_victim(planned))
        if selection.caller is Caller.PROMPT:
            planned = replace(planned, is_dropped=candidate.is_dropped)
        return _add_holder(planned, report, candidate, self._holders)

    async def _add_cycle(self, candidate: Candidate, fresh: FreshSamples) -> FreshSamples:
        selection = self._selection
        # A script that names a lock, and keeps its session, has chosen. The search takes a second.
        keeps_session = selection.action not in {None, Action.REVOKE}
        if keeps_session and selection.is_named and selection.caller is Caller.SCRIPT:
            return fresh
        held = (key.queued.report for key in candidate.contenders if key.queued.is_holder)
        return replace(fresh, cycle=await self._cycles.find(held))

    async def _find_other_victim(self, target: Target) -> bytes | None:
        """Return the cycle's other lock, if its question would offer to end its session."""
        others = [(name, key) for name, key in target.cycle.items() if key not in target.holds]
        # Replicas that all serve requests for each other's locks form one large cycle. To name one
        # of its locks would be a guess, and that may be a healthy job's.
        if len(others) != 1:
            return None
        ((name, key),) = others
        scanned = (report for report in self._report.lock_groups if report.lock.name == name)
        is_declared = self._policy.settings_for(name).declaring_tables
        if (
            is_declared
            or has_leader_word(name)
            or not all(report.has_finding for report in scanned)
        ):
            return None
        attached = list_attached_keys(await read_lease(self._context.cluster, key.lease_id))
        if key.key not in attached or len(attached) > self._selection.max_keys:
            return None
        with contextlib.suppress(AccessDeniedError):
            roles = (await self._roles.read_others(attached, [key.key]))[1]
            keys = tuple(OtherKey(other, False, role) for other, role in roles.items())
            lease = LeaseFacts(key_count=len(attached), other_keys=keys)
            return None if find_obstacle(lease, self._selection) else name
        return None

    async def _read_again(
        self, candidate: Candidate, lease: Sample | FailedSample | None
    ) -> FreshSamples:
        """Re-read a candidate's keys, and look up the facts that a scan does not collect."""
        context, selection = self._context, self._selection
        names = [contender.queued.key.key for contender in candidate.contenders]
        attached = list_attached_keys(lease)
        names += candidate.companion_keys.intersection(attached)
        keys = await read_keys(context.key_writer, names)
        roles: dict[bytes, Role] | None = {}
        # A key-only write needs no other key. But beside that default, a prompt may offer a revoke.
        may_revoke = (
            selection.action in {None, Action.REVOKE} and len(attached) <= selection.max_keys
        )
        if may_revoke:
            try:
                others, roles = await self._roles.read_others(attached, names)
                keys |= others
            except AccessDeniedError:
                # etcd 3.4 lists a lease's keys even to a role that may not read them.
                if selection.action:
                    raise
                roles = None
        guarded, overwritten = set(), set()
        for contender in candidate.contenders:
            name, facts = contender.queued.key.key, contender.facts
            if contender.queued.may_be_guarded_data and await _has_lock_under_name(context, name):
                guarded.add(name)
            # If a new holder overwrote the key, the key's age is not the age of the hold. This
            # needs checking only for single-key locks (the key is the lock's name) over a limit.
            is_dated = facts.is_confirmed_leak and name == facts.lock and name in keys
            if is_dated and await _has_changed_hands(context, keys[name]):
                overwritten.add(name)
        return FreshSamples(
            lease=lease,
            keys=keys,
            roles=roles,
            alarms=self._report.cluster.alarms or (),
            guarded=frozenset(guarded),
            overwritten=frozenset(overwritten),
        )


def _add_holder(
    target: Target, report: Report, candidate: Candidate, holders: HolderIndex
) -> Target:
    """Return a target with what the scan knows about its holder's process."""
    other = target.alternative
    target = replace(
        target,
        alternative=other and _add_holder(other, report, candidate, holders),
        process=_name_holder(report, candidate, holders),
        logs=tuple(line.text for line in holders.list_logs(candidate.lease_id)),
        own_waiters=_count_own_waiters(report, candidate),
    )
    return replace(target, work=holders.find_work(target))


def _name_holder(report: Report, candidate: Candidate, holders: HolderIndex) -> str | None:
    lease_id = candidate.lease_id
    if process := holders.name_process(lease_id) or recall_lease_holder(report, lease_id):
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
