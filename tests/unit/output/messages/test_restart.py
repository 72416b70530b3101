"""What a Fix line says about restarting the holder."""

from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import LocalProcess
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import Finding
from lockdoctor.output.messages.restart import describe_restart
from tests.support.factories.offers import with_lease_keys, with_lock, with_verdict
from tests.support.factories.report_examples import a_leak
from tests.support.factories.reports import a_report

LEAK = a_leak(b"/l/leak")
KEY = LEAK.lock.holder
WITHOUT_RESTART = "`revoke` frees the lock without a restart."


def describe(lock, *others, **fields):
    return describe_restart(Finding(lock.verdict, lock), a_report(lock, *others, **fields))


def a_job(name, lease_id):
    job = a_leak(name)
    return with_lock(job, holder=replace(job.lock.holder, lease_id=lease_id))


def test_leak_needs_no_restart_and_a_job_on_its_session_is_named_without_being_scanned():
    text = describe(with_lease_keys(LEAK, KEY.key, b"/jobs/nightly/%x" % KEY.lease_id))

    assert text.startswith(WITHOUT_RESTART)
    assert "its other work, such as /jobs/nightly." in text


def test_job_on_another_session_is_named_only_if_the_same_process_has_it():
    leases = frozenset({KEY.lease_id, 1})
    process = LocalProcess(pid=7, program="orders", user="app", leases=leases)
    jobs = a_job(b"/l/own", lease_id=1), a_job(b"/l/foreign", lease_id=2)

    text = describe(with_lease_keys(LEAK, KEY.key), *jobs, local_processes=(process,))

    assert "restart orders, which interrupts its other work, such as /l/own." in text


def test_hold_that_is_not_flagged_is_never_told_to_revoke():
    healthy = with_verdict(with_lease_keys(LEAK, KEY.key), kind=VerdictKind.HEALTHY)

    assert describe(healthy) == "Then restart the process, which interrupts its other work."
