"""
Reads a member's identity: from its status, or from another answer's header.

etcd 3.4.42 to 3.4.45, 3.5.28 to 3.5.31 and 3.6.0 to 3.6.11 show the status only to root where
authentication is on. From 3.6.14 and 3.7.1 on a token suffices (etcd issues 21466 and 21663). A
lookup of a lease without its keys needs no permission on any key in any release. Its answer's
header names cluster, member, raft term and revision. Tested in
tests/e2e/scenarios/test_least_role.py.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any, NamedTuple

import grpc.aio
from google.protobuf.unknown_fields import UnknownFieldSet
from msgspec import Struct

from lockdoctor.errors import AccessDeniedError, ClusterError, ClusterUnreachableError
from lockdoctor.etcd.connection.diagnose import ONLY_HTTP, explain
from lockdoctor.etcd.connection.errors import (
    access_denied,
    is_http,
    is_of_learner,
    is_permission_denied,
    is_timeout,
    is_without_leader,
    is_without_leases,
    one_line,
)
from lockdoctor.etcd.connection.member import Member
from lockdoctor.etcd.connection.settings import ConnectionSettings, metadata_of
from lockdoctor.etcd.protos import rpc
from lockdoctor.locks.actions import ClusterAlarm, worst_first
from lockdoctor.locks.leases import NO_LEASE

ERRORS_FIELD = 8
IN_USE_FIELD = 9
IS_LEARNER_FIELD = 10
"""The field number in StatusResponse, since etcd 3.4; etcd3's messages are older."""

NO_LEADER = "it has no leader"

_ALARM = re.compile(rb"(?:memberID:\s*(\d+)\s+)?alarm:\s*(\w+)")
"""An alarm in those errors, as Go prints AlarmMember; Go omits a member of 0."""


class Identity(Struct, frozen=True):
    """The answer of a member about itself."""

    message: Any
    """A StatusResponse, or another answer where this user may not read the status."""

    @property
    def shows_status(self) -> bool:
        """Return whether this user may read the status."""
        return isinstance(self.message, rpc.StatusResponse)

    @property
    def cluster_id(self) -> int:
        """Return the ID of the member's cluster."""
        return int(self.message.header.cluster_id)

    @property
    def member_id(self) -> int:
        """Return the member's own ID."""
        return int(self.message.header.member_id)

    @property
    def leader_id(self) -> int | None:
        """Return the leader's ID; 0 without a leader, None if the status is hidden."""
        return int(self.message.leader) if self.shows_status else None

    @property
    def raft_term(self) -> int:
        """
        Return the raft term.

        In a header it is the term of the last entry that the member has applied.
        """
        return int(self.message.raftTerm if self.shows_status else self.message.header.raft_term)

    @property
    def version(self) -> str:
        """Return the version of etcd; empty if the status is hidden."""
        return str(self.message.version) if self.shows_status else ""

    @property
    def bytes_in_use(self) -> int:
        """Return the size of the data in the member's database; 0 if the status is hidden."""
        return next(self._newer_fields(IN_USE_FIELD), 0)

    @property
    def is_learner(self) -> bool:
        """
        Return whether the member is a learner, which serves no reads.

        A learner refuses other requests.
        """
        return any(self._newer_fields(IS_LEARNER_FIELD))

    @property
    def alarms(self) -> tuple[ClusterAlarm, ...] | None:
        """Return the alarms of the cluster; None if the status is hidden."""
        if not self.shows_status:
            return None
        alarms = _ALARM.findall(b"\n".join(self._newer_fields(ERRORS_FIELD)))
        return worst_first(ClusterAlarm(name.decode(), int(member or 0)) for member, name in alarms)

    @property
    def can_serve(self) -> bool:
        """
        Return whether the member has a leader and serves reads.

        Without a leader it answers only the status.
        """
        return not self.shows_status or (self.leader_id != 0 and not self.is_learner)

    @property
    def rank(self) -> tuple[int, bool]:
        """
        Return the sort key: the newest raft term first, then leaders.

        A leader that was cut off might still report an old term.
        """
        return self.raft_term, self.leader_id == self.member_id

    def _newer_fields(self, number: int) -> Iterator[Any]:
        if self.shows_status:
            fields = UnknownFieldSet(self.message)
            yield from (field.data for field in fields if field.field_number == number)


class StatusReply(Identity, frozen=True):
    """An Identity with the member and the times around its answer."""

    member: Member
    asked_at: float
    answered_at: float


