"""What protects a hold when the config file may not describe the cluster that is written to."""

from __future__ import annotations

import math
from collections.abc import Mapping

from msgspec import Struct

from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.verdict import LOCK_LEAKS, Verdict, VerdictKind
from lockdoctor.core.report.findings import LockReport


class ClusterDoubt(Struct, frozen=True, kw_only=True):
    """The ways in which a scan's settings may be those of another cluster."""

    candidates: Mapping[str, Policy] = {}
    """The file's clusters that an address unknown to it may lead to, by name."""
    foreign_file: str = ""
    """The config file, if it was only found and its [connection] is another cluster."""
    flag_limit_s: float = math.inf
    """The limit on the command line, which is meant for this cluster."""

    def find_protector(self, lock: LockReport, verdict: Verdict) -> str | None:
        """Return a cluster in which a seeming leak would be a leader, or within its limit."""
        for name, policy in self.candidates.items() if verdict.kind in LOCK_LEAKS else ():
            limits = policy.thresholds_for(lock.lock.name)
            is_other_kind = limits.kind not in {None, Kind.LOCK, lock.lock.kind}
            if is_other_kind or lock.held_s < (limits.configured_limit_s or 0.0):
                return name
        return None

    def rests_on_foreign_limit(self, lock: LockReport, verdict: Verdict | None) -> bool:
        """Return whether only the other cluster's file confirms a finding."""
        if not self.foreign_file or verdict is None:
            return False
        if verdict.kind is VerdictKind.LEAKED_LOCK:
            return lock.held_s < self.flag_limit_s
        return verdict.kind is VerdictKind.STALLED_HOLDER


NO_DOUBT = ClusterDoubt()
