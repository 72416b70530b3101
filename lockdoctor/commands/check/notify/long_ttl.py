"""
Tell people of a long TTL once, and of each hold that sits out its long TTL.

The verdict comes and goes with every hold, but the TTL is a setting of the client. Mailed like
other findings, a healthy lock would be new and RESOLVED in turn, all day.
"""

from __future__ import annotations

import math

from msgspec.structs import replace

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.notify.model import Notification, is_stuck, make_note
from lockdoctor.core.evidence.renewals import LongTtl
from lockdoctor.core.formatting import brief_name, duration, format_datetime, format_hold_time
from lockdoctor.core.inference.sample_schedule import overdue_after_s
from lockdoctor.core.locks.durations import MINUTE_S, format_duration
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.unknown_keys import directory_of
from lockdoctor.core.rules.renewal_evidence import describe_missing_renewal

MIN_UNRENEWED_S = 10 * MINUTE_S
"""From this age on, a hold without keepalives is an incident."""


def reword_long_ttl(notification: Notification) -> Notification:
    """Turn a long TTL into a note, or into a finding on its hold. Anything else stays as it is."""
    verdict, lock = notification.finding or (None, None)
    if not (verdict and lock and isinstance(verdict.reason, LongTtl)):
        return notification
    trace, holder, granted_s = lock.holder_trace, lock.lock.holder, verdict.reason.granted_s
    if not (trace and holder and _is_unexplained(lock)):
        return _note_setting(lock.lock.name, verdict.reason)
    # With a TTL of an hour, even a client that keeps its lease alive is silent for 20 minutes.
    if trace.unrenewed_for_s < (overdue_after_s(granted_s) if trace.renewals else MIN_UNRENEWED_S):
        return _note_setting(lock.lock.name, verdict.reason)
    ends_at = describe_missing_renewal(trace, granted_s).ends_at
    ends_at = math.ceil(ends_at / MINUTE_S) * MINUTE_S
    text = (
        f"{brief_name(lock.lock.name)} has been held for {format_hold_time(lock.held_s)}, and its"
        f" {duration(granted_s)} lease expires by {format_datetime(ends_at)} unless it is renewed"
    )
    return replace(notification, text=text, hold=holder.hold, lock_to_show=lock.lock)


def _is_unexplained(lock: LockReport) -> bool:
    """Return whether a hold is old, and neither a limit nor a worse verdict accounts for it."""
    if any(verdict.severity and is_stuck(verdict.kind) for verdict in lock.verdicts):
        return False
    return lock.observed_held_s >= max(MIN_UNRENEWED_S, lock.max_hold_s or 0.0)


def _note_setting(name: bytes, long_ttl: LongTtl) -> Notification:
    # The locks of tenants, such as report-acme, are no family, but share a directory and a TTL.
    # Some clients compute the TTL for each hold, so only its magnitude counts.
    directory, magnitude = directory_of(family_pattern(name)), long_ttl.granted_s.bit_length()
    return make_note(
        f"{brief_name(name)} has a long TTL.\n{long_ttl.sentence()}\n"
        f'To accept it, set max_ttl = "{format_duration(long_ttl.granted_s)}" in a [[lock]] or'
        " [[prefix]] table of lockdoctor.toml, with a max_hold to be warned of a stuck hold.\n"
        "This is not repeated for later holds, or for similar locks in the same directory.",
        digest(b"long-ttl", directory, b"%d" % magnitude),
        is_lasting=True,
    )
