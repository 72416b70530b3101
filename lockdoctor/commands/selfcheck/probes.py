"""Probe etcd for `selfcheck`: query each member, and try the steps of a scan."""

import asyncio
import contextlib
import re
import ssl
from collections.abc import AsyncIterator, Sequence
from datetime import UTC
from email.utils import parsedate_to_datetime

from msgspec.structs import replace

from lockdoctor.commands.selfcheck.rules import MemberInfo, ScanStep, SelfCheckData, StepResult
from lockdoctor.core.interfaces import Clock, StopRequest
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId, LeaseSample
from lockdoctor.errors import NO_RESPONSE_ERRORS, AccessDeniedError, ClusterError
from lockdoctor.etcd.client import EtcdCluster
from lockdoctor.etcd.connection.connection import Connection, KeyRange
from lockdoctor.etcd.connection.diagnose import probe
from lockdoctor.etcd.connection.endpoints import Endpoint
from lockdoctor.etcd.connection.errors import quote_key
from lockdoctor.etcd.connection.identify import StatusReply
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.protos import LATEST, prefix_range, rpc

MAX_KEYS_SEARCHED = 64
"""How many keys under a prefix are searched for one that has a lease."""

MAX_LOOKUPS_PER_S = 100.0

_DATE_HEADER = re.compile(rb"^date: *([^\r\n]{1,64})\r?$", re.IGNORECASE | re.MULTILINE)

_VERSION_FIELD = re.compile(rb'"etcdserver": *"([0-9A-Za-z.+-]{1,64})"')


async def inspect_cluster(
    settings: ConnectionSettings, clock: Clock, prefixes: Sequence[bytes], stop: StopRequest
) -> SelfCheckData:
    """
    Query each member, and try every step that a scan needs. Nothing is written to etcd.

    After a stop request, the remaining steps are recorded as not tried.
    """
    connection = Connection(settings, clock)
    try:
        statuses = await connection.read_all_statuses()
        members = await asyncio.gather(
            *(_inspect_member(endpoint, status, settings, clock) for endpoint, status in statuses)
        )
        login = await _try_login(connection, settings)
        steps: list[StepResult] = []
        alarms: tuple[ClusterAlarm, ...] | None = None
        if login.failure is None:
            cluster = EtcdCluster(connection, clock, MAX_LOOKUPS_PER_S)
            with contextlib.suppress(ClusterError):  # the steps below report what fails
                alarms = (await cluster.status()).alarms
            steps = [step async for step in _try_scan_steps(connection, cluster, prefixes, stop)]
            if cluster.denied:
                refusal = f"denied: {', '.join(cluster.denied)}; scans work without it"
                steps.append(
                    StepResult(subject=ScanStep.READ_CLUSTER, failure=refusal, is_optional=True)
                )
        any_responded = any(member.error is None for member in members)
        shows_login = settings.user is not None and any_responded
        uses_tls = any(endpoint.uses_tls for endpoint, _ in statuses)
        validity = settings.read_client_validity() if uses_tls else None
        return SelfCheckData(
            client_certificate_expires_at=validity.expires_at if validity else None,
            now=clock.now(),
            members=tuple(members),
            login=login if shows_login else None,
            steps=tuple(steps),
            alarms=alarms,
        )
    finally:
        await connection.close()


async def _try_login(connection: Connection, settings: ConnectionSettings) -> StepResult:
    """Open the connection, logging in if a user is configured, and return the outcome."""
    subject = f"log in as {settings.user}"
    try:
        await connection.open()
    except NO_RESPONSE_ERRORS as error:
        return StepResult(subject=subject, failure=str(error))
    return StepResult(subject=subject)


async def _inspect_member(
    endpoint: Endpoint, status: StatusReply | str, settings: ConnectionSettings, clock: Clock
) -> MemberInfo:
    """Combine a member's status with what it reports over HTTP. A string status is its error."""
    if isinstance(status, str):
        return MemberInfo(endpoint=endpoint.text, error=status)
    member = MemberInfo(
        endpoint=endpoint.text,
        cluster_id=status.cluster_id,
        member_id=status.member_id,
        leader_id=status.leader_id,
        raft_term=status.raft_term,
        version=status.version,
        is_learner=status.is_learner,
        response_time_s=status.answered_at - status.asked_at,
    )
    asked_at = clock.now()
    try:
        context = settings.create_context() if endpoint.uses_tls else None
        probing = probe(endpoint, context, settings.expected_name(endpoint.host))
        answer = await asyncio.wait_for(probing, settings.dial_timeout_s)
    except OSError, TimeoutError:
        return member  # a scan does not need HTTP/1.1
    not_after = (answer.certificate or {}).get("notAfter")
    version = _VERSION_FIELD.search(answer.response)
    return replace(
        member,
        version=member.version or (version[1].decode("ascii") if version else ""),
        certificate_expires_at=ssl.cert_time_to_seconds(not_after) if not_after else None,
        clock_ahead_s=clock_ahead_s(answer.response, asked_at, clock.now()),
    )


