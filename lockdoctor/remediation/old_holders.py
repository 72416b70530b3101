"""
Name the holders that have lost their locks, and say what restarting them would cost.

One process can have both a leak and a healthy nine-hour job. A user who has just spared the job at
the prompt must not lose it to our next sentence.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property

from lockdoctor.core.formatting import and_more, display_name, safe
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.grouping import group_into_locks
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Lock, LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.facts import Role
from lockdoctor.output.messages.clients import Client, HolderLine, log_lines, merge_clients
from lockdoctor.output.messages.holder import name_seen_holder
from lockdoctor.remediation.cautions import MAX_NAMES, format_names
from lockdoctor.remediation.lease_use import classify_work
from lockdoctor.remediation.plan.messages import format_target_name
from lockdoctor.remediation.plan.model import ActionResult, HolderWork, Target


class HolderIndex:
    """What each process or session holds, according to one report. It reads nothing from etcd."""

    def __init__(self, report: Report, policy: Policy) -> None:
        self._report = report
        self._policy = policy

    def name_process(self, lease_id: LeaseId) -> str | None:
        """Name the process that this run found to keep a lease alive, as in "orders (pid 4711)"."""
        return next((client.name for client in self._find_clients(lease_id)), None)

    def list_logs(self, lease_id: LeaseId) -> list[HolderLine]:
        return log_lines(client.local for client in self._find_clients(lease_id) if client.local)

    def _find_clients(self, lease_id: LeaseId) -> Iterator[Client]:
        return (client for client in self._clients if lease_id in client.leases)

    @cached_property
    def _clients(self) -> list[Client]:
        """The inspected processes. Merging them takes as long as they have leases."""
        return list(merge_clients(self._report))

    def find_work(self, target: Target) -> HolderWork | None:
        """Return what a target's process holds or, if that is not known, its session."""
        if not (target.lease_id and target.frees_lock):
            return None
        process = self._processes.get(target.lease_id, "")
        names = (key for key in target.kept if not key.startswith(self._report.prefixes))
        keys = [LockKey(name, 0, 0, 0, target.lease_id) for name in names]
        locks = filter(self._is_work, group_into_locks(keys, b"", self._policy))
        unread = {key.key: lock.name for lock in locks for key in lock.contenders}
        held = self._held.get(process or target.lease_id, {})
        return HolderWork(process=process, held=held, unread=unread)

    def _is_work(self, lock: Lock) -> bool:
        return classify_work(lock, self._policy) is not Role.OTHER

    @cached_property
    def _processes(self) -> dict[LeaseId, str]:
        """The process of each lease, as this run or an earlier one found it."""
        seen = self._report.seen_holders
        names = {lease_id: name_seen_holder(holder) for lease_id, holder in seen.items()}
        for client in self._clients:
            # Prefer the stored name, which has the host, so that one process has only one name.
            recalled = (seen[lease_id] for lease_id in client.leases.intersection(seen))
            same = (name_seen_holder(known) for known in recalled if known.process == client.name)
            names.update(dict.fromkeys(client.leases, next(same, client.name)))
        return names

    @cached_property
    def _held(self) -> dict[str | LeaseId, dict[bytes, bytes]]:
        """The keys and lock names of each process, or of each lease whose process is not known."""
        held: dict[str | LeaseId, dict[bytes, bytes]] = defaultdict(dict)
        for report in sorted(self._report.all_locks, key=lambda report: -report.held_s):
            lock = report.lock
            if self._is_work(lock) and not (report.is_released or lock.foreign_holder):
                for key in lock.owners:
                    held[self._processes.get(key.lease_id, key.lease_id)][key.key] = lock.name
        return held


def describe_restart(results: Sequence[ActionResult[Target]]) -> Iterator[str]:
    """Yield the advice on restarting, then a line per known holder; nothing if all have exited."""
    done = [result.target for result in results if result.result in {Result.DONE, Result.PARTLY}]
    by_holder: dict[object, list[Target]] = defaultdict(list)
    for target in done:
        if target.frees_lock and target.action is not Action.QUARANTINE and not target.has_exited:
            process = target.work.process if target.work else ""
            by_holder[process or target.lease_id or target.holds].append(target)
    if not by_holder:
        return
    holders = list(by_holder.values())
    is_urgent = all(targets[0].verdict is VerdictKind.SELF_DEADLOCK for targets in holders)
    deleted = {key.key for target in done for key in target.affected_keys}
    remarks = (
        (targets, _describe_work(targets, deleted, is_urgent=is_urgent)) for targets in holders
    )
    # The holders with other work come first, so that they are not among those that are cut off.
    lines = [
        _name_holder(targets[0]) + remark
        for targets, remark in sorted(remarks, key=lambda pair: not pair[1])
        if remark or targets[0].process
    ]
    yield _advise(holders, is_urgent=is_urgent) + (":" if lines else ".")
    yield from lines[:MAX_NAMES]
    if more := len(lines[MAX_NAMES:]):
        yield and_more(more, "more holder")


def _advise(holders: Sequence[Sequence[Target]], *, is_urgent: bool) -> str:
    noun, they, their = ("holders", "they", "their") if holders[1:] else ("holder", "it", "its")
    lock_count = sum(len(target.approved_holds) for targets in holders for target in targets)
    risk = f"may act as if {they} still held {'these locks' if lock_count > 1 else 'the lock'}"
    cost = f"interrupts {their} other work, including any that this run did not see"
    if is_urgent:
        return f"Restart the old {noun}, or {they} {risk}. That {cost}"
    return f"The old {noun} {risk}. A restart fixes that, but {cost}"


def _name_holder(target: Target) -> str:
    if target.work and target.work.process:
        return target.work.process
    return safe(target.process) if target.process else f"the holder of {format_target_name(target)}"


def _describe_work(
    targets: Sequence[Target], deleted: Collection[bytes], *, is_urgent: bool
) -> str:
    """Return what follows a holder's name: its other locks, and why it alone needs a restart."""

    def name_locks(locks: Iterable[Mapping[bytes, bytes]]) -> str:
        names = (name for keys in locks for key, name in keys.items() if key not in deleted)
        return format_names(list(map(display_name, dict.fromkeys(names))))

    works = [target.work for target in targets if target.work]
    clauses = []
    if held := name_locks(work.held for work in works[:1]):  # the same for each of its targets
        clauses.append(f"still holds {held}")
    if unread := name_locks(work.unread for work in works):
        clauses.append(f"still holds or waits for {unread}")
    text = f", which {', and '.join(clauses)}" if clauses else ""
    if not is_urgent and any(target.verdict is VerdictKind.SELF_DEADLOCK for target in targets):
        text += " (needs the restart if it was deadlocked)"
    return text
