"""
Decide what happened to a finding that an earlier check reported and the current check does not.

A missing finding does not mean that the problem has ended. A finding also disappears when a limit
is raised, and for a run or two after etcd elects a leader or the holder stops its keepalives. So a
finding on a hold counts as ended only if the holder's key is gone, and a cycle of waits only if one
of its holders' keys is.
"""

import enum
import math
from bisect import bisect_left
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import cached_property

from lockdoctor.commands.check.health import CheckResult
from lockdoctor.commands.check.notify.blind_spots import is_lease_list_denied
from lockdoctor.commands.check.notify.findings import (
    Audience,
    alarm_subject,
    find_source_lock,
    notify_of_finding,
    threshold_subject,
)
from lockdoctor.commands.check.notify.model import (
    SESSIONS_SUBJECT,
    Event,
    FindingOutcome,
    Notification,
    incident_of,
    subject_of,
)
from lockdoctor.core.analysis.accepted_findings import Acceptance
from lockdoctor.core.analysis.across_runs.resolved import MAX_MISSING_S, Fate, Remains
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.formatting import count, format_hold_time, safe
from lockdoctor.core.locks.alarms import KNOWN_ALARMS
from lockdoctor.core.locks.durations import DAY_S, format_duration
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.locks.policy import LIMITS, is_under_prefix
from lockdoctor.core.locks.recipes.go_etcd_lock import WRITERS_PREFIX
from lockdoctor.core.model.hold_lengths import PastHold, family_pattern
from lockdoctor.core.model.notifications import TrackedFinding
from lockdoctor.core.model.verdict import Accepted, VerdictKind, is_stuck
from lockdoctor.core.report.findings import LockReport
from lockdoctor.output.status import verdict_status

MAX_WITHOUT_WAITER_S = 7 * DAY_S
"""
How long a finding stays open if an unrelated key blocks a mutex, but no client is waiting.

The finding stays open because the next client to lock the mutex would be blocked again. After this
long without a waiter, the application may have renamed the mutex.
"""

_ENDING_VERBS = {Ending.EXPIRED: "expired", Ending.FORCE_RELEASED: "was force-released"}
"""Any other hold just "ended": a revoke from another account looks like its client's release."""


def not_reported(reason: str) -> FindingOutcome:
    """Return an outcome that closes a finding without claiming that the problem has ended."""
    return FindingOutcome(event=Event.NO_LONGER_REPORTED, reason=reason)


def still_open(reason: str) -> FindingOutcome:
    """Return an outcome that keeps a finding open, although this check does not report it."""
    return FindingOutcome(event=Event.STILL_OPEN, reason=reason)


