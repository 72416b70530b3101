"""
Protect locks when the config file may have been written for a different cluster.

For example, a staging config with `max_hold = "1m"` must not justify freeing a production lock that
may be held for an hour.
"""

import math
from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.holds import ProgressStopped
from lockdoctor.core.evidence.keys import SessionsIdle
from lockdoctor.core.locks.locks import Basis, Kind
from lockdoctor.core.locks.policy import Policy, Thresholds
from lockdoctor.core.model.verdict import LOCK_LEAKS, Verdict, VerdictKind, first_evidence
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.write_policy.facts import Facts
from lockdoctor.core.write_policy.reasons import ForeignLimit


class ClusterDoubt(Struct, frozen=True, kw_only=True):
    """The ways in which a scan's settings may be those of another cluster."""

    candidates: Mapping[str, Policy] = {}
    """The policies of the configured clusters that an unlisted endpoint might belong to."""
    refusal: ForeignLimit | None = None
    """The refusal for a write that depends on the config file; None if the file can be trusted."""
    trusted: tuple[Policy, ...] = ()
    """The settings that still apply: the flags, and config tables that name no cluster."""

    def add_to(self, facts: Facts, lock: LockReport, verdict: Verdict | None) -> Facts:
        """Return a key's facts, plus whether its verdict or its kind depends on the config file."""
        if not (self.candidates or self.refusal):
            return facts
        return replace(
            facts,
            allowed_by_cluster=self._find_protector(lock, verdict) if verdict else None,
            foreign_limit=self.refusal if self._rests_on_foreign_limit(lock, verdict) else None,
            foreign_kind=self.refusal if self._rests_on_foreign_kind(lock) else None,
        )

    def _find_protector(self, lock: LockReport, verdict: Verdict) -> str | None:
        """Return the name of a cluster whose settings would make this lock healthy, or None."""
        for name, policy in self.candidates.items() if verdict.kind in LOCK_LEAKS else ():
            limits = policy.thresholds_for(lock.lock.name)
            is_other_kind = limits.kind not in {None, Kind.LOCK, lock.lock.kind}
            if is_other_kind or lock.observed_held_s < (limits.configured_limit_s or 0.0):
                return name
        return None

    def _rests_on_foreign_limit(self, lock: LockReport, verdict: Verdict | None) -> bool:
        """Return whether only a config that may be for another cluster confirms a finding."""
        if verdict is None:
            return False
        is_confirmed = any(
            _confirms(policy.thresholds_for(lock.lock.name), verdict, lock.observed_held_s)
            for policy in self.trusted
        )
        return not is_confirmed or self._rests_on_foreign_kind(lock)

    def _rests_on_foreign_kind(self, lock: LockReport) -> bool:
        """Return whether a key counts as a lock only because of the untrusted config file."""
        if lock.lock.basis not in {Basis.POLICY, Basis.OWN_RECIPE}:
            return False
        return all(policy.kind_of(lock.lock.name) is not lock.lock.kind for policy in self.trusted)

    def find_foreign_idle_limit(self, verdict: Verdict | None) -> ForeignLimit | None:
        """Return the refusal if a keyless lease is a leak only because of the config file."""
        if verdict is None:
            return None
        limits = (policy.thresholds_for(b"") for policy in self.trusted)
        return None if any(_confirms(limit, verdict) for limit in limits) else self.refusal


def _confirms(limits: Thresholds, verdict: Verdict, held_s: float = 0.0) -> bool:
    """Return whether a verdict still holds under these limits. True if it depends on no limit."""
    if verdict.kind is VerdictKind.LEAKED_LOCK:
        return held_s >= (limits.configured_limit_s or math.inf)
    if stall := first_evidence([verdict], ProgressStopped):
        return (stall.prefix, stall.limit_s) == (limits.progress, limits.max_stall_s)
    if idle := first_evidence([verdict], SessionsIdle):
        return idle.limit_s == limits.max_idle_session_s
    return True


NO_DOUBT = ClusterDoubt()
