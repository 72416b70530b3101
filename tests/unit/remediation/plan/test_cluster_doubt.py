"""Which writes rest on a config file that may be for another cluster."""

from typing import Any

import pytest

from lockdoctor.core.evidence.holds import ProgressStopped
from lockdoctor.core.evidence.keys import SessionsIdle
from lockdoctor.core.locks.locks import Basis, Kind
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.write_policy.facts import Facts
from lockdoctor.core.write_policy.reasons import ForeignLimit
from lockdoctor.remediation.plan.cluster_doubt import ClusterDoubt
from tests.support.factories.reports import a_lock, a_verdict
from tests.support.remediation.lock_reports import report_on

FOREIGN = ForeignLimit("lockdoctor.toml")
LEAK = report_on(a_lock())
HELD_S = LEAK.held_s
STALL = report_on(a_lock(), VerdictKind.STALLED_HOLDER, ProgressStopped(b"/p/", 90.0, 60.0))


def trusting(**limits: Any) -> ClusterDoubt:
    """Doubt the file, but trust these flags and a table that sets nothing."""
    return ClusterDoubt(refusal=FOREIGN, trusted=(Policy(overrides=limits), Policy()))


def facts_of(lock: LockReport, doubt: ClusterDoubt) -> Facts:
    return doubt.add_to(Facts(), lock, lock.verdict)


@pytest.mark.parametrize(
    ("lock", "limits", "is_protected"),
    [
        (LEAK, {}, False),
        (LEAK, {"max_hold_s": HELD_S}, False),
        (LEAK, {"max_hold_s": HELD_S + 1}, True),
        (LEAK, {"kind": Kind.LOCK}, False),
        (LEAK, {"kind": Kind.ELECTION}, True),
        (report_on(a_lock(kind=Kind.ELECTION)), {"kind": Kind.ELECTION}, False),
        (report_on(a_lock(kind=Kind.ELECTION)), {"kind": Kind.LOCK}, False),
        (STALL, {"max_hold_s": HELD_S + 1}, False),
    ],
)
def test_leak_is_protected_by_any_cluster_whose_settings_allow_the_hold(lock, limits, is_protected):
    doubt = ClusterDoubt(candidates={"staging": Policy(), "production": Policy(overrides=limits)})

    assert facts_of(lock, doubt).allowed_by_cluster == ("production" if is_protected else None)


@pytest.mark.parametrize(
    ("lock", "limits", "is_confirmed"),
    [
        (LEAK, {}, False),
        (LEAK, {"max_hold_s": HELD_S}, True),
        (LEAK, {"max_hold_s": HELD_S + 1}, False),
        (STALL, {}, False),
        (STALL, {"progress": b"/p/", "max_stall_s": 60.0}, True),
        (STALL, {"progress": b"/p/", "max_stall_s": 600.0}, False),
        (STALL, {"progress": b"/other/", "max_stall_s": 60.0}, False),
        (report_on(a_lock(), VerdictKind.DEADLOCK), {}, True),
    ],
)
def test_finding_that_rests_on_a_limit_needs_a_trusted_one(lock, limits, is_confirmed):
    assert facts_of(lock, trusting(**limits)).foreign_limit == (None if is_confirmed else FOREIGN)


@pytest.mark.parametrize("kind", [None, Kind.LOCK, Kind.ELECTION])
@pytest.mark.parametrize("basis", [Basis.LAYOUT, Basis.POLICY, Basis.OWN_RECIPE])
def test_key_that_only_the_file_calls_a_lock_needs_a_trusted_kind(basis, kind):
    facts = facts_of(report_on(a_lock(basis=basis)), trusting(kind=kind, max_hold_s=1.0))

    refusal = None if basis is Basis.LAYOUT or kind is Kind.LOCK else FOREIGN
    assert (facts.foreign_kind, facts.foreign_limit) == (refusal, refusal)


def test_kind_from_a_trusted_file_is_not_doubted():
    doubt = ClusterDoubt(candidates={"production": Policy()})

    assert facts_of(report_on(a_lock(basis=Basis.POLICY)), doubt) == Facts()


@pytest.mark.parametrize(("limit_s", "refusal"), [(None, FOREIGN), (60.0, None), (600.0, FOREIGN)])
def test_idle_sessions_need_a_trusted_limit(limit_s, refusal):
    verdict = a_verdict(VerdictKind.LEAKED_SESSION, evidence=(SessionsIdle(3, 90.0, 60.0),))

    assert trusting(max_idle_session_s=limit_s).find_foreign_idle_limit(verdict) == refusal
