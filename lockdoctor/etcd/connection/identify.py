"""
Read a member's identity from its status, or else from another response's header.

With authentication enabled, etcd 3.4.42 to 3.4.45, 3.5.28 to 3.5.31 and 3.6.0 to 3.6.11 show the
status only to root. From 3.6.14 and 3.7.1, any token is enough (etcd issues 21466 and 21663). The
fallback is a lease lookup without keys, which needs no key permission in any release. Its header
has the cluster ID, member ID, raft term and revision. Tested in
tests/e2e/scenarios/test_least_role.py.
"""

import asyncio
import re
import shlex
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any, NamedTuple

import grpc.aio
from google.protobuf.unknown_fields import UnknownFieldSet
from msgspec import Struct

from lockdoctor.core.formatting import safe
from lockdoctor.core.locks.alarms import ClusterAlarm, sort_alarms
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.errors import AccessDeniedError, ClusterError, ClusterUnreachableError
from lockdoctor.etcd.connection.auth import LEADER_REQUIRED, request_metadata
from lockdoctor.etcd.connection.diagnose import ONLY_HTTP, diagnose_endpoint
from lockdoctor.etcd.connection.errors import (
    is_connection_refused,
    is_from_learner,
    is_no_leader,
    is_permission_denied,
    is_plain_http,
    is_timeout,
    lacks_lease_api,
    one_line,
    translate_auth_error,
)
from lockdoctor.etcd.connection.member import Member
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.protos import rpc

ERRORS_FIELD = 8
IN_USE_FIELD = 9
IS_LEARNER_FIELD = 10
"""Field numbers that StatusResponse gained in etcd 3.4, after etcd3's messages were generated."""

NO_LEADER = "it has no leader"

_ALARM = re.compile(rb"(?:memberID:\s*(\d+)\s+)?alarm:\s*(\w+)")
"""Matches an alarm in a status's errors, as Go prints AlarmMember. It omits a member ID of 0."""


class Identity(Struct, frozen=True):
    """What a member reports about itself and its cluster."""

    message: Any
    """A StatusResponse, or another response if this user may not read the status."""

    @property
    def has_status(self) -> bool:
        """Return whether this user may read the status."""
        return isinstance(self.message, rpc.StatusResponse)

    @property
    def cluster_id(self) -> int:
        return int(self.message.header.cluster_id)

    @property
    def member_id(self) -> int:
        return int(self.message.header.member_id)

    @property
    def leader_id(self) -> int | None:
        """Return the leader's ID; 0 without a leader, None if the status is hidden."""
        return int(self.message.leader) if self.has_status else None

    @property
    def raft_term(self) -> int:
        """
        Return the member's raft term.

        If the status is hidden, this is the term of the last entry that the member applied.
        """
        return int(self.message.raftTerm if self.has_status else self.message.header.raft_term)

    @property
    def version(self) -> str:
        """Return the version of etcd; empty if the status is hidden."""
        return str(self.message.version) if self.has_status else ""

    @property
    def bytes_in_use(self) -> int:
        """Return the size of the data in the member's database; 0 if the status is hidden."""
        return next(self._unknown_fields(IN_USE_FIELD), 0)

    @property
    def is_learner(self) -> bool:
        """Return whether the member is a learner, which serves its status but no reads."""
        return any(self._unknown_fields(IS_LEARNER_FIELD))

    @property
    def alarms(self) -> tuple[ClusterAlarm, ...] | None:
        """Return the alarms of the cluster; None if the status is hidden."""
        if not self.has_status:
            return None
        alarms = _ALARM.findall(b"\n".join(self._unknown_fields(ERRORS_FIELD)))
        return sort_alarms(ClusterAlarm(name.decode(), int(member or 0)) for member, name in alarms)

    @property
    def can_serve(self) -> bool:
        """Return whether the member has a leader and is not a learner, and so can serve reads."""
        # If the status is hidden, the fallback lookup succeeded, which already proves both.
        return not self.has_status or (self.leader_id != 0 and not self.is_learner)

    @property
    def rank(self) -> tuple[int, bool]:
        """
        Return the key for choosing a member: the highest raft term wins, then the leader.

        The term comes first, because a partitioned leader may still think that it leads an old
        term.
        """
        return self.raft_term, self.leader_id == self.member_id

    def _unknown_fields(self, number: int) -> Iterator[Any]:
        """Yield the values of a status field that is newer than etcd3's message definitions."""
        if self.has_status:
            fields = UnknownFieldSet(self.message)
            yield from (field.data for field in fields if field.field_number == number)


