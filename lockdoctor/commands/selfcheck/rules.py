"""Rate what `selfcheck` observed: the cluster's members and the current user's permissions."""

import enum
from collections.abc import Iterator
from typing import NamedTuple

from msgspec import Struct

from lockdoctor.core.formatting import count, format_latency, lower_bound, safe
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.locks.durations import DAY_S
from lockdoctor.etcd.versions import (
    TESTED_LINES,
    find_lease_bugs,
    parse_version,
    restricts_lease_list,
    tested_line_names,
)

CERTIFICATE_WARNING_S = 14 * DAY_S
"""A certificate that expires within this time gets a note, leaving two weeks to renew it."""

CLOCK_SKEW_WARNING_S = 5.0
"""Clock skew of this much or more gets a note, since it makes clients' timestamps misleading."""

BUG_EFFECTS = {
    "etcd issue 13766": "members may disagree about keys and leases",
    "etcd issue 13172": "with auth enabled, leases may never expire after a snapshot restore",
    "etcd issue 15247": "a partitioned leader may revoke leases that are being kept alive",
    "etcd issue 12381, PR 17642": (
        "the TTL may read as infinite during a leader change; lockdoctor discards such samples"
    ),
    "etcd issue 14758, PR 20590": "a keepalive may succeed on a lease that was just revoked",
    "etcd issue 12291": "leases do not expire after the server's clock is set back",
}
"""The effect of each known bug, by its source. etcd/versions.py lists the affected releases."""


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


class ScanStep(enum.Enum):
    """A step of a scan that `selfcheck` tries. Scripts select by its value, `about` in JSON."""

    READ_KEYS = "read the keys"
    READ_KEYS_OF_LEASES = "see the other keys of their leases"
    LIST_LEASES = "list the leases"
    READ_CLUSTER = "see the cluster"
    READ_METRICS = "read the leader's metrics"


class LocalFile(NamedTuple):
    """A file that lockdoctor keeps: the history or the journal."""

    kind: str
    location: str


type Subject = ScanStep | LocalFile | str
"""What a check is about. A string is an endpoint, or a label such as "cluster"."""


class StepResult(Struct, frozen=True, kw_only=True):
    """The outcome of trying one step of a scan."""

    subject: Subject
    prefix: bytes | None = None
    """The prefix that the step was tried on; None if it does not depend on one."""
    failure: str | None = None
    """Why the step failed; None if it worked or was not tried."""
    is_optional: bool = False
    """Whether a scan can do without the step, and just reports what it could not read."""
    note: str | None = None
    """Extra information about a step that worked, or why it was not tried."""
    stopped_by: str | None = None
    """What stopped the run before it reached this step."""


class SelfCheckData(Struct, frozen=True, kw_only=True):
    """Everything that `selfcheck` observed, before it is rated."""

    now: float
    """When it was observed, as a POSIX timestamp."""
    members: tuple[MemberInfo, ...]
    client_certificate_expires_at: float | None = None
    login: StepResult | None = None
    """None if no user is configured, or no member responded."""
    steps: tuple[StepResult, ...] = ()
    """The steps that were tried; empty if no member could be read."""
    local: tuple[StepResult, ...] = ()
    """The checks of this host: the history, the journal and the installed versions."""
    alarms: tuple[ClusterAlarm, ...] | None = None
    """The cluster's alarms, worst first; None if they could not be read."""


class CheckItem(Struct, frozen=True, kw_only=True):
    """One rated check, which is one row of the output."""

    subject: Subject
    prefix: bytes | None = None
    level: CheckLevel
    detail: str | ClusterAlarm
    """A sentence that may quote a server, or an alarm, which all commands word alike."""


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
    items = [
        CheckItem(subject="cluster", level=CheckLevel.PROBLEM, detail=alarm)
        for alarm in facts.alarms or ()
    ]
    items += (
        CheckItem(subject=member.endpoint, level=level, detail=detail)
        for member in facts.members
        for level, detail in _rate_member(member, facts.now)
    )
    items += _rate_endpoints(facts.members)
    if facts.client_certificate_expires_at is not None:
        level, detail = _rate_certificate(facts.client_certificate_expires_at - facts.now)
        items.append(CheckItem(subject="client certificate", level=level, detail=detail))
    steps = [*([facts.login] if facts.login else []), *facts.steps, *facts.local]
    items += map(_rate_step, steps)
    return SelfCheck(data=facts, items=tuple(items))