class UnreachableMember(NamedTuple):
    """An endpoint that did not answer the first request."""

    member: Member
    error: Any

    @property
    def denied(self) -> AccessDeniedError | None:
        """Return the error for the user if it concerns users or permissions."""
        if isinstance(self.error, AccessDeniedError):
            return self.error
        return access_denied(self.error.details() or "", "read its status")


def identity_call(member: Member) -> Callable[..., Awaitable[Any]]:
    """
    Return the call that reads a member's identity.

    It requests the status, else a lease that does not exist. A denied status is not requested
    again.
    """

    async def ask(
        _: object, *, timeout: float, metadata: Sequence[tuple[str, str]]
    ) -> Any:  # the request is chosen here
        if member.shows_status:
            try:
                return await member.maintenance.Status(
                    rpc.StatusRequest(), timeout=timeout, metadata=metadata
                )
            except grpc.aio.AioRpcError as error:
                if not is_permission_denied(error):
                    raise
                member.shows_status = False
        request = rpc.LeaseTimeToLiveRequest(ID=NO_LEASE)
        return await member.lease.LeaseTimeToLive(request, timeout=timeout, metadata=metadata)

    return ask


async def no_member_error(
    answers: Sequence[StatusReply | UnreachableMember],
    token: str | None,
    settings: ConnectionSettings,
) -> ClusterError:
    """Return the error for endpoints that all failed."""
    for answer in answers:
        if isinstance(answer, UnreachableMember) and answer.denied is not None:
            return answer.denied
    reasons = await asyncio.gather(*(_reason(answer, token) for answer in answers))
    named = zip(answers, reasons, strict=True)
    listed = "; ".join(f"{answer.member.endpoint.shown}: {why}" for answer, why in named)
    if NO_LEADER in reasons:
        return ClusterUnreachableError(
            f"The etcd cluster has no quorum: {listed}. Restart the members that are down, or"
            " restore the network between them."
        )
    remedy = "Use `--endpoints HOST:2379`, or set ETCDCTL_ENDPOINTS."
    if settings.endpoints == ConnectionSettings().endpoints:
        remedy = (
            "That is the default endpoint. To use another: `export ETCDCTL_ENDPOINTS=HOST:2379`"
        )
    return ClusterUnreachableError(f"Cannot reach etcd: {listed}. {remedy}")


async def status_or_reason(
    answer: StatusReply | UnreachableMember, token: str | None
) -> StatusReply | str:
    """Return the status of a member, or why it cannot be read from."""
    if isinstance(answer, UnreachableMember):
        return str(answer.denied) if answer.denied else await _reason(answer, token)
    # Every etcd cluster has an ID.
    not_etcd = None if answer.cluster_id else await _not_etcd_reason(answer, token)
    return not_etcd or answer


async def _reason(answer: StatusReply | UnreachableMember, token: str | None) -> str:
    """Return why a member cannot be read from."""
    not_etcd = await _not_etcd_reason(answer, token)
    if not_etcd is not None:
        return not_etcd
    if isinstance(answer, StatusReply):
        return "it is a learner, which serves no reads" if answer.leader_id else NO_LEADER
    if is_without_leader(answer.error):
        return NO_LEADER
    if is_of_learner(answer.error):
        return "it is a learner, which serves no reads"
    member = answer.member
    if is_http(answer.error):
        otherwise = ONLY_HTTP
    elif is_timeout(answer.error):
        otherwise = f"no answer within {member.dial_timeout_s:g}s"
    else:
        details = one_line(answer.error.details() or "")
        otherwise = f"this is etcd, but not its client port ({details}): check the port"
    return await explain(member.endpoint, member.tls, member.dial_timeout_s, otherwise)


async def _not_etcd_reason(
    answer: StatusReply | UnreachableMember, token: str | None
) -> str | None:
    """Return why a gRPC server is not etcd; None where it might be etcd."""
    if isinstance(answer, UnreachableMember) and not is_without_leases(answer.error):
        return None
    try:
        await answer.member.lease.LeaseLeases(
            rpc.LeaseLeasesRequest(),
            timeout=answer.member.dial_timeout_s,
            metadata=metadata_of(token),
        )
    except grpc.aio.AioRpcError as error:
        if is_without_leases(error):
            details = one_line(error.details() or "")
            return f"this is not etcd (it answers {details!r} to LeaseLeases): it has no lease API"
    return None
