"""Build a `revoke` plan from a scan report and fresh reads of each candidate."""

import contextlib
from itertools import takewhile

from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.core.formatting import count
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.alarms import NOSPACE, has_alarm
from lockdoctor.core.locks.grouping import queue_of_key
from lockdoctor.core.locks.hand_made import has_leader_word
from lockdoctor.core.locks.leases import (
    FailedSample,
    LeaseId,
    LeaseNotFound,
    Sample,
    hex_id,
)
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.facts import CycleFound, LeaseFacts, OtherKey, Role
from lockdoctor.core.write_policy.reasons import KeysUnseen
from lockdoctor.core.write_policy.request import Caller
from lockdoctor.core.write_policy.write import find_obstacle
from lockdoctor.errors import AccessDeniedError
from lockdoctor.etcd.versions import can_delete_when_full, parse_version
from lockdoctor.output.messages.clients import shorten_name
from lockdoctor.output.messages.groups import group_locks
from lockdoctor.output.messages.holder import (
    count_waiters_in_holder_process,
    describe_source_gaps,
)
from lockdoctor.output.messages.run_notes import describe_reuse
from lockdoctor.output.messages.situations import Situation
from lockdoctor.output.rows import read_holder_name
from lockdoctor.remediation.context import RemediationContext, read_keys, read_lease, read_leases
from lockdoctor.remediation.cycles import CycleFinder
from lockdoctor.remediation.holders import HolderIndex
from lockdoctor.remediation.lease_use import HoldHistory, RoleReader
from lockdoctor.remediation.plan.approval import (
    FreshSamples,
    approve_candidate,
    list_attached_keys,
)
from lockdoctor.remediation.plan.candidates import Candidate
from lockdoctor.remediation.plan.model import (
    MAX_UNCOUNTED_REFUSALS,
    CycleSide,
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
    groups = group_locks(report) if selection.may_ask else []
    groups.sort(key=lambda group: group.situation is Situation.RAN)  # last, whatever its severity
    selected = select_candidates(report, selection, [group.locks for group in groups])
    alarms = report.cluster.alarms or ()
    version = parse_version(report.cluster.version)
    targets: list[Target] = []
    offered: list[Target] = []
    refused: list[Refusal] = []
    planner = _Planner(context, report, selection, policy or Policy(recipes=context.recipes))
    remaining, room = selected.candidates, selection.max_targets
    while remaining and room:
        batch, remaining = remaining[:room], remaining[room:]
        leases = await read_leases(context.cluster, (candidate.lease_id for candidate in batch))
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
        spared_sessions=selected.spared_sessions,
        undetermined=report.undetermined_count,
        unclassified=0 if ignores_kinds else report.unclassified.total(),
        reuse_note=describe_reuse(report.reused) if report.reused else None,
        process_notes=tuple(describe_source_gaps(report)),
        coverage_gaps=tuple(
            gap
            for gap in report.coverage_gaps
            if gap.why is not CoverageGapReason.NOT_REQUESTED and not gap.is_of_source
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
        self._sides: dict[LeaseId, CycleSide] = {}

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
        if selection.caller is Caller.PROMPT:
            planned = replace(planned, is_dropped=candidate.is_dropped)
            if isinstance(fresh.cycle, CycleFound):
                planned = await self._add_sides(planned, fresh.cycle)
        return _add_holder(planned, report, candidate, self._holders)

    async def _add_cycle(self, candidate: Candidate, fresh: FreshSamples) -> FreshSamples:
        selection = self._selection
        # A script that names a lock, and keeps its session, has chosen. The search takes a second.
        keeps_session = selection.action not in {None, Action.REVOKE}
        if keeps_session and selection.is_named and selection.caller is Caller.SCRIPT:
            return fresh
        held = (key.queued.report for key in candidate.contenders if key.queued.is_holder)
        return replace(fresh, cycle=await self._cycles.find(held))

    async def _add_sides(self, target: Target, cycle: CycleFound) -> Target:
        """Add each session of a target's cycle, and the other lock that a question may point to."""
        sessions = dict.fromkeys(key.lease_id for key in cycle.holders.values())
        for session in sessions:
            if session not in self._sides:
                self._sides[session] = await self._read_side(session, cycle)
        sides = tuple(self._sides[session] for session in sessions)
        # Replicas that all serve requests for each other's locks form one large cycle. To name one
        # of its locks would be a guess, and that may be a healthy job's.
        name, *more = (
            name for name, key in cycle.holders.items() if key.lease_id != target.lease_id
        )
        scanned = (report for report in self._report.lock_groups if report.lock.name == name)
        is_victim = (
            self._sides[cycle.holders[name].lease_id].may_end
            and not (more or len(self._sides[target.lease_id].holds) > 1)
            and not (self._policy.settings_for(name).declaring_tables or has_leader_word(name))
            and all(report.has_finding for report in scanned)
        )
        return replace(target, sides=sides, other_victim=name if is_victim else None)

    async def _read_side(self, session: LeaseId, cycle: CycleFound) -> CycleSide:
        holds = {name: key.key for name, key in cycle.holders.items() if key.lease_id == session}
        awaited = sorted(name for waiter, name in cycle.waits if waiter == session)
        waits = (
            waited_s
            for report in self._report.lock_groups
            if report.lock.name in awaited
            for key, waited_s in zip(report.lock.waiters, report.waited_s, strict=False)
            if key.lease_id == session
        )
        side = CycleSide(
            holds=tuple(holds),
            waits_for=tuple(awaited),
            waited_s=max(waits, default=0.0),
            process=self._holders.name_process(session),
            logs=self._holders.list_logs(session),
        )
        attached = list_attached_keys(await read_lease(self._context.cluster, session))
        if len(attached) > self._selection.max_keys:
            return replace(side, unread=f"{count(len(attached), 'key')} in all")
        with contextlib.suppress(AccessDeniedError):
            if {*holds.values()}.issubset(attached):
                keys, roles = await self._roles.read_others(attached, holds.values())
                others = tuple(OtherKey(key, False, role) for key, role in roles.items())
                lease = LeaseFacts(key_count=len(attached), other_keys=others)
                queues = {name: queue_of_key(keys[name], self._context.recipes) for name in keys}
                shown = {
                    key: role for key, role in roles.items() if queues[key].name not in awaited
                }
                return replace(
                    side, others=shown, may_end=not find_obstacle(lease, self._selection)
                )
        return replace(side, unread="keys that could not be read")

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
    other, lease_id = target.alternative, candidate.lease_id
    may_end_session = other is not None or target.follows_waits
    return replace(
        target,
        alternative=other and _add_holder(other, report, candidate, holders),
        process=holders.name_process(lease_id) or _read_claimed_holder(candidate),
        candidates=holders.name_candidates(lease_id),
        logs=holders.list_logs(lease_id),
        other_work=holders.list_other_work(lease_id) if may_end_session else (),
        own_waiters=_count_own_waiters(report, candidate),
    )


def _read_claimed_holder(candidate: Candidate) -> str | None:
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
