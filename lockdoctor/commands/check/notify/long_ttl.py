"""
Reword long-TTL findings for mail and chat.

A TTL is a fixed setting of the client, but the long-TTL verdict appears and disappears with every
hold. If the verdict were mailed like other findings, a healthy lock would alternate between new and
RESOLVED all day. So the TTL itself is reported once, as a note. A hold gets its own alert only if
it lasts a long time without a keepalive.
"""

import math

from msgspec.structs import replace

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.notify.model import Notification, make_note
from lockdoctor.core.evidence.renewals import LongTtl
from lockdoctor.core.formatting import brief_name, duration, format_datetime, format_hold_time
from lockdoctor.core.inference.sample_schedule import overdue_after_s
from lockdoctor.core.locks.durations import MINUTE_S, format_duration
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.model.verdict import is_stuck
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.unknown_keys import directory_of
from lockdoctor.core.rules.renewal_evidence import describe_missing_renewal

MIN_UNRENEWED_S = 10 * MINUTE_S
"""A hold with a long TTL gets its own alert once it has gone this long without a keepalive."""


def reword_long_ttl(notification: Notification) -> Notification:
    """
    Turn a long-TTL finding into a one-time note, or into an alert on a hold without keepalives.

    Any other notification is returned unchanged.
    """
    verdict, lock = notification.finding or (None, None)
    if not (verdict and lock and isinstance(verdict.reason, LongTtl)):
        return notification
    trace, holder, granted_s = lock.holder_trace, lock.lock.holder, verdict.reason.granted_s
    if not (trace and holder and _is_unexplained(lock)):
        return _note_setting(lock.lock.name, verdict.reason)
    # If the client has sent keepalives, wait until the next one is overdue. With a TTL of 1h, a
    # healthy client sends one only every 20m.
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
    """
    Return whether a hold is long enough for an alert, and is not already reported as stuck.

    Long enough means at least MIN_UNRENEWED_S, and at least the lock's `max_hold` if it has one.
    """
    if any(verdict.severity and is_stuck(verdict.kind) for verdict in lock.verdicts):
        return False
    return lock.observed_held_s >= max(MIN_UNRENEWED_S, lock.max_hold_s or 0.0)


def _note_setting(name: bytes, long_ttl: LongTtl) -> Notification:
    # Send one note per directory and TTL. One note per family would be too many, because per-tenant
    # locks such as report-acme and report-globex are not recognized as a family.
    #
    # Compare only the TTL's order of magnitude, because some clients compute a new TTL for each
    # hold.
    directory, magnitude = directory_of(family_pattern(name)), long_ttl.granted_s.bit_length()
    return make_note(
        f"{brief_name(name)} has a long TTL.\n{long_ttl.sentence()}\n"
        f'To accept it, set max_ttl = "{format_duration(long_ttl.granted_s)}" in a [[lock]] or'
        " [[prefix]] table of lockdoctor.toml, with a max_hold to be warned of a stuck hold.\n"
        "This is not repeated for later holds, or for similar locks in the same directory.",
        digest(b"long-ttl", directory, b"%d" % magnitude),
        is_lasting=True,
    )