def clock_ahead_s(
    response: bytes, asked_at: float, answered_at: float
) -> tuple[float, float] | None:
    """
    Return (lower, upper) bounds on how far a server's clock is ahead, from its Date header.

    The header is rounded down to a whole second, and was written at some point between `asked_at`
    and `answered_at`. Return None if it is missing or invalid.
    """
    match = _DATE_HEADER.search(response)
    if match is None:
        return None
    try:
        date = parsedate_to_datetime(match[1].decode("ascii"))
    except ValueError, IndexError:
        return None
    server_s = date.replace(tzinfo=date.tzinfo or UTC).timestamp()
    return server_s - answered_at, server_s + 1 - asked_at


async def _try_scan_steps(
    connection: Connection, cluster: EtcdCluster, prefixes: Sequence[bytes], stop: StopRequest
) -> AsyncIterator[StepResult]:
    """Try each step of a scan, and yield its outcome."""
    for prefix in prefixes:
        if stop.reason:
            yield StepResult(subject=ScanStep.READ_KEYS, prefix=prefix, stopped_by=stop.reason)
            continue
        try:
            lease_id = await _find_any_lease(connection, prefix)
        except ClusterError as error:
            yield StepResult(subject=ScanStep.READ_KEYS, prefix=prefix, failure=str(error))
            continue
        yield StepResult(subject=ScanStep.READ_KEYS, prefix=prefix)
        yield await _try_attached_keys(cluster, prefix, lease_id)
    if stop.reason:
        yield StepResult(subject=ScanStep.LIST_LEASES, stopped_by=stop.reason)
        return
    yield await _try_lease_list(cluster)
    # The result is not needed. A denial is recorded in `cluster.denied`, and reported from there.
    with contextlib.suppress(ClusterError):
        await cluster.members()


async def _find_any_lease(connection: Connection, prefix: bytes) -> LeaseId:
    """Return the lease of one of the first keys under a prefix; NO_LEASE if none has one."""
    start, end = prefix_range(prefix)
    request = rpc.RangeRequest(key=start, range_end=end, limit=MAX_KEYS_SEARCHED, revision=LATEST)
    action = f"read the keys under {quote_key(prefix)}"
    response = await connection.read_range(request, action, KeyRange(prefix))
    return LeaseId(next((key.lease for key in response.message.kvs if key.lease), NO_LEASE))


async def _try_attached_keys(cluster: EtcdCluster, prefix: bytes, lease_id: LeaseId) -> StepResult:
    """Try to read the keys that are attached to a lease."""
    step = ScanStep.READ_KEYS_OF_LEASES
    if lease_id == NO_LEASE:
        return StepResult(subject=step, prefix=prefix, note="not tried: found no key with a lease")
    try:
        (lease_sample,) = [
            sample async for sample in cluster.read_leases([lease_id], with_keys=True)
        ]
    except ClusterError as error:
        return StepResult(subject=step, prefix=prefix, failure=str(error))
    if not isinstance(lease_sample, LeaseSample):
        note = "not tried: the lease expired or was revoked"
        return StepResult(subject=step, prefix=prefix, note=note)
    if lease_sample.attached_keys is None:
        refusal = "this role cannot read every key on a lease, so `revoke` would refuse that lease"
        return StepResult(subject=step, prefix=prefix, failure=refusal, is_optional=True)
    return StepResult(subject=step, prefix=prefix)


async def _try_lease_list(cluster: EtcdCluster) -> StepResult:
    step = ScanStep.LIST_LEASES
    try:
        await cluster.leases()
    except AccessDeniedError:
        refusal = (
            "denied: scans work, but cannot see keyless leases, and so cannot find session leaks"
        )
        return StepResult(subject=step, failure=refusal, is_optional=True)
    except ClusterError as error:
        return StepResult(subject=step, failure=str(error))
    return StepResult(subject=step)
