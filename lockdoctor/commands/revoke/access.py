"""Ask etcd what the login of a `revoke` may do, so that no wait or suggested step is in vain."""

from collections.abc import Iterable, Sequence

from lockdoctor.core.interfaces import Cluster
from lockdoctor.core.locks.grouping import queue_of_key
from lockdoctor.core.locks.leases import LeaseSample
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.errors import AccessDeniedError, ClusterError
from lockdoctor.remediation.context import NO_WRITE_ACCESS, RemediationContext, read_lease
from lockdoctor.scan.request import ScanRequest, Subject

MAX_PROBES = 100
"""Each probe goes through etcd's raft log. With more locks, only the plan's are probed, later."""


async def may_read(cluster: Cluster, prefixes: Iterable[bytes]) -> bool:
    """Return whether etcd confirms that this user may read all keys under the prefixes."""
    try:
        for prefix in prefixes:
            await cluster.count_keys(prefix)
    except ClusterError:
        return False
    return True


async def require_writable_key(request: ScanRequest, context: RemediationContext) -> None:
    """
    Fail before the scan if this user may delete none of the keys that it could select.

    A role may write only a part of what it reads, so a denied prefix proves nothing by itself.

    Raises:
        AccessDeniedError: etcd denied every key.
    """
    may_delete = context.key_writer.may_delete
    keys: list[LockKey] = []
    try:
        if request.subjects:
            for subject in request.subjects:
                if not (own := await _read_subject(subject, context)):
                    return  # a keyless lease, which any user may revoke, or a name to resolve
                keys += own
        else:
            for prefix in request.prefixes:
                # Fast path: a role that may write the whole prefix needs no read of its keys.
                if prefix and await may_delete(prefix):
                    return
                keys += (await context.cluster.keys(prefix)).keys
    except AccessDeniedError:
        return  # the scan says what this user may not read
    probes = {queue_of_key(key, context.recipes): key.key for key in reversed(keys)}
    if not 0 < len(probes) <= MAX_PROBES:
        return
    for key in probes.values():
        if await may_delete(key):
            return
    raise AccessDeniedError(NO_WRITE_ACCESS)


async def _read_subject(subject: Subject, context: RemediationContext) -> Sequence[LockKey]:
    """Return the keys of a named lease, queue or key; none if they are not known."""
    if subject.lease_id is not None:
        sample = await read_lease(context.cluster, subject.lease_id)
        names = sample.attached_keys or () if isinstance(sample, LeaseSample) else ()
        return [LockKey(name, 0, 0, 0, subject.lease_id) for name in names]
    if not subject.is_key:
        queue = await context.cluster.keys(subject.name.removesuffix(b"/") + b"/")
        if queue.keys:
            return queue.keys
    key = await context.key_writer.key(subject.name)
    return [key] if key else []
