"""Track leaders and registrations during a scan, and find elections without a leader."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile

from msgspec.structs import replace

from lockdoctor.core.analysis.scan_data import PrefixData, ScanData
from lockdoctor.core.evidence.cluster_changes import OwnershipPeriod, merge_ownerships
from lockdoctor.core.evidence.keys import NoLeader
from lockdoctor.core.inference.queue_activity import Move, QueueActivity, Queues, apply_event
from lockdoctor.core.inference.watch_events import WatchGap
from lockdoctor.core.locks.configured_kinds import Surroundings
from lockdoctor.core.locks.grouping import (
    QueueId,
    build_released_lock,
    find_neighbors,
    group_into_locks,
    queue_of,
)
from lockdoctor.core.locks.hand_made import looks_like_registration
from lockdoctor.core.locks.locks import Basis, Hold, KeySnapshot, Kind, Lock, LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.locks.recipes.lock_recipe import LockRecipe
from lockdoctor.core.model.verdict import Advice, Confidence, Severity, Verdict, VerdictKind
from lockdoctor.core.report.cluster_map import format_instance_title, format_owner_name
from lockdoctor.core.report.findings import LockReport, expand_locks
from lockdoctor.core.rules.lock_rules import HELD_BY_DESIGN
from lockdoctor.core.rules.renewal_evidence import is_renewed

MAX_HANDOVER_S = 15.0
"""How long an election may go without a leader. Patroni's members try every 10s."""


def track_ownerships(data: ScanData) -> dict[Hold, OwnershipPeriod]:
    """Return the ownership periods under the scanned prefixes, from this run and earlier ones."""
    period_lists: list[Iterable[OwnershipPeriod]] = []
    for prefix in data.prefixes:
        prior_periods = [
            period for period in data.prior_runs.ownerships if period.key.startswith(prefix.prefix)
        ]
        # The elections and registrations in the prefix's first and last snapshots.
        first, last = (
            [lock for lock in snapshot_locks if lock.kind in HELD_BY_DESIGN]
            for snapshot_locks in data.locks[prefix.prefix]
        )
        if prior_periods or first or last:
            # Locks that a check skipped because their verdict is cached. Their keys still exist.
            cached = data.cached.skipped if data.cached else ()
            tracker = _OwnershipTracker(prior_periods, data.policy, [key.hold for key, _ in cached])
            tracker.apply_snapshot(prefix.first, first)
            tracker.apply_events(prefix, [*last, *first])
            # They are the same object if the keys were read only once.
            if prefix.latest is not prefix.first:
                tracker.apply_snapshot(prefix.latest, last)
            period_lists += [prior_periods, tracker.open_periods.values(), tracker.ended]
    return merge_ownerships(*period_lists)


class _OwnershipTracker:
    """Tracks the leaders and registrations under one prefix, from snapshots and events."""

    def __init__(
        self, known: Iterable[OwnershipPeriod], policy: Policy, cached_holds: Sequence[Hold]
    ) -> None:
        self.open_periods = {period.hold: period for period in known if period.ended_at is None}
        self.ended: list[OwnershipPeriod] = []
        self._policy = policy
        self._cached_holds = cached_holds

    def apply_snapshot(self, snapshot: KeySnapshot, current: Iterable[Lock]) -> None:
        """
        Update the periods from a snapshot.

        A period is extended if its key is present, and closed if its key is missing. A period is
        opened for each new key.
        """
        # Keys with a cached verdict exist, but were removed from the snapshot.
        present = {key.hold for key in snapshot.keys}.union(self._cached_holds)
        for hold, period in list(self.open_periods.items()):
            if hold in present:
                self.open_periods[hold] = replace(
                    period, last_at=max(period.last_at, snapshot.asked_at)
                )
            # Close the period only if the key is older than the snapshot. A newer key is missing
            # simply because it had not been created yet.
            elif hold.create_revision <= snapshot.revision:
                self.ended.append(
                    replace(self.open_periods.pop(hold), ended_at=snapshot.answered_at)
                )
        for lock in current:
            # Every key of a registration counts; in an election, only the leader does.
            owners = lock.contenders if lock.kind is Kind.REGISTRATION else lock.owners
            # If another lock's key blocks the queue, none of this lock's own keys is the holder.
            for key in () if lock.foreign_holder else owners:
                self._open_period(lock, key, snapshot.asked_at)

    def apply_events(self, prefix: PrefixData, known: Sequence[Lock]) -> None:
        """
        Open and close periods from a prefix's watch events, up to the first gap.

        Args:
            known: The elections and registrations in the prefix's snapshots.
        """
        events = list(takewhile(lambda event: not isinstance(event, WatchGap), prefix.events))
        if not events:
            return
        registry = self._policy.recipes
        lock_by_queue = {queue_of(lock): lock for lock in known}
        # Some keys are recognized only by the keys next to them. Collect those neighbors now,
        # because each new key from the watch is classified without the rest of the snapshot.
        neighbors = (
            neighbor
            for lock in (*known, *prefix.first_locks)
            for neighbor in find_neighbors(lock, registry)
        )
        policy, outside = self._policy, Surroundings(prefix.outside.neighbors.union(neighbors))
        queues = Queues(prefix.first_locks, prefix.first.answered_at, registry)
        for event in events:
            at = event.seen_at
            for move, queue, key, _ in apply_event(queues, event):
                # The key became the holder, either immediately or after waiting.
                if move in {Move.TOOK, Move.MOVED_UP}:
                    if queue not in lock_by_queue:
                        # The queue is not a known election or registration, so classify its key.
                        (lock,) = group_into_locks([key], prefix.prefix, policy, outside)
                        lock_by_queue[queue] = lock
                    self._open_period(lock_by_queue[queue], key, at)
                elif move in {Move.ENDED, Move.GAVE_UP} and key.hold in self.open_periods:
                    self.ended.append(
                        replace(self.open_periods.pop(key.hold), last_at=at, ended_at=at)
                    )
        # The watch saw no deletion of the remaining keys, so they existed until its last event.
        for hold, period in self.open_periods.items():
            self.open_periods[hold] = replace(
                period, last_at=max(period.last_at, events[-1].seen_at)
            )

    def _open_period(self, lock: Lock, key: LockKey, at: float) -> None:
        """Open a period for a leased leader or registration key that has none yet."""
        is_tracked = lock.kind in HELD_BY_DESIGN and lock.queue_is_whole
        if is_tracked and key.has_lease and key.hold not in self.open_periods:
            product_key = self._policy.recipes.product_key(lock, key)
            # Some locks have the same key layout as a registration. Track only keys that really
            # look like a service, or every unlock would be reported as a service going away.
            is_known = product_key or lock.basis in {Basis.POLICY, Basis.OWN_RECIPE}
            if lock.kind is Kind.REGISTRATION and not (is_known or looks_like_registration(key)):
                return
            self.open_periods[key.hold] = OwnershipPeriod(
                key=key.key,
                create_revision=key.create_revision,
                lock_name=lock.name,
                is_leader=lock.kind is Kind.ELECTION,
                instance=format_instance_title(product_key) if product_key else "",
                role=product_key.role if product_key else lock.kind.value,
                owner=format_owner_name(product_key, key),
                first_at=at,
                last_at=at,
            )


