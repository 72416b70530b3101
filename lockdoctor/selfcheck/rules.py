"""Rate what `selfcheck` observed: the cluster's members and the current user's permissions."""

from __future__ import annotations

import enum
from collections.abc import Iterator
from typing import NamedTuple, TypeAlias

from msgspec import Struct

from lockdoctor.etcd.versions import (
    TESTED_LINES,
    LeaseBug,
    ReleaseLine,
    find_lease_bugs,
    parse_version,
    restricts_lease_list,
)
from lockdoctor.locks.alarms import ClusterAlarm
from lockdoctor.locks.durations import DAY_S

CERTIFICATE_WARNING_S = 14 * DAY_S
"""A certificate that expires within this time gets a note, leaving two weeks to renew it."""

CLOCK_SKEW_WARNING_S = 5.0
"""Clock skew of this much or more gets a note, since it makes clients' timestamps misleading."""


class CheckLevel(enum.Enum):
    """How serious the result of one check is."""

    OK = "ok"
    NOTE = "note"
    """Worth knowing, but scans work."""
    PROBLEM = "problem"
    """Something that a scan needs does not work."""


class MemberInfo(Struct, frozen=True, kw_only=True):
    """What the etcd member at one endpoint reports about itself."""

    endpoint: str
    error: str | None = None
    """The error if it did not respond, in which case the fields below are unset."""
    cluster_id: int = 0
    member_id: int = 0
    leader_id: int | None = 0
    """0 if the member has no leader; None if the user may not see which member leads."""
    raft_term: int = 0
    version: str = ""
    """The etcd version; empty if it could not be read."""
    is_learner: bool = False
    response_time_s: float = 0.0
    """The round-trip time of the status request."""
    certificate_expires_at: float | None = None
    """When its TLS certificate expires, as a POSIX timestamp; None without TLS."""
    clock_ahead_s: tuple[float, float] | None = None
    """The (lower, upper) bounds on how far its clock is ahead of this host's; None if unknown."""


class Step(enum.Enum):
    """A step of a scan that `selfcheck` tries."""

    READ_KEYS = enum.auto()
    READ_KEYS_OF_LEASES = enum.auto()
    """Read the other keys that are attached to a lock's lease."""
    LIST_LEASES = enum.auto()
    READ_CLUSTER = enum.auto()
    READ_METRICS = enum.auto()
    """Read the leader's count of expired leases."""


class LogIn(NamedTuple):
    """The login step, which is checked only if a user is configured."""

    user: str


class LocalFile(NamedTuple):
    """A file that lockdoctor keeps: the history or the journal."""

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
    """The parts of the cluster's information that the user may not read."""

    facts: tuple[str, ...]


class NotTried(NamedTuple):
    """A step was skipped because the run was stopped first."""

    stopped_by: str


class StepResult(Struct, frozen=True, kw_only=True):
    """The outcome of trying one step of a scan."""

    subject: Subject
    prefix: bytes | None = None
    """The prefix that the step was tried on; None if it does not depend on one."""
    failure: StepNote | ClusterDenied | str | None = None
    """Why the step failed; None if it worked or was not tried."""
    is_optional: bool = False
    """Whether a scan can do without the step, and just reports what it could not read."""
    note: StepNote | NotTried | str | None = None
    """Extra information about a step that worked, or why it was not tried."""


class SelfCheckData(Struct, frozen=True, kw_only=True):
    """Everything that `selfcheck` observed, before it is rated."""

    now: float
    """When it was observed, as a POSIX timestamp."""
    members: tuple[MemberInfo, ...]
    login: StepResult | None = None
    """None if no user is configured, or no member responded."""
    steps: tuple[StepResult, ...] = ()
    """The steps that were tried; empty if no member could be read."""
    local: tuple[StepResult, ...] = ()
    """The checks of this host: the history, the journal and the installed versions."""
    alarms: tuple[ClusterAlarm, ...] | None = None
    """The cluster's alarms, worst first; None if they could not be read."""


class KnownBug(NamedTuple):
    """A known bug in the etcd release that a member runs."""

    bug: LeaseBug
    line: ReleaseLine


class UnreadableVersion(NamedTuple):
    """A member's version string that is empty or cannot be parsed."""

    version: str


class UntestedVersion(NamedTuple):
    """A version older than any that lockdoctor is tested with."""

    version: str


class CertificateExpiry(NamedTuple):
    """The time until a member's TLS certificate expires; negative if it already has."""

    left_s: float


class ClockSkew(NamedTuple):
    """A lower bound on the skew between a member's clock and this host's."""

    at_least_s: float
    is_ahead: bool


class EndpointFault(enum.Enum):
    """A problem with the list of endpoints as a whole."""

    DIFFERENT_CLUSTERS = enum.auto()
    NO_LEADER_AMONG_THEM = enum.auto()


SelfCheckFact: TypeAlias = (
    ClusterAlarm
    | MemberInfo
    | UnreadableVersion
    | UntestedVersion
    | KnownBug
    | CertificateExpiry
    | ClockSkew
    | EndpointFault
    | StepResult
)
"""What one check reports; render.py turns it into text."""


