"""Convert process data and etcd's counters to JSON, as report.schema.json describes."""

from lockdoctor.core.evidence.process_data import (
    CallSite,
    CounterChanges,
    CreatorSite,
    LocalProcess,
    ProcessReport,
)
from lockdoctor.core.formatting import safe
from lockdoctor.core.locks.leases import padded_hex_id
from lockdoctor.output.json.values import Json, pick_fields


def process_json(process: ProcessReport) -> Json:
    counts = process.counts
    return {
        **pick_fields(process, "name", "source", "is_saved"),
        **pick_fields(counts, "is_whole", "goroutines", "sessions"),
        **pick_fields(process, "sessions_before", "goroutines_before", "watched_s"),
        **pick_fields(
            counts, "keepalives", "named_keepalives", "clients", "lock_waiters", "candidates"
        ),
        "oldest_keepalive_s": counts.oldest_keepalive_s,
        **pick_fields(process, "keyless_kept", "locks_held", "agreement"),
        "callers": [_caller_json(caller) for caller in counts.callers],
        "openers": [_creator_json(site) for site in process.creators],
        **pick_fields(process, "profiles", "paused_at_most_s"),
    }


def local_process_json(process: LocalProcess) -> Json:
    return {
        **pick_fields(process, "pid", "program", "script", "user", "container", "pod", "unit"),
        "pod_name": process.pod_name.text if process.pod_name else None,
        "hostname": process.hostname,
        "addresses": list(process.addresses),
        **pick_fields(process, "is_candidate", "is_proxy"),
        "abandoned_leases": [
            padded_hex_id(lease_id) for lease_id in sorted(process.abandoned_leases)
        ],
        "leases": [padded_hex_id(lease_id) for lease_id in sorted(process.leases)],
        "reply_leases": [padded_hex_id(lease_id) for lease_id in sorted(process.reply_leases)],
    }


def server_json(server: CounterChanges | None) -> Json | None:
    """Convert the changes in etcd's counters to JSON; None if they could not be compared."""
    if server is None:
        return None
    lease_counters = ("granted", "revoked", "expired", "renewed")
    field_names = ("watched_s", *lease_counters, "leader_changes", "keepalive_streams")
    members = [
        pick_fields(member, "member", *field_names, "was_restarted") for member in server.members
    ]
    return {**pick_fields(server, *field_names), "members": members}


def _creator_json(site: CreatorSite) -> Json:
    return {
        "function": safe(site.frame.function) if site.frame else None,
        "place": safe(site.frame.place) if site.frame else None,
        **pick_fields(site, "sessions", "added", "ended"),
    }


def _caller_json(caller: CallSite) -> Json:
    return {
        "call": caller.call,
        "function": safe(caller.frame.function),
        "place": safe(caller.frame.place),
        "goroutines": caller.goroutines,
    }
