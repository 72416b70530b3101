"""
Write a report as one JSON document.

report.schema.json describes the fields, and docs/reference/json.md says which of them are stable.

The document is pure ASCII. Keys appear both as escaped text and as exact base64, lease IDs in hex
as etcdctl prints them, and durations in seconds. null means unknown.
"""

from collections.abc import Iterator
from functools import partial
from typing import TextIO

from msgspec.structs import asdict, replace

from lockdoctor.core.evidence.coverage import CoverageGap, part_text, reason_text
from lockdoctor.core.evidence.queue import WaitCycle
from lockdoctor.core.formatting import safe
from lockdoctor.core.inference.deadlines import is_usable
from lockdoctor.core.inference.ttl_resets import RenewalTrace
from lockdoctor.core.locks.leases import LeaseId, LeaseSample, Sample, padded_hex_id
from lockdoctor.core.locks.locks import Lock, LockKey
from lockdoctor.core.model.hold_lengths import HoldBounds
from lockdoctor.core.model.prior_runs import ResolvedFinding
from lockdoctor.core.model.verdict import Accepted, Verdict
from lockdoctor.core.report.blocking_tree import BlockedLock
from lockdoctor.core.report.cluster_map import Instance
from lockdoctor.core.report.findings import LockReport, SessionReport, expand_in_order
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import UnknownGroup
from lockdoctor.output.json.evidence import change_json, evidence_json, fields_json
from lockdoctor.output.json.processes import local_process_json, process_json, server_json
from lockdoctor.output.json.values import (
    SCHEMA_VERSION,
    Json,
    Streamed,
    alarms_json,
    lease_id_json,
    lock_json,
    pick_fields,
    round_to_ms,
    scalar_json,
    text_and_base64,
    timestamp_json,
    write_streamed,
)
from lockdoctor.output.lock_facts import LockFacts
from lockdoctor.output.messages.cluster_map import describe_instances
from lockdoctor.output.messages.remedies import remedy_text
from lockdoctor.output.messages.run_notes import note_text
from lockdoctor.output.ttl_history import find_keepalive_interval


def write_document(report: Report, out: TextIO) -> None:
    """Stream a report as JSON, with one line per lock, session and finding."""
    write_streamed(Streamed(schema_version=SCHEMA_VERSION, **report_fields(report)), out)


def report_fields(report: Report) -> Json:
    """Return the top-level fields of a report, with iterators as lists, for `write_streamed`."""
    return {
        "run": _run_json(report),
        "cluster": _cluster_json(report),
        "server": server_json(report.server_counters),
        "prefixes": map(partial(text_and_base64, "prefix"), report.prefixes),
        "locks": _expand_locks(report),
        "unknown_keys": map(_unknown_group_json, report.unknown_groups),
        "sessions": map(_session_json, report.sessions),
        "session_groups": map(fields_json, report.session_groups),
        "findings": map(_verdict_json, report.findings),
        "accepted": (_verdict_json(found.verdict) for found in report.accepted),
        "gone": map(_resolved_json, report.resolved),
        "processes": map(process_json, report.processes),
        "local_processes": map(local_process_json, report.local_processes or ()),
        "blocking": map(_blocked_lock_json, report.blocking),
        "unseen": map(_coverage_gap_json, report.coverage_gaps),
        "instances": map(_instance_json, report.instances, describe_instances(report), strict=True),
        "changes": map(change_json, report.changes),
        "notes": map(note_text, report.notes),
    }


def _unknown_group_json(group: UnknownGroup) -> Json:
    return {
        "lease": None if group.lease_id is None else padded_hex_id(group.lease_id),
        **text_and_base64("folder", group.directory),
        "keys": group.key_count,
        **text_and_base64("sample", group.first_key),
    }


def _instance_json(instance: Instance, row: tuple[str, str]) -> Json:
    """Convert a cluster map entry, paired with its (name, description) text, to JSON."""
    return {
        "product": scalar_json(instance.product or None),
        **text_and_base64("instance", instance.name),
        **text_and_base64("root", instance.root),
        "text": ": ".join(row),
        "leaders": [
            {
                **text_and_base64("lock", leader.lock_name),
                "owner": leader.owner,
                "earlier": leader.previous_owner,
            }
            for leader in instance.leaders
        ],
        "registrations": instance.registrations.total(),
        **pick_fields(instance, "lacks_leader", "standbys", "held", "waiters", "unknown", "leased"),
        "findings": instance.findings,
    }