class OutcomeFinder:
    """Works out from the current check what happened to the findings of earlier checks."""

    def __init__(self, check: CheckResult, audience: Audience) -> None:
        self._check, self._report, self._audience = check, check.report, audience
        self._remains = Remains(check.report.keys)

    @property
    def is_complete(self) -> bool:
        """Whether this check would see every finding. A partial check or first run can miss one."""
        return not (self._check.is_partial or self._check.is_first_run)

    def is_other_cluster(self, tracked: TrackedFinding) -> bool:
        """Return whether a finding was recorded on a cluster with a different ID."""
        return tracked.cluster_id not in {None, self._report.cluster.cluster_id}

    def find_outcome(self, tracked: TrackedFinding, missing_s: float) -> FindingOutcome | None:
        """
        Return what happened to a finding that this check does not report; None if that is unclear.

        `missing_s` is how long complete checks have not reported the finding.
        """
        if hidden := self._name_hidden_part(tracked):
            reason = f"may not have ended: this check can no longer read {hidden}"
            return self._find_setting(tracked) or still_open(reason)
        # Wait before closing a finding that this check does not cover. With a shared history,
        # another host with a different config file may still check it.
        if not self.covers(tracked):
            return not_reported("is not checked anymore") if missing_s >= MAX_MISSING_S else None
        if tracked.hold and self._remains.judge([tracked.hold]) is Fate.ENDED:
            # After a force-release, the next holder may be another abandoned Lock call. Keep the
            # finding open if the same waiters are still blocked.
            if (stuck := self._count_stuck_waiters(tracked)) and not self._find_setting(tracked):
                waiters = count(stuck, "waiter")
                return still_open(f"was force-released, but its next holder still blocks {waiters}")
            return self.describe_end(tracked.lock_name or b"", tracked.hold, tracked.held_s)
        if outcome := self._find_setting(tracked) or self._find_successor(tracked):
            return outcome
        if (group := self._find_group(tracked)) is not None:
            return self._follow_group(tracked, set(group), missing_s)
        holds = (tracked.hold, *tracked.cycle_holds) if tracked.hold else ()
        lock = self._locks.get(tracked.lock_name or b"")
        fate = self._remains.judge(holds, lock=lock, missing_s=missing_s)
        if fate is Fate.ENDED:
            return FindingOutcome(event=Event.ENDED)
        # An unrelated key that blocks a mutex is reported only while a client is waiting. If that
        # key still exists, it will block the next client, so keep the finding open.
        _, queue_name = self._check.policy.recipes.match_key(self._remains.by_hold[holds[0]])
        if queue_name != tracked.lock_name:
            reason = "has had no caller for a week, but the key that blocked it still exists"
            return not_reported(reason) if missing_s >= MAX_WITHOUT_WAITER_S else None
        return not_reported("is still held, but has no finding") if fate else None

    def _follow_group(
        self, tracked: TrackedFinding, alive: set[int], missing_s: float
    ) -> FindingOutcome | None:
        """Return the outcome of a session leak or a pile-up, whose members may still exist."""
        reported = alive if tracked.members is None else tracked.members
        left = len(alive & reported)
        fate = self._remains.judge(members=(left, len(reported)), missing_s=missing_s)
        if fate is Fate.ENDED:
            return FindingOutcome(event=Event.ENDED)
        noun, state = ("lock", "held") if tracked.lock_name else ("keyless lease", "kept alive")
        if tracked.members is None:
            return not_reported(f"may still have {count(left, noun)} {state}")
        reason = f"still has {left:,} of {count(len(reported), noun)} {state}"
        return fate and (still_open if fate is Fate.NOT_GROWING else not_reported)(reason)

    def _name_hidden_part(self, tracked: TrackedFinding) -> str | None:
        """
        Name the data that etcd denies to this check, if a finding depends on that data.

        A session leak depends on the list of leases, and an alarm on the list of etcd's alarms.
        """
        if tracked.subject == SESSIONS_SUBJECT and is_lease_list_denied(self._report):
            return "the list of leases"
        if self._report.cluster.alarms is not None:
            return None
        return "etcd's alarms" if tracked.subject in map(alarm_subject, KNOWN_ALARMS) else None

    def list_members(
        self, notification: Notification, before: TrackedFinding | None
    ) -> frozenset[int]:
        """
        Return the IDs of what a current finding affects, to store as `TrackedFinding.members`.

        The members are a lock's waiters, a session leak's leases, or a pile-up's keys. Later checks
        keep the finding open while its members remain.
        """
        if notification.finding is None:
            return frozenset()
        verdict, lock = notification.finding
        if lock:
            return frozenset(waiter.create_revision for waiter in lock.lock.waiters)
        # A verdict lists only the leases that appeared recently, so also keep the members from
        # earlier checks that still exist.
        earlier, leases = (before and before.members) or frozenset(), set(verdict.leases)
        alive = self._find_group(notification) or {}
        return frozenset(
            member for member, lease in alive.items() if lease in leases or member in earlier
        )

    def _find_group(self, finding: TrackedFinding | Notification) -> Mapping[int, LeaseId] | None:
        """
        Return the existing leases or keys that could belong to a session leak or a lock pile-up.

        Returns:
            The lease of each member, by the member's ID: a session's lease ID, or a key's create
            revision. None for any other kind of finding.
        """
        if finding.subject == SESSIONS_SUBJECT:
            return {
                session.trace.lease_id: session.trace.lease_id for session in self._report.sessions
            }
        family = family_pattern(finding.lock_name or b"")
        if finding.incident != incident_of(VerdictKind.LOCK_PILE_UP, finding.lock_name or b""):
            return None
        return {
            key.create_revision: key.lease_id
            for key in self._report.keys
            if family_pattern(key.key).startswith(family)
        }

    def _count_stuck_waiters(self, tracked: TrackedFinding) -> int:
        """
        Count the finding's waiters that are still queued after a force-release of its lock.

        Return 0 if the lock's most recent hold ended in any other way.
        """
        report = self._locks.get(tracked.lock_name or b"")
        if report is None or report.record is None:
            return 0
        holds = (*report.record.holds, *self._past_holds_by_name.get(report.lock.name, ()))
        own = (past for past in holds if past.lock == report.lock.id)
        last = max(own, key=lambda past: past.hold.create_revision, default=None)
        if last is None or last.ending is not Ending.FORCE_RELEASED:
            return 0
        waiters = {waiter.create_revision for waiter in report.lock.waiters}
        return len(waiters if tracked.members is None else waiters & tracked.members)

    def list_settings(self, subject: str, lock_name: bytes | None) -> dict[str, str]:
        """Return the settings that affect a finding, such as {"max_hold": "5m"}."""
        limits = self._check.limits
        if metric := self._metrics.get(subject):
            ranges = {"--warning": limits.warning, "--critical": limits.critical}
            return {
                f"{flag} {metric}": of[metric].text for flag, of in ranges.items() if metric in of
            }
        is_sessions = subject == SESSIONS_SUBJECT
        if lock_name is None and not is_sessions:
            return {}
        configured = self._check.policy.settings_for(lock_name or b"").limits
        return {
            name.removesuffix("_s"): _format_setting(value)
            for name, value in configured.items()
            # Leave out the progress settings, because a progress URL can contain a secret.
            if (LIMITS[name].about == "sessions") is is_sessions and not name.startswith("progress")
        }

    def describe_end(self, name: bytes, hold: Hold, held_s: float) -> FindingOutcome:
        """Describe an ended hold: how it ended, how long it lasted, and the lock's state now."""
        past = self._report.ended_holds.get(hold)
        ending = past.ending if past else Ending.UNKNOWN
        held_s = max(held_s, past.at_least_s if past else 0.0)
        after = f" after {format_hold_time(held_s)}" if held_s else ""
        lock_state = self._describe_lock(name)
        # go-etcd-lock stores a writer's intent key in a separate directory, which this check may
        # not have scanned.
        if ending is Ending.FORCE_RELEASED and name.startswith(WRITERS_PREFIX):
            lock_state += " If a go-etcd-lock intent key was left, readers are still blocked."
        return FindingOutcome(
            event=Event.ENDED,
            hold_end=f"{_ENDING_VERBS.get(ending, 'ended')}{after}",
            lock_state=lock_state,
            ending=ending,
        )

    def _describe_lock(self, name: bytes) -> str:
        report = self._locks.get(name)
        if report and report.lock.holder and not report.is_released:
            waiters = len(report.lock.waiters)
            queue = f", and {count(waiters, 'waiter is', 'waiters are')} queued" if waiters else ""
            return f"A new holder has it now{queue}."
        # A lock without waiters may have no report of its own, because its verdict can be cached or
        # shared with equivalent locks. So look for the lock in the keys instead.
        queue_prefix = name + b"/"
        following = self._keys[bisect_left(self._keys, name) :][:1]
        following += self._keys[bisect_left(self._keys, queue_prefix) :][:1]
        is_held = any(key == name or key.startswith(queue_prefix) for key in following)
        return "A new holder has it now." if is_held else "The lock is free."

    def covers(self, tracked: TrackedFinding) -> bool:
        """Return whether a finding is within this check's scope, such as under its prefixes."""
        if tracked.lock_name is None:
            return tracked.subject in self._covered_subjects
        return any(is_under_prefix(tracked.lock_name, prefix) for prefix in self._report.prefixes)

    def _find_setting(self, tracked: TrackedFinding) -> FindingOutcome | None:
        """Return the outcome if a finding is gone because of an [[accept]] or a new setting."""
        if accepted := self._accepted.get(tracked.subject) or self._find_group_acceptance(tracked):
            return not_reported(f"is accepted until {accepted.until} ({safe(accepted.reason)})")
        lock = self._locks.get(tracked.lock_name or b"")
        # If the holder's lease is expiring, the finding is gone whatever the settings are.
        if lock and lock.verdict.kind is VerdictKind.EXPIRING:
            return None
        before, now = tracked.settings, self.list_settings(tracked.subject, tracked.lock_name)
        changed = sorted(key for key in before.keys() | now if before.get(key) != now.get(key))
        if changed == ["max_hold"] and "max_hold" in now and tracked.hold:
            is_within = lock is not None and lock.verdict.kind is VerdictKind.HEALTHY
            limit = f"new limit of {now['max_hold']}"
            return not_reported(f"is within its {limit}" if is_within else f"has a {limit}")
        texts = (f"{key} = {now[key]}" if key in now else f"no {key}" for key in changed)
        return not_reported(f"now has {', '.join(texts)}") if changed else None

    def _find_group_acceptance(self, tracked: TrackedFinding) -> Acceptance | None:
        """
        Find the [[accept]] for a session leak or a pile-up that this check has no verdict for.

        The report lists an acceptance only together with a verdict, but such a finding can stay
        open without one.
        """
        today = datetime.fromtimestamp(self._report.ended_at, UTC).date()
        for acceptance in self._check.acceptances:
            name = tracked.lock_name
            is_covered = name is None or (
                acceptance.verdict is VerdictKind.LOCK_PILE_UP
                and is_under_prefix(name, acceptance.prefix or b"")
            )
            is_same = subject_of(acceptance.verdict, name) == tracked.subject
            if is_same and is_covered and acceptance.is_valid_on(today):
                return acceptance
        return None

    def _find_successor(self, tracked: TrackedFinding) -> FindingOutcome | None:
        """Return the outcome if another finding on the lock, or a pile-up, replaced this one."""
        name = tracked.lock_name or b""
        lock = self._locks.get(name)

        def is_successor(kind: VerdictKind) -> bool:
            # A finding on a hold can be replaced only by a verdict that the lock is stuck. A
            # long-TTL verdict does not qualify, because the TTL stays long even after the problem
            # is over.
            return is_stuck(kind) if tracked.hold else incident_of(kind, name) == tracked.incident

        own = lock.verdicts if lock else ()
        verdicts = [verdict for verdict in own if is_successor(verdict.kind)]
        verdicts += (
            verdict
            for verdict in (self._report.group_verdicts if tracked.hold else ())
            if find_source_lock(verdict) == family_pattern(name)
        )
        for verdict in verdicts:
            if verdict.is_finding:
                reason = f"is reported as {verdict_status(verdict)} instead"
                return FindingOutcome(
                    event=Event.NO_LONGER_REPORTED, reason=reason, is_superseded=True
                )
        return None

    @cached_property
    def _metrics(self) -> Mapping[str, str]:
        """The names of the metrics that have a -w or -c threshold, by notification ID."""
        names = {*self._check.limits.warning, *self._check.limits.critical}
        return {threshold_subject(self._check, name): name for name in names}

    @cached_property
    def _covered_subjects(self) -> set[str]:
        """The IDs of the notifications that this check could raise, except lock findings."""
        subjects = set(self._metrics)
        if self._report.has_session_list:
            subjects.update(subject_of(kind, None) for kind in VerdictKind)
        if self._report.cluster.alarms is not None:
            subjects.update(map(alarm_subject, KNOWN_ALARMS))
        return subjects

    @cached_property
    def _accepted(self) -> Mapping[str, Accepted | None]:
        return {
            notify_of_finding(
                finding, self._report, self._audience
            ).subject: finding.verdict.accepted
            for finding in self._report.accepted
        }

    @cached_property
    def _locks(self) -> Mapping[bytes, LockReport]:
        """The report of each analyzed lock, by name. Equivalent locks share one report."""
        return {
            lock.name: report
            for report in reversed(self._report.lock_groups)
            for lock in (report.lock, *report.equivalents)
        }

    @cached_property
    def _keys(self) -> list[bytes]:
        return sorted(key.key for key in self._report.keys)

    @cached_property
    def _past_holds_by_name(self) -> Mapping[bytes, list[PastHold]]:
        by_name: dict[bytes, list[PastHold]] = {}
        for past in self._report.ended_holds.values():
            by_name.setdefault(past.lock.name, []).append(past)
        return by_name


def _format_setting(value: object) -> str:
    if isinstance(value, enum.Enum):
        return f'"{value.value}"'
    if isinstance(value, float):
        return format_duration(value) if math.isfinite(value) else '"off"'
    return str(value)