class StatusReply(Identity, frozen=True):
    """An `Identity`, with the member that sent it and the start and end times of the request."""

    member: Member
    asked_at: float
    answered_at: float


class UnreachableMember(NamedTuple):
    """A member whose identity could not be read, with the error."""

    member: Member
    error: Any

    @property
    def auth_error(self) -> AccessDeniedError | None:
        """Return the error to show if the failure was about authentication, or else None."""
        if isinstance(self.error, AccessDeniedError):
            return self.error
        return translate_auth_error(self.error.details() or "", "read its status")


def identity_call(member: Member) -> Callable[..., Awaitable[Any]]:
    """
    Return a callable that reads a member's identity, with the signature of a gRPC method.

    It requests the status. If that is denied, it looks up a lease that does not exist instead, and
    does not request that member's status again.
    """

    async def read_identity(
        _request: object,
        *,
        timeout: float,  # noqa: ASYNC109  # the signature of a gRPC call
        metadata: Sequence[tuple[str, str]],
    ) -> Any:
        if member.allows_status:
            try:
                return await member.maintenance.Status(
                    rpc.StatusRequest(), timeout=timeout, metadata=metadata
                )
            except grpc.aio.AioRpcError as error:
                if not is_permission_denied(error):
                    raise
                member.allows_status = False
        request = rpc.LeaseTimeToLiveRequest(ID=NO_LEASE)
        return await member.lease.LeaseTimeToLive(request, timeout=timeout, metadata=metadata)

    return read_identity


async def no_member_error(
    replies: Sequence[StatusReply | UnreachableMember],
    token: str | None,
    settings: ConnectionSettings,
) -> ClusterError:
    """Build the error for when no endpoint is usable, with the reason for each one."""
    for reply in replies:
        if isinstance(reply, UnreachableMember) and reply.auth_error is not None:
            return reply.auth_error
    reasons = await asyncio.gather(*(_explain_unusable(reply, token) for reply in replies))
    pairs = zip(replies, reasons, strict=True)
    details = "; ".join(
        f"{reply.member.endpoint.display_name}: {reason}" for reply, reason in pairs
    )
    if NO_LEADER in reasons:
        # A member cannot tell whether its peers are down, or have a leader without it.
        others = await _list_other_endpoints(replies, replies[reasons.index(NO_LEADER)], token)
        advice = "restart the members that are down, or restore the network between them."
        if others:
            flag = f"`--endpoints {safe(shlex.quote(','.join(others)))}`"
            advice = f"try the other members with {flag}. If they have no leader either, {advice}"
        elif others is None:
            advice = f"try the other members' endpoints. If they have no leader either, {advice}"
        return ClusterUnreachableError(
            f"Cannot read etcd: {details}. Such a member is cut off from its peers, or too many of"
            f" them are down. {advice[0].upper()}{advice[1:]}"
        )
    remedy = "Check etcd's health, the network, and the address."
    if settings.identity.cluster_id:  # it responded earlier, so the endpoints are right
        remedy = "It stopped responding during this run. Check etcd's health, and the network."
    elif settings.unselected_clusters:
        flags = (f"`--cluster {shlex.quote(name)}`" for name in settings.unselected_clusters)
        remedy = f"That is the default endpoint. For a cluster of the config: {' or '.join(flags)}"
    elif settings.endpoints == ConnectionSettings().endpoints:
        remedy = (
            "That is the default endpoint. To use another: `export ETCDCTL_ENDPOINTS=HOST:2379`"
        )
    return ClusterUnreachableError(f"Cannot reach etcd: {details}. {remedy}")


