"""Factories for the list of a history's runs."""

from lockdoctor.core.model.history_rows import StoredRun
from lockdoctor.core.model.verdict import Severity


def a_stored_check(started_at: float, prefix: bytes = b"/my-lock/") -> StoredRun:
    """Build a check that found nothing."""
    counts = dict.fromkeys(("number", "cluster_id", "lineage", "revision", "raft_term"), 1)
    return StoredRun(
        **counts | dict.fromkeys(("holds", "findings", "sessions"), 0),
        command="check",
        prefixes=(prefix,),
        started_at=started_at,
        ended_at=started_at,
        severity=Severity.OK,
    )


def a_week_of_checks(until: float, prefix: bytes = b"/my-lock/") -> list[StoredRun]:
    """Build a check for every half hour, newest first."""
    return [a_stored_check(until - 1800 * number, prefix) for number in range(336)]
