"""Find the locks that a restart of a holder would interrupt."""

from collections import defaultdict
from collections.abc import Collection, Iterator

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import CONTENDED_KINDS, LockKey
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.report import Report


class HolderLocks:
    """The locks and elections in which each process, or else each lease, has a key."""

    def __init__(self, report: Report, policy: Policy) -> None:
        self._report = report
        self._names: dict[object, dict[bytes, None]] = defaultdict(dict)
        for key in _list_leased_keys(report):
            recipe, name = policy.recipes.match_key(key)
            if (policy.kind_of(name) or recipe.kind) in CONTENDED_KINDS:
                self._names[self._identify(key.lease_id)][name] = None

    def find_names(self, lease_id: LeaseId) -> Collection[bytes]:
        """Return the locks that a lease's holder holds or waits for."""
        return self._names.get(self._identify(lease_id), {})

    def _identify(self, lease_id: LeaseId) -> object:
        seen = self._report.seen_holders.get(lease_id)
        return (seen.process, seen.host) if seen else lease_id


def _list_leased_keys(report: Report) -> Iterator[LockKey]:
    """Yield the scanned keys, and then the keys outside the prefixes that share a flagged lease."""
    # The report's locks would not do: they omit a healthy job whose verdict is cached.
    yield from (key for key in report.keys if key.has_lease)
    for lease_id, (finding, *_) in report.findings_by_holder.items():
        trace = finding.lock.holder_trace if finding.lock else None
        for key in trace.attached_keys if trace else ():
            if not key.startswith(report.prefixes):
                yield LockKey(key, 0, 0, 0, lease_id)
