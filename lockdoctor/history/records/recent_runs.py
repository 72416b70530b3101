"""Store and load what follow-up commands repeat: recent runs' facts, and who holds each lock."""

from collections.abc import Iterator, Sequence
from json import dumps, loads

from msgspec import DecodeError, convert, json, to_builtins
from msgspec.structs import replace

from lockdoctor.core.evidence.leads import SharedSession
from lockdoctor.core.evidence.process_data import ProcessId
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, LockKey
from lockdoctor.core.model.recent_runs import REUSED_FOR_S, RecentRun, RunFacts, SeenHolder
from lockdoctor.core.model.run_record import RunRecord
from lockdoctor.history.clocks import ClockTranslator
from lockdoctor.history.database.columns import decode_prefixes
from lockdoctor.history.database.queries import Connection, sql
from lockdoctor.history.records.run_writer import RunWriter

MAX_RECENT_RUNS = 20
"""How many runs' facts are kept per cluster."""

_NO_PROCESS_ID = dict.fromkeys(ProcessId._fields)
"""The columns of a process that is not a local one."""


def write_recent_run(writer: RunWriter, run: RunRecord) -> None:
    """Store a run's facts, and the processes that it found."""
    if run.facts is not None:
        facts = _shift_samples(run.facts, -run.started_at)
        writer.run_sql("add_run_facts", facts=json.encode(facts).decode())
        writer.run_sql("sweep_run_facts", kept=MAX_RECENT_RUNS)
    holders = (
        {
            **holder.hold._asdict(),
            "lease_id": lease_id,
            "process": holder.process,
            "host": holder.host,
            "seen_at": writer.to_stored_clock(holder.seen_at),
            **(holder.process_id._asdict() if holder.process_id else _NO_PROCESS_ID),
            "exited_at": holder.exited_at and writer.to_stored_clock(holder.exited_at),
        }
        for lease_id, holder in run.holders
    )
    writer.put("put_hold_process", holders)
    # The json module escapes a path that is not UTF-8, which msgspec rejects. It is slow, but a
    # session's holds have the same few facts (`make bench`, leaks).
    encoded = {fact: dumps(to_builtins(fact)) for fact in {fact for _, fact in run.shared}}
    shared = ({**hold._asdict(), "evidence": encoded[fact]} for hold, fact in run.shared)
    writer.put("put_shared_hold", shared)


def load_shared_holds(connection: Connection, lineage_id: int) -> dict[Hold, SharedSession]:
    """Return the holds whose session an earlier run showed to be shared."""
    rows = connection.execute(sql("shared_holds"), {"lineage_id": lineage_id}).fetchall()
    texts = {row["evidence"] for row in rows}
    facts = {text: convert(loads(text), SharedSession) for text in texts}
    return {Hold(row["key"], row["create_revision"]): facts[row["evidence"]] for row in rows}


def load_recent_runs(
    connection: Connection, timeline: ClockTranslator, lineage_id: int, now: float
) -> Iterator[RecentRun]:
    """Yield the sampling runs that certainly ended in the last REUSED_FOR_S, newest first."""
    for row in connection.execute(sql("run_facts"), {"lineage_id": lineage_id}).fetchall():
        clock_id = row["clock_id"]
        ended_at = timeline.translate(clock_id, row["ended_at"])
        if ended_at > now or timeline.earliest(clock_id, row["ended_at"]) < now - REUSED_FOR_S:
            continue
        try:
            facts = json.decode(row["facts"], type=RunFacts)
        except DecodeError:  # another version wrote them, which only costs a new sample
            continue
        started_at = timeline.translate(clock_id, row["started_at"])
        # Samples prove keepalives only with exact times, which another boot's are not.
        is_exact = timeline.is_exact(clock_id)
        yield RecentRun(
            started_at=started_at,
            ended_at=ended_at,
            prefixes=decode_prefixes(row["prefixes"]),
            facts=_shift_samples(facts, started_at) if is_exact else replace(facts, samples={}),
        )


def load_seen_holders(
    connection: Connection, timeline: ClockTranslator, lineage_id: int, keys: Sequence[LockKey]
) -> dict[LeaseId, SeenHolder]:
    """Return the process that was last found for the lease of each requested key."""
    holders = []
    for row in connection.execute(sql("hold_processes"), {"lineage_id": lineage_id}).fetchall():
        key, clock_id, scope = keys[row["place"]], row["clock_id"], row["scope"]
        # Only exact times tell whether a keepalive came after the exit.
        has_exited = row["exited_at"] is not None and timeline.is_exact(clock_id)
        # One column has the program, its script and the PID: `java Settlement (pid 812)`.
        program, _, script = row["process"].partition(" (")[0].partition(" ")
        holder = SeenHolder(
            hold=key.hold,
            process=row["process"],
            program=program,
            script=script,
            host=row["host"],
            seen_at=timeline.translate(clock_id, row["seen_at"]),
            process_id=ProcessId(scope, row["pid"], row["start_ticks"]) if scope else None,
            exited_at=timeline.translate(clock_id, row["exited_at"]) if has_exited else None,
        )
        holders.append((key.lease_id, holder))
    # A lease can have several holds. The latest news about any of them counts.
    return dict(sorted(holders, key=lambda pair: pair[1].exited_at or pair[1].seen_at))


def _shift_samples(facts: RunFacts, by_s: float) -> RunFacts:
    """Shift the samples in time. They are stored relative to the start of their run."""
    samples = {
        lease_id: [
            replace(sample, asked_at=sample.asked_at + by_s, answered_at=sample.answered_at + by_s)
            for sample in series
        ]
        for lease_id, series in facts.samples.items()
    }
    return replace(facts, samples=samples)
