"""Build reports for the planner directly, which costs much less than scanning a fake cluster."""

from typing import Any

from msgspec.structs import replace

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.queue import NoHandOver
from lockdoctor.core.locks.locks import Basis, Lock, LockKey, Recipe
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from tests.support.factories.remediation import ORDERS, PREFIX, RemediationFixture
from tests.support.factories.reports import (
    HOLDER,
    a_key,
    a_lock,
    a_lock_report,
    a_report,
    a_verdict,
)


def a_mutex(name: bytes, lease_id: int = HOLDER, revision: int = 10, **fields: Any) -> Lock:
    """Build a Go mutex that this lease acquired at this revision."""
    holder = a_key(lock=name, lease_id=lease_id, create_revision=revision)
    return a_lock(name, holder=holder, **fields)


def a_single_key_lock(key: LockKey, basis: Basis = Basis.POLICY, **fields: Any) -> Lock:
    """Build a lock without a queue. By default, only the config says that it is a lock."""
    return a_lock(key.key, holder=key, recipe=Recipe.LEASED_KEY, basis=basis, **fields)


def report_on(
    lock: Lock, kind: VerdictKind = VerdictKind.LEAKED_LOCK, *evidence: Evidence, **fields: Any
) -> LockReport:
    """Build the report on a lock with one verdict, whose first piece of evidence decided it."""
    verdict = a_verdict(kind, lock=lock, evidence=evidence or (NoHandOver(45.2),), **fields)
    return a_lock_report(lock, verdict)


def hold_mutex(
    fixture: RemediationFixture, name: bytes = ORDERS, kind: VerdictKind = VerdictKind.LEAKED_LOCK
) -> LockReport:
    """Acquire a mutex on the fake cluster with a new session, and return a report on it."""
    return report_on(a_lock(name, holder=fixture.lock(fixture.session(60), name)), kind)


def report_for(fixture: RemediationFixture, *locks: LockReport, **fields: Any) -> Report:
    """Build the report of a scan that saw these locks on the fake cluster."""
    cluster = replace(a_report().cluster, cluster_id=fixture.cluster.cluster_id)
    return a_report(*locks, cluster=cluster, prefixes=(PREFIX,), **fields)
