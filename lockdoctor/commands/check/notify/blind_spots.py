"""
Build the notes on what a check cannot see, since a silent cron job reads as "all is well".

None of them is a failure, so the exit status does not change. Each is sent only once: etcd may deny
the list of leases whenever another team's nightly job runs.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.health import CheckResult
from lockdoctor.commands.check.notify.model import Notification, make_note
from lockdoctor.config.unchecked_locks import list_unchecked_locks
from lockdoctor.core.evidence.coverage import Part
from lockdoctor.core.formatting import brief_name
from lockdoctor.core.model.notifications import AlertRecord
from lockdoctor.core.report.report import Report


def list_blind_spots(check: CheckResult) -> Iterator[Notification]:
    """Yield a note if etcd hides its leases, or a [[lock]] is outside the prefixes."""
    report = check.report
    if is_lease_list_denied(report):
        yield make_note(
            "This check cannot find session leaks: etcd denies it the list of leases.\n"
            "Locks are still checked. The list needs read permission on every leased key in the"
            " cluster. Grant that, or add --no-sessions.",
            digest(b"no lease list"),
            is_lasting=True,
        )
    # Teams share one file, and each line that names its own prefixes skips the others' locks.
    if report.user_flags.prefixes:
        return
    unchecked = list_unchecked_locks(check.policy.tables, report.prefixes)
    if names := sorted(table.prefix for table in unchecked):
        more = f" and {len(names) - 1:,} more [[lock]] of the config file" if names[1:] else ""
        yield make_note(
            f"This check skips {brief_name(names[0])}{more}.\n"
            "A [[lock]] is only checked if a [[prefix]] covers it. Add one, or run"
            " `lockdoctor init` with the lock's name.",
            digest(b"unchecked", *names),
            is_lasting=True,
        )


def follow_alarm_access(
    record: AlertRecord, report: Report
) -> tuple[AlertRecord, list[Notification]]:
    """Return the updated record, and a note if etcd hides the alarms that earlier checks read."""
    if report.cluster.alarms is not None:
        return replace(record, has_read_alarms=True), []
    note = make_note(
        "This check can no longer report etcd's alarms, such as NOSPACE.\n"
        "Locks are still checked. Some etcd releases show their status only to root.",
        digest(b"no alarms"),
        is_lasting=True,
    )
    return record, [note] if record.has_read_alarms else []


def is_lease_list_denied(report: Report) -> bool:
    """Return whether etcd refused to list the leases, as opposed to --no-sessions."""
    return any(gap.what is Part.LEASE_LIST for gap in report.coverage_gaps)
