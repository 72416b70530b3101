"""Helpers for selecting and approving remediation targets from a report."""

from lockdoctor.core.locks.leases import NO_LEASE, FailedSample, Sample
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.recipes.registry import RecipeRegistry, load_built_in_recipes
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.write_policy.reasons import RefusalReason
from lockdoctor.remediation.plan.approval import (
    FreshSamples,
    approve_candidate,
)
from lockdoctor.remediation.plan.candidates import Candidate
from lockdoctor.remediation.plan.model import (
    Refusal,
    Selection,
    Target,
)
from lockdoctor.remediation.plan.selection import select_candidates
from tests.support.factories.reports import (
    HOLDER,
    a_lease_sample,
    a_report,
)

PREFIXES = (b"/my-lock/",)


def the_candidate(*locks: LockReport, selection: Selection | None = None) -> Candidate:
    (candidate,) = select_candidates(a_report(*locks), selection or Selection()).candidates
    return candidate


def planned(
    candidate: Candidate,
    selection: Selection | None = None,
    lease: Sample | FailedSample | None = None,
    keys: tuple[LockKey, ...] | None = None,
    registry: RecipeRegistry | None = None,
) -> Target | Refusal:
    """Run `approve` on a candidate. Its lease and keys default to what the scan saw."""
    holds = tuple(contender.queued.key for contender in candidate.contenders)
    current_keys = keys if keys is not None else holds
    attached = tuple(key.key for key in current_keys)
    lease_sample = lease or a_lease_sample(
        lease_id=candidate.lease_id or HOLDER, attached_keys=attached
    )
    samples = FreshSamples(
        lease=lease_sample if candidate.lease_id != NO_LEASE else None,
        keys={key.key: key for key in current_keys},
    )
    return approve_candidate(
        candidate, samples, selection or Selection(), PREFIXES, registry or load_built_in_recipes()
    )


def reasons(planned: Target | Refusal) -> tuple[RefusalReason, ...]:
    assert isinstance(planned, Refusal)
    return planned.reasons