def _run_json(report: Report) -> Json:
    reused = report.reused
    return {
        "started_at": timestamp_json(report.started_at),
        **pick_fields(report, "window_s", "watched_s", "lookups", "renewals", "past_runs"),
        "partial": report.interrupted is not None,
        "interrupted": scalar_json(report.interrupted),
        "based_on": timestamp_json(reused.until_at) if reused else None,
        "keepalive_ago_s": round_to_ms(reused.keepalive_ago_s) if reused else None,
        "seen_holders": [
            {
                "lease": lease_id_json(lease_id),
                **pick_fields(holder, "process", "host"),
                "seen_at": timestamp_json(holder.seen_at),
                "exited_at": timestamp_json(holder.exited_at) if holder.exited_at else None,
            }
            for lease_id, holder in report.seen_holders.items()
        ],
    }


def _cluster_json(report: Report) -> Json:
    cluster = report.cluster
    return {
        "cluster_id": f"{cluster.cluster_id:x}",
        **pick_fields(cluster, "version", "raft_term", "leader_changes", "revision", "endpoint"),
        "alarms": alarms_json(cluster.alarms),
    }


def _expand_locks(report: Report) -> Iterator[Json]:
    """
    Yield each lock in report order, expanding equivalent locks.

    Copying their group's fields is faster than converting each lock (`make bench` measures this).
    """
    shared = {
        id(group): _lock_report_json(group) for group in report.lock_groups if group.equivalents
    }
    for lock, group in expand_in_order(report.lock_groups):
        if group.equivalents:
            yield _equivalent_json(lock, group, shared[id(group)])
        else:
            yield _lock_report_json(group)


def _equivalent_json(lock: Lock, group: LockReport, shared: Json) -> Json:
    """Return the fields of a group of equivalent locks, with the name, key and lease of one."""
    name, holder = text_and_base64("name", lock.name), _contender_json(lock.keys[0], group)
    subject = {
        "lock": name["name"],
        "lock_base64": name["name_base64"],
        "key": holder["key"],
        "key_base64": holder["key_base64"],
        "lease": holder["lease"],
        "leases": [holder["lease"]],
    }
    return {
        **shared,
        **name,
        "held_about_s": round_to_ms(group.estimate_age_s(lock.keys[0])),
        "holder": holder,
        "verdicts": [verdict | subject for verdict in shared["verdicts"]],
    }


MAX_WAITERS_PER_LINE = 100
"""A longer queue is streamed with a line per waiter, because one lock can have 100,000."""


def _lock_report_json(report: LockReport) -> Json:
    lock, age, activity = report.lock, report.age, report.activity
    is_watched = activity.watched_s > 0
    is_long = len(lock.waiters) > MAX_WAITERS_PER_LINE
    waiters = (_contender_json(waiter, report) for waiter in lock.waiters)
    fields = {
        **text_and_base64("name", lock.name),
        **text_and_base64("prefix", report.prefix),
        "recipe": lock.recipe.value,
        "kind": lock.kind.value,
        "kind_basis": lock.basis.json_name,
        "verdict": report.verdict.kind.value,
        "severity": report.verdict.severity.name.lower(),
        "held_at_least_s": round_to_ms(age.at_least_s if age else None),
        "held_at_most_s": round_to_ms(age.at_most_s if age else None),
        "held_about_s": round_to_ms(age.estimated_s if age else None),
        "held_claimed_s": round_to_ms(age.claimed_s if age else None),
        "usual_hold": _usual_hold_json(report.released_holds),
        "holder": _contender_json(lock.holder, report) if lock.holder else None,
        "foreign_holder": lock.foreign_holder,
        "sharers": [_contender_json(sharer, report) for sharer in lock.sharers],
        "waiters": waiters if is_long else list(waiters),
        "queue_is_whole": report.lock.queue_is_whole,
        "queue_watched_s": round_to_ms(activity.watched_s),
        **asdict(LockFacts.of(report)),
        "queue_has_gap": activity.has_gap,
        "hand_overs": activity.hand_overs if is_watched else None,
        "gave_up": activity.gave_up if is_watched else None,
        "verdicts": [_verdict_json(_abridge(verdict, report.lock)) for verdict in report.verdicts],
    }
    return Streamed(fields) if is_long else fields


def _usual_hold_json(usual: HoldBounds | None) -> Json | None:
    if usual is None:
        return None
    return {
        "holds": usual.holds,
        "at_least_s": round_to_ms(usual.shortest_s),
        "at_most_s": round_to_ms(usual.longest_s),
    }


MAX_REPEATED_CYCLE = 100
"""
The longest deadlock cycle that is repeated under each of its locks.

A longer one is written only under `findings`, or the output would grow quadratically.
"""


