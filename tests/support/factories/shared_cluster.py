"""A report on a cluster that many services share, as `serve` sees it."""

from itertools import product

from msgspec.structs import replace

from lockdoctor.core.model.verdict import Severity
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from tests.support.factories.checks import a_suspect
from tests.support.factories.past_holds import a_record
from tests.support.factories.report_examples import a_healthy_lock
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_report, a_verdict


def a_shared_cluster(*, has_leaks: bool) -> Report:
    """Build 40 healthy families of three locks and a young suspect, and optionally two leaks."""
    names = [bytes(letters) for letters in product(b"abcd", b"abcdefghij")]
    healthy = (
        replace(
            a_healthy_lock(b"/locks/%s/%d" % (name, number), 0xA0000 + 0x100 * index + number),
            record=a_record(longest_s=12.0),
        )
        for index, name in enumerate(names)
        for number in range(3)
    )
    leaks = (
        replace(_a_leak(b"/locks/reserve", Severity.CRITICAL, waiters=2), gave_up_earlier=41),
        _a_leak(b"/locks/orders/777001", Severity.WARNING),
    )
    suspect = a_suspect(b"/locks/scheduler", held_s=480.0)
    return a_report(*(leaks if has_leaks else ()), suspect, *healthy, prefixes=(b"/locks/",))


def _a_leak(name: bytes, severity: Severity, waiters: int = 0) -> LockReport:
    lock = a_lock(name, holder=a_key(lock=name), waiters=waiters)
    return a_lock_report(lock, a_verdict(lock=lock, severity=severity))