def add_missing_leaders(
    reports: Sequence[LockReport], data: ScanData, periods: Iterable[OwnershipPeriod]
) -> Iterator[LockReport]:
    """
    Yield the reports, with a no-leader finding for each election that has only candidates.

    The finding replaces the election's report, or is added at the end if there is none.
    """
    missing = _build_no_leader_reports(reports, data)
    if missing:
        # The name of each of these elections is also its leader key. If that key exists, the
        # election has a leader.
        has_leader = {key.key for prefix in data.prefixes for key in prefix.latest.keys}
        # A leader that left only moments ago may be a normal handover.
        has_leader |= {
            period.lock_name
            for period in periods
            if data.ended_at - period.last_at < MAX_HANDOVER_S
        }
        missing = {name: report for name, report in missing.items() if name not in has_leader}
    for report in reports:
        no_leader = missing.pop(report.lock.name, None)
        if no_leader:
            # Keep the lock's other findings, such as the loss of its last leader.
            findings = (verdict for verdict in report.verdicts if verdict.severity)
            verdicts = (no_leader.verdict, *findings)
            yield replace(no_leader, verdicts=verdicts, activity=report.activity)
        else:
            yield report
    yield from missing.values()


def _build_no_leader_reports(
    reports: Iterable[LockReport], data: ScanData
) -> dict[bytes, LockReport]:
    """
    Build a no-leader report for each election with live candidates, by election name.

    In products such as Patroni, each candidate registers a member key, and the name of the leader
    key can be derived from it. The caller discards the elections that do have a leader.
    """
    registry, elections = data.policy.recipes, {}
    # The number of live candidates by (leader key, product name, scanned prefix).
    candidates: Counter[tuple[bytes, str, bytes]] = Counter()
    for report in reports:
        is_member = report.lock.kind is Kind.REGISTRATION and not report.is_released
        if is_member and (trace := report.holder_trace) and is_renewed(trace):
            entries = filter(None, map(registry.product_key, expand_locks([report])))
            candidates.update(
                (entry.leader, entry.product, report.prefix) for entry in entries if entry.leader
            )
    for (name, product, prefix), candidate_count in candidates.items():
        election_recipe = registry.find_election(product, name)
        # A leader key outside the scanned prefix was not read, so it may well exist.
        if election_recipe is None or not name.startswith(prefix):
            continue
        # There is no leader key, so attach the verdict to a lock without keys.
        lock = build_released_lock(QueueId(name, election_recipe.recipe), data.policy)
        vacancy = NoLeader(candidate_count, _describe_consequence(lock, election_recipe, data))
        verdict = Verdict(
            kind=VerdictKind.NO_LEADER,
            severity=Severity.WARNING,
            confidence=Confidence.PROVEN,
            lock=lock.id,
            key=name,
            leases=(),
            reason=vacancy,
            evidence=(vacancy,),
            remedy=Advice.ASK_CANDIDATES,
        )
        if lock.kind is Kind.ELECTION:  # the operator may have configured it as ignored
            elections[name] = LockReport(
                lock=lock,
                prefix=prefix,
                verdicts=(verdict,),
                age=None,
                activity=QueueActivity(),
                traces=data.traces,
            )
    return elections


def _describe_consequence(election: Lock, recipe: LockRecipe, data: ScanData) -> str:
    """
    Return a sentence on what a missing leader means for the product; empty if unknown.

    The sentence differs if a key in the election's directory says that the product (such as
    Patroni) is paused, which turns off its automatic failover.
    """
    product, directory = recipe.product_info, recipe.directory_of(election.name)
    if product is None:
        return ""
    if product.loss_if_paused and directory:
        current = (lock for _, last in data.locks.values() for lock in last)
        nearby = (lock for lock in current if lock.name.startswith(directory + b"/"))
        if any(key and key.is_paused for key in map(data.policy.recipes.product_key, nearby)):
            return product.loss_if_paused
    return product.loss
