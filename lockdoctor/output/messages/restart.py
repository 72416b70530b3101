"""The end of a Fix line: whether the holder needs a restart, and what that would end."""

from collections.abc import Collection, Iterator

from lockdoctor.core.formatting import brief_name
from lockdoctor.core.locks.leases import LeaseId, hex_id
from lockdoctor.core.model.verdict import FLAGGING_VERDICTS, RESTART_COST
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.clients import merge_clients
from lockdoctor.output.messages.findings import name_some


def describe_restart(finding: Finding, report: Report) -> str:
    """Say what follows a fix of the code: a restart and its cost, unless `revoke` avoids that."""
    verdict, lock = finding
    owners = [client for client in merge_clients(report) if client.leases & {*verdict.leases}]
    # By default a dump is named after its address, and "restart host:6060" would make no sense.
    program = next((owner.program for owner in owners if ":" not in owner.program), "the process")
    leases = {*verdict.leases}.union(*(owner.leases for owner in owners))
    work = list(dict.fromkeys(_list_other_work(lock, leases, report)))
    cost = f"{RESTART_COST}, such as {name_some(work, brief_name)}" if work else RESTART_COST
    if lock is None or verdict.kind not in FLAGGING_VERDICTS:
        return f"Then restart {program}, {cost}."
    ttl_s = lock.holder_trace and lock.holder_trace.granted_ttl_s
    expiry = f" The lock then expires within {ttl_s}s." if ttl_s else ""
    return f"`revoke` frees the lock without a restart. Or restart {program}, {cost}.{expiry}"


def _list_other_work(
    lock: LockReport | None, leases: Collection[LeaseId], report: Report
) -> Iterator[bytes]:
    """Yield the names of what a process has besides one lock, its session's keys first."""
    holder = lock.lock.holder if lock else None
    if lock and holder and lock.holder_trace:
        # `show` scans only one lock, but etcd lists all the keys on its lease.
        suffix = f"/{hex_id(holder.lease_id)}".encode()
        keys = (key for key in lock.holder_trace.attached_keys if key != holder.key)
        yield from (key.removesuffix(suffix) for key in keys)
    for other in report.recognized_locks:
        key = None if other.is_released else other.lock.holder
        if key and key != holder and key.lease_id in leases:
            yield other.lock.name