async def _list_other_endpoints(
    replies: Sequence[StatusReply | UnreachableMember],
    leaderless: StatusReply | UnreachableMember,
    token: str | None,
) -> list[str] | None:
    """Return a client URL of each member that was not tried; None if they cannot be listed."""
    member = leaderless.member
    try:
        # A member answers this from its own state, but only if the request requires no leader.
        listed = await member.cluster.MemberList(
            rpc.MemberListRequest(),
            timeout=member.settings.dial_timeout_s,
            metadata=[item for item in request_metadata(token) if item != LEADER_REQUIRED],
        )
    except grpc.aio.AioRpcError:
        return None
    peers = [peer for peer in listed.members if peer.ID]  # the gRPC proxy lists only itself
    tried = {reply.member.endpoint.address for reply in replies}
    others = [
        peer.clientURLs[0]
        for peer in peers
        if peer.clientURLs and listed.header.member_id != peer.ID
        if tried.isdisjoint(url.partition("://")[2] for url in peer.clientURLs)
    ]
    return others if peers else None


async def status_or_reason(
    reply: StatusReply | UnreachableMember, token: str | None
) -> StatusReply | str:
    """Return a member's status, or the reason why it could not be read."""
    if isinstance(reply, UnreachableMember):
        return str(reply.auth_error) if reply.auth_error else await _explain_unusable(reply, token)
    # Every etcd cluster has an ID, so a server without one may not be etcd.
    not_etcd = None if reply.cluster_id else await _explain_not_etcd(reply, token)
    return not_etcd or reply


async def _explain_unusable(reply: StatusReply | UnreachableMember, token: str | None) -> str:
    """Explain why a member cannot serve reads, probing its port if gRPC's error is unclear."""
    not_etcd = await _explain_not_etcd(reply, token)
    if not_etcd is not None:
        return not_etcd
    if isinstance(reply, StatusReply):
        return "it is a learner, which serves no reads" if reply.leader_id else NO_LEADER
    if is_no_leader(reply.error):
        return NO_LEADER
    if is_from_learner(reply.error):
        return "it is a learner, which serves no reads"
    member, timeout_s = reply.member, reply.member.settings.dial_timeout_s
    if is_plain_http(reply.error):
        fallback = ONLY_HTTP
    elif is_timeout(reply.error):
        fallback = f"no answer within {timeout_s:g}s"
    elif is_connection_refused(reply.error):
        fallback = "it refused the connection, but answers again: it may have restarted"
    elif member.has_outdated_tls():  # the probe uses the new files, and so finds nothing wrong
        fallback = "the certificate files have changed since lockdoctor connected"
    else:
        details = one_line(reply.error.details() or "")
        fallback = f"this is etcd, but not its client port ({details}): check the port"
    return await diagnose_endpoint(member.endpoint, member.settings, timeout_s, fallback)


async def _explain_not_etcd(
    reply: StatusReply | UnreachableMember, token: str | None
) -> str | None:
    """Probe for the lease API. Return why the server is not etcd, or None if it might be."""
    if isinstance(reply, UnreachableMember) and not lacks_lease_api(reply.error):
        return None
    try:
        await reply.member.lease.LeaseLeases(
            rpc.LeaseLeasesRequest(),
            timeout=reply.member.settings.dial_timeout_s,
            metadata=request_metadata(token),
        )
    except grpc.aio.AioRpcError as error:
        if lacks_lease_api(error):
            details = one_line(error.details() or "")
            return f"this is not etcd (it answers {details!r} to LeaseLeases): it has no lease API"
    return None
