"""
Build the notes that say what a check cannot see.

Users take a silent cron job to mean that all is well, so they need to know about anything that it
misses. Such a gap is not a failure, and does not change the exit status.

Each note is sent only once, because a gap can come and go. For example, etcd may deny the list of
leases whenever another team's nightly job has a leased key.
"""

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
    """Yield a note if etcd denies the list of leases, or if no scanned prefix covers a [[lock]]."""
    report = check.report
    if is_lease_list_denied(report):
        yield make_note(
            "This check cannot find session leaks: etcd denies it the list of leases.\n"
            "Locks are still checked. The list needs read permission on every leased key in the"
            " cluster. Grant that, or add --no-sessions.",
            digest(b"no lease list"),
            is_lasting=True,
        )
    # Several teams may share one config file. A cron line that gives its own prefixes skips the
    # other teams' locks on purpose, so it needs no note.
    if report.user_flags.prefixes:
        return
    unchecked = list_unchecked_locks(check.policy.tables, report.prefixes)
    if names := sorted(table.prefix for table in unchecked):
        more = f" and {len(names) - 1:,} more [[lock]] of the config file" if len(names) > 1 else ""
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
    """
    Track whether this job can read etcd's alarms.

    Return the updated record, and a note if earlier checks could read the alarms and this one
    cannot.
    """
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
    """Return whether etcd refused to list the leases. This is False with --no-sessions."""
    return any(gap.what is Part.LEASE_LIST for gap in report.coverage_gaps)