class CheckItem(Struct, frozen=True, kw_only=True):
    """One rated check, which is one row of the output."""

    subject: Subject
    prefix: bytes | None = None
    level: CheckLevel
    fact: SelfCheckFact


class SelfCheck(Struct, frozen=True, kw_only=True):
    """The result of `selfcheck`: the rated checks, and the observations behind them."""

    data: SelfCheckData
    items: tuple[CheckItem, ...]

    @property
    def has_problem(self) -> bool:
        """Return whether any check found a problem."""
        return any(item.level is CheckLevel.PROBLEM for item in self.items)

    @property
    def is_etcd_unreadable(self) -> bool:
        """Return whether etcd could not be read at all."""
        return not self.data.steps

    @property
    def restricts_lease_list(self) -> bool:
        """Return whether any member's version lists leases only for users who can read all keys."""
        versions = (parse_version(member.version) for member in self.data.members)
        return any(restricts_lease_list(version) for version in versions if version)


def analyze(facts: SelfCheckData) -> SelfCheck:
    """Rate every observation as OK, a note or a problem, in output order."""
    # Alarms come first, because one can be the cause of every other problem.
    items = [*_rate_alarms(facts.alarms or ())]
    items += [item for member in facts.members for item in _rate_member(member, facts.now)]
    items += _rate_endpoints(facts.members)
    steps = [*([facts.login] if facts.login else []), *facts.steps, *facts.local]
    items += map(_rate_step, steps)
    return SelfCheck(data=facts, items=tuple(items))


def _rate_alarms(alarms: tuple[ClusterAlarm, ...]) -> Iterator[CheckItem]:
    for alarm in alarms:
        yield CheckItem(subject="cluster", level=CheckLevel.PROBLEM, fact=alarm)


def _rate_member(member: MemberInfo, now: float) -> Iterator[CheckItem]:
    """Yield the checks of one member: its status, version, certificate and clock."""
    about = member.endpoint
    yield CheckItem(subject=about, level=_member_level(member), fact=member)
    if member.error is not None:
        return
    for fact in _version_facts(member.version):
        yield CheckItem(subject=about, level=CheckLevel.NOTE, fact=fact)
    if member.certificate_expires_at is not None:
        left_s = member.certificate_expires_at - now
        level = _certificate_level(left_s)
        yield CheckItem(subject=about, level=level, fact=CertificateExpiry(left_s))
    if member.clock_ahead_s is not None:
        at_least_s, at_most_s = member.clock_ahead_s
        # The skew lies between the two bounds. Take the one closer to zero, or 0 if they straddle
        # it.
        skew = ClockSkew(max(at_least_s, -at_most_s, 0.0), is_ahead=at_least_s > 0)
        if skew.at_least_s >= CLOCK_SKEW_WARNING_S:
            yield CheckItem(subject=about, level=CheckLevel.NOTE, fact=skew)


def _member_level(member: MemberInfo) -> CheckLevel:
    if member.error is not None or member.leader_id == 0:
        return CheckLevel.PROBLEM
    return CheckLevel.NOTE if member.is_learner else CheckLevel.OK


def _version_facts(text: str) -> Iterator[SelfCheckFact]:
    """Yield what is notable about an etcd version: unreadable, untested, or with known bugs."""
    version = parse_version(text)
    if version is None:
        yield UnreadableVersion(text)
        return
    if version.line < TESTED_LINES[0]:
        yield UntestedVersion(text)
    yield from (KnownBug(bug, version.line) for bug in find_lease_bugs(version))


def _certificate_level(left_s: float) -> CheckLevel:
    if left_s <= 0:
        return CheckLevel.PROBLEM
    return CheckLevel.NOTE if left_s <= CERTIFICATE_WARNING_S else CheckLevel.OK


def _rate_endpoints(members: tuple[MemberInfo, ...]) -> Iterator[CheckItem]:
    """Yield an item if the endpoints span several clusters, or none of them is the leader."""
    answered = [member for member in members if member.error is None]
    clusters = {member.cluster_id for member in answered}
    if len(clusters) > 1:
        fault = EndpointFault.DIFFERENT_CLUSTERS
        yield CheckItem(subject="endpoints", level=CheckLevel.PROBLEM, fact=fault)
    elif answered and all(member.leader_id not in {None, member.member_id} for member in answered):
        fault = EndpointFault.NO_LEADER_AMONG_THEM
        yield CheckItem(subject="endpoints", level=CheckLevel.NOTE, fact=fault)


def _rate_step(step: StepResult) -> CheckItem:
    """Rate a step. A failure is a problem, unless a scan can do without the step."""
    level = CheckLevel.NOTE if step.note else CheckLevel.OK
    if step.failure is not None:
        level = CheckLevel.NOTE if step.is_optional else CheckLevel.PROBLEM
    return CheckItem(subject=step.subject, prefix=step.prefix, level=level, fact=step)
