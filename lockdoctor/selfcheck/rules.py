"""Rate what `selfcheck` found: the cluster's members and the current user's permissions."""

from __future__ import annotations

import enum
from collections.abc import Iterator
from typing import NamedTuple, TypeAlias

from msgspec import Struct

from lockdoctor.etcd.versions import (
    TESTED_LINES,
    LeaseBug,
    Line,
    bugs_in,
    guards_leases,
    parse_version,
)
from lockdoctor.locks.actions import ClusterAlarm

DAY_S = 86_400.0
CERTIFICATE_SOON_S = 14 * DAY_S
"""A certificate that expires within this time is reported: two weeks to issue a new one."""

CLOCKS_APART_S = 5.0
"""A larger clock skew makes the timestamps that clients write misleading."""


class CheckLevel(enum.Enum):
    """The level of one item."""

    FINE = "ok"
    NOTE = "note"
    """Good to know; everything works."""
    PROBLEM = "problem"
    """A scan needs this, and it does not work."""


class MemberFacts(Struct, frozen=True, kw_only=True):
    """One endpoint, and what its member answers."""

    endpoint: str
    refusal: str | None = None
    """Why it did not answer; the other fields are unknown then."""
    cluster_id: int = 0
    member_id: int = 0
    leader_id: int | None = 0
    """0 where the member has no leader, None where this user may not see it."""
    raft_term: int = 0
    version: str = ""
    """Empty where it could not be read."""
    is_learner: bool = False
    answered_in_s: float = 0.0
    certificate_ends_at: float | None = None
    """POSIX seconds; None without TLS."""
    clock_ahead_s: tuple[float, float] | None = None
    """
    The minimum and the maximum time by which its wall clock is ahead of this machine's, in seconds;
    None where it does not answer.
    """


class Step(enum.Enum):
    """A step of a scan that the self-check tries."""

    READ_KEYS = enum.auto()
    READ_KEYS_OF_LEASES = enum.auto()
    """The other keys on the leases of a prefix's keys."""
    LIST_LEASES = enum.auto()
    READ_CLUSTER = enum.auto()


class LogIn(NamedTuple):
    """The first step, where a user is given."""

    user: str


class LocalFile(NamedTuple):
    """The history or the journal."""

    kind: str
    location: str


Subject: TypeAlias = Step | LogIn | LocalFile | str
"""What a check is about. A string is an endpoint, or a fixed label such as "cluster"."""


class StepNote(enum.Enum):
    """Why a step was denied or could not be tried."""

    KEYS_OF_LEASES_DENIED = enum.auto()
    LEASE_LIST_DENIED = enum.auto()
    NO_LEASE_TO_TRY = enum.auto()
    LEASE_IS_GONE = enum.auto()


class ClusterDenied(NamedTuple):
    """The facts on the cluster that this user may not read."""

    facts: tuple[str, ...]


class NotTried(NamedTuple):
    """The run ended before the step."""

    ended_by: str


class Permission(Struct, frozen=True, kw_only=True):
    """The outcome of trying one step of a scan."""

    what: Subject
    prefix: bytes | None = None
    """The prefix with which it was tried; None where that makes no difference."""
    refusal: StepNote | ClusterDenied | str | None = None
    """Why it cannot be done."""
    is_optional: bool = False
    """A scan can do without it, and reports what it could not read."""
    note: StepNote | NotTried | str | None = None
    """Other facts about it, where it can be done or was not tried."""


class SelfCheckFacts(Struct, frozen=True, kw_only=True):
    """Everything that was examined."""

    now: float
    """POSIX seconds."""
    members: tuple[MemberFacts, ...]
    login: Permission | None = None
    """None where no user was given."""
    permissions: tuple[Permission, ...] = ()
    """Empty where no member could be read from."""
    local: tuple[Permission, ...] = ()
    """Items about this machine: history, journal."""
    alarms: tuple[ClusterAlarm, ...] | None = None
    """The alarms of the cluster, the worst first; None where they could not be read."""


class KnownBug(NamedTuple):
    """A bug of the member's release."""

    bug: LeaseBug
    line: Line


class UnreadableVersion(NamedTuple):
    """A version that is empty, or not of etcd's form."""

    version: str


class UntestedVersion(NamedTuple):
    """A version older than any that lockdoctor is tested with."""

    version: str


class CertificateLeft(NamedTuple):
    """Seconds until the TLS certificate of a member expires; negative afterwards."""

    left_s: float


class ClockApart(NamedTuple):
    """Minimum seconds between a member's wall clock and this machine's."""

    at_least_s: float
    is_ahead: bool


class EndpointFault(enum.Enum):
    """What is wrong with the endpoints as a whole."""

    DIFFERENT_CLUSTERS = enum.auto()
    NO_LEADER_AMONG_THEM = enum.auto()