def _abridge(verdict: Verdict, lock: Lock) -> Verdict:
    """Return a verdict for one lock's entry, reducing a huge deadlock to that lock's holder."""
    cycle = verdict.reason
    if not isinstance(cycle, WaitCycle) or len(cycle.ring) <= MAX_REPEATED_CYCLE:
        return verdict
    evidence = tuple(fact for fact in verdict.evidence if fact is not cycle)
    return replace(verdict, leases=(lock.keys[0].lease_id,), evidence=evidence)


def _contender_json(key: LockKey, report: LockReport) -> Json:
    """Convert the key of a holder or waiter, together with its lease's samples, to JSON."""
    return {
        **text_and_base64("key", key.key),
        "create_revision": key.create_revision,
        "lease": lease_id_json(key.lease_id),
        **_lease_fields(report.traces.get(key.lease_id)),
    }


def _session_json(session: SessionReport) -> Json:
    origin = session.origin
    return {
        "lease": padded_hex_id(session.trace.lease_id),
        **_lease_fields(session.trace),
        "member": f"{origin.member_id:x}" if origin and origin.member_id is not None else None,
        "member_bits": f"{origin.member_bits:04x}" if origin else None,
        "granted_after_at": timestamp_json(origin.not_before_at) if origin else None,
        "is_new": session.is_new,
        "gave_up": session.gave_up,
        "verdict": session.verdict.kind.value,
        "severity": session.verdict.severity.name.lower(),
        "confidence": session.verdict.confidence.value,
        "evidence": [evidence_json(evidence) for evidence in session.verdict.evidence],
        "remedy": remedy_text(session.verdict.remedy),
        "why_not_judged": scalar_json(session.verdict.undetermined_reason),
    }


def _lease_fields(trace: RenewalTrace | None) -> Json:
    """Return the JSON fields of a lease's TTL and samples; null or empty if it was not sampled."""
    last = trace.samples[-1] if trace and trace.samples else None
    interval_s = find_keepalive_interval(trace) if trace and trace.renewals else None
    return {
        "granted_ttl_s": trace.granted_ttl_s if trace else None,
        "remaining_ttl_s": _remaining_ttl_s(last),
        "is_gone": trace.is_gone if last and trace else None,
        "renewals": trace.renewals if trace else None,
        "renewal_period_s": round_to_ms(interval_s),
        "looks": [_sample_json(trace, sample) for sample in trace.samples] if trace else [],
    }


def _sample_json(trace: RenewalTrace, sample: Sample) -> Json:
    return {
        "after_s": round_to_ms(sample.answered_at - trace.samples[0].answered_at),
        "remaining_ttl_s": _remaining_ttl_s(sample),
    }


def _remaining_ttl_s(sample: Sample | None) -> int | None:
    """
    Return a sample's remaining TTL, or None if the sample has no usable one.

    A member that is not the etcd leader can report an infinite TTL.
    """
    if not isinstance(sample, LeaseSample) or not is_usable(sample):
        return None
    return sample.remaining_ttl_s


def _verdict_json(verdict: Verdict) -> Json:
    leases = [padded_hex_id(LeaseId(lease)) for lease in verdict.leases]
    return {
        "verdict": verdict.kind.value,
        "severity": verdict.severity.name.lower(),
        "confidence": verdict.confidence.value,
        **lock_json(verdict.lock),
        **text_and_base64("key", verdict.key),
        "lease": leases[0] if len(leases) == 1 else None,
        "leases": leases,
        "evidence": [evidence_json(evidence) for evidence in verdict.evidence],
        "remedy": remedy_text(verdict.remedy, verdict.lock),
        "why_not_judged": scalar_json(verdict.undetermined_reason),
        "accepted": _accepted_json(verdict.accepted),
    }


def _accepted_json(accepted: Accepted | None) -> Json | None:
    if accepted is None:
        return None
    return {"until": accepted.until.isoformat(), "reason": safe(accepted.reason)}


def _resolved_json(finding: ResolvedFinding) -> Json:
    return {
        "verdict": finding.kind.value,
        **lock_json(finding.lock),
        "since_at": timestamp_json(finding.since_at),
        "runs": finding.runs,
        "is_fixed": finding.is_fixed,
        "releases": finding.releases,
        "force_released_at": finding.force_released_at
        and timestamp_json(finding.force_released_at),
    }


def _blocked_lock_json(blocked: BlockedLock) -> Json:
    return {
        **lock_json(blocked.lock),
        "level": blocked.level,
        **text_and_base64("behind", blocked.behind.name if blocked.behind else None),
        "session": None if blocked.session is None else padded_hex_id(blocked.session),
        "waiters": blocked.waiters,
        "blocks": blocked.total_waiters,
    }


def _coverage_gap_json(gap: CoverageGap) -> Json:
    return {
        "what": part_text(gap.what),
        "count": gap.count,
        "why": reason_text(gap.why),
    }