def _rate_member(member: MemberInfo, now: float) -> Iterator[tuple[CheckLevel, str]]:
    """Yield the checks of one member: its status, version, certificate and clock."""
    if member.error is not None:
        yield CheckLevel.PROBLEM, member.error
        return
    yield _rate_status(member)
    for note in _list_version_notes(member.version):
        yield CheckLevel.NOTE, note
    if member.certificate_expires_at is not None:
        yield _rate_certificate(member.certificate_expires_at - now)
    if member.clock_ahead_s is not None:
        at_least_s, at_most_s = member.clock_ahead_s
        # The skew lies between the two bounds. Take the one closer to zero, or 0 if they straddle
        # it.
        skew_s = max(at_least_s, -at_most_s, 0.0)
        if skew_s >= CLOCK_SKEW_WARNING_S:
            skew = f"{lower_bound(skew_s)} {'ahead of' if at_least_s > 0 else 'behind'} this host's"
            yield CheckLevel.NOTE, f"clock is {skew}; timestamps in lock values may be off"


def _rate_status(member: MemberInfo) -> tuple[CheckLevel, str]:
    version = f"etcd {member.version}".rstrip()
    if member.leader_id == 0:
        return CheckLevel.PROBLEM, f"{version}, no leader: this member cannot reach a quorum"
    level, role = CheckLevel.OK, "leader" if member.leader_id == member.member_id else "follower"
    if member.is_learner:
        level, role = CheckLevel.NOTE, "learner (serves no reads)"
    elif member.leader_id is None:
        role = "has a leader"
    latency = format_latency(member.response_time_s)
    return level, f"{version}, {role}, term {member.raft_term}, {latency}"


def _list_version_notes(text: str) -> Iterator[str]:
    """Yield what is notable about an etcd version: unreadable, untested, or with known bugs."""
    version = parse_version(text)
    if version is None:
        why = f"cannot parse the version {safe(text)!r}" if text else "version unknown"
        yield f"{why}, so known bugs are not listed"
        return
    if version.line < TESTED_LINES[0]:
        yield f"lockdoctor is tested with etcd {tested_line_names()[0]} and newer; this is {text}"
    for bug in find_lease_bugs(version):
        fixed, release = bug.fixed_in[version.line], "{}.{}".format(*version.line)
        fix = f"fixed in {release}.{fixed}" if fixed else f"not fixed in {release}"
        yield f"known bug: {BUG_EFFECTS[bug.source]} ({bug.source}; {fix})"


def _rate_certificate(left_s: float) -> tuple[CheckLevel, str]:
    if left_s <= 0:
        return CheckLevel.PROBLEM, "TLS certificate has expired"
    days = int(left_s // DAY_S)
    level = CheckLevel.NOTE if left_s <= CERTIFICATE_WARNING_S else CheckLevel.OK
    return level, f"TLS certificate expires in {count(days, 'day') if days else 'under a day'}"


def _rate_endpoints(members: tuple[MemberInfo, ...]) -> Iterator[CheckItem]:
    """Yield an item if the endpoints span several clusters, or none of them is the leader."""
    answered = [member for member in members if member.error is None]
    clusters = {member.cluster_id for member in answered}
    if len(clusters) > 1:
        fault = "they belong to different clusters; list only one cluster's"
        yield CheckItem(subject="endpoints", level=CheckLevel.PROBLEM, detail=fault)
    elif answered and all(member.leader_id not in {None, member.member_id} for member in answered):
        fault = "none is the leader; add its endpoint to make TTL requests about twice as fast"
        yield CheckItem(subject="endpoints", level=CheckLevel.NOTE, detail=fault)


def _rate_step(step: StepResult) -> CheckItem:
    """Rate a step. A failure is a problem, unless a scan can do without the step."""
    note = f"not tried: stopped by {step.stopped_by}" if step.stopped_by else step.note
    level = CheckLevel.NOTE if note else CheckLevel.OK
    if step.failure is not None:
        level = CheckLevel.NOTE if step.is_optional else CheckLevel.PROBLEM
    detail = step.failure or note or "allowed"
    return CheckItem(subject=step.subject, prefix=step.prefix, level=level, detail=detail)