SelfCheckFact: TypeAlias = (
    ClusterAlarm
    | MemberFacts
    | UnreadableVersion
    | UntestedVersion
    | KnownBug
    | CertificateLeft
    | ClockApart
    | EndpointFault
    | Permission
)
"""What one check reports; render.py turns it into text."""


class CheckItem(Struct, frozen=True, kw_only=True):
    """One line of the result."""

    about: Subject
    prefix: bytes | None = None
    mark: CheckLevel
    fact: SelfCheckFact


class SelfCheck(Struct, frozen=True, kw_only=True):
    """The result, and the facts behind it."""

    facts: SelfCheckFacts
    remarks: tuple[CheckItem, ...]

    @property
    def has_problem(self) -> bool:
        """Return whether a step that a scan needs does not work."""
        return any(remark.mark is CheckLevel.PROBLEM for remark in self.remarks)

    @property
    def is_blind(self) -> bool:
        """Return whether etcd could not be read at all."""
        return not self.facts.permissions

    @property
    def guards_leases(self) -> bool:
        """Return whether a member lists leases only to a role that may read every key."""
        versions = (parse_version(member.version) for member in self.facts.members)
        return any(guards_leases(version) for version in versions if version)


def analyze(facts: SelfCheckFacts) -> SelfCheck:
    """Return the level of everything that was examined."""
    remarks = [*_alarms(facts.alarms or ())]
    remarks += [remark for member in facts.members for remark in _member(member, facts.now)]
    remarks += _cluster(facts.members)
    tried = [*([facts.login] if facts.login else []), *facts.permissions, *facts.local]
    remarks += map(_permission, tried)
    return SelfCheck(facts=facts, remarks=tuple(remarks))


def _alarms(alarms: tuple[ClusterAlarm, ...]) -> Iterator[CheckItem]:
    """Yield the alarms first: an alarm might be the cause of everything else."""
    for alarm in alarms:
        yield CheckItem(about="cluster", mark=CheckLevel.PROBLEM, fact=alarm)


def _member(member: MemberFacts, now: float) -> Iterator[CheckItem]:
    about = member.endpoint
    yield CheckItem(about=about, mark=_rank_level(member), fact=member)
    if member.refusal is not None:
        return
    for fact in _version(member.version):
        yield CheckItem(about=about, mark=CheckLevel.NOTE, fact=fact)
    if member.certificate_ends_at is not None:
        left_s = member.certificate_ends_at - now
        mark = _certificate_level(left_s)
        yield CheckItem(about=about, mark=mark, fact=CertificateLeft(left_s))
    if member.clock_ahead_s is not None:
        at_least_s, at_most_s = member.clock_ahead_s
        apart = ClockApart(max(at_least_s, -at_most_s, 0.0), is_ahead=at_least_s > 0)
        if apart.at_least_s >= CLOCKS_APART_S:
            yield CheckItem(about=about, mark=CheckLevel.NOTE, fact=apart)


def _rank_level(member: MemberFacts) -> CheckLevel:
    if member.refusal is not None or member.leader_id == 0:
        return CheckLevel.PROBLEM
    return CheckLevel.NOTE if member.is_learner else CheckLevel.FINE


def _version(text: str) -> Iterator[SelfCheckFact]:
    version = parse_version(text)
    if version is None:
        yield UnreadableVersion(text)
        return
    if version.line < TESTED_LINES[0]:
        yield UntestedVersion(text)
    yield from (KnownBug(bug, version.line) for bug in bugs_in(version))


def _certificate_level(left_s: float) -> CheckLevel:
    if left_s <= 0:
        return CheckLevel.PROBLEM
    return CheckLevel.NOTE if left_s <= CERTIFICATE_SOON_S else CheckLevel.FINE


def _cluster(members: tuple[MemberFacts, ...]) -> Iterator[CheckItem]:
    answered = [member for member in members if member.refusal is None]
    clusters = {member.cluster_id for member in answered}
    if len(clusters) > 1:
        fault = EndpointFault.DIFFERENT_CLUSTERS
        yield CheckItem(about="endpoints", mark=CheckLevel.PROBLEM, fact=fault)
    elif answered and all(member.leader_id not in {None, member.member_id} for member in answered):
        fault = EndpointFault.NO_LEADER_AMONG_THEM
        yield CheckItem(about="endpoints", mark=CheckLevel.NOTE, fact=fault)


def _permission(tried: Permission) -> CheckItem:
    mark = CheckLevel.NOTE if tried.note else CheckLevel.FINE
    if tried.refusal is not None:
        mark = CheckLevel.NOTE if tried.is_optional else CheckLevel.PROBLEM
    return CheckItem(about=tried.what, prefix=tried.prefix, mark=mark, fact=tried)
