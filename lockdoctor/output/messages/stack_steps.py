"""
The steps that show what a holder's process is doing, which tells a leak from a long job.

lockdoctor runs none of them. It probes no port, `jcmd` changes the process, and a dump of py-spy
can contain secrets.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import islice, takewhile

from lockdoctor.core.evidence.process_data import Listener, LocalProcess
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.report.leases_in_question import list_holders_in_question, list_traced_leases
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.candidates import list_candidates
from lockdoctor.output.messages.clients import merge_clients, shorten_name
from lockdoctor.output.messages.steps import Purpose, Step, is_short
from lockdoctor.output.messages.suggested_commands import Flags

MAX_STACK_STEPS = 3

MAX_PORTS = 6
"""How many of a process's ports are listed."""

_MAY_WAIT = "a stack inside acquire is a waiter's; one outside the lock proves nothing"

_ACTING = frozenset({Purpose.REVOKE, Purpose.DECLARE, Purpose.FIX})


def add_stack_steps(
    steps: Sequence[Step], report: Report, repeat_run: Callable[[Flags], str]
) -> list[Step]:
    """
    Add a step for each holder of a finding and each sole candidate, before the steps that act.

    Args:
        repeat_run: Returns the user's command with some more flags.
    """
    if not report.local_processes:
        return list(steps)
    candidates = _list_sole_candidates(report)
    built = (
        _build_step(process, report, repeat_run, may_wait=process in candidates)
        for process in dict.fromkeys((*_list_holders(report), *candidates))
    )
    added = islice((step for step in built if step and is_short(step)), MAX_STACK_STEPS)
    looking = list(takewhile(lambda step: step.purpose not in _ACTING, steps))
    return [*looking, *added, *steps[len(looking) :]]


def _list_holders(report: Report) -> Iterable[LocalProcess]:
    """Return the processes without a dump that are behind a finding, the worst one's first."""
    processes = [it.local for it in merge_clients(report) if it.local and not it.dump]
    found: dict[int, LocalProcess] = {}
    for finding in report.located_findings:
        leases = list_traced_leases(finding)
        for process in processes:
            # Only Go's stacks can say where a session without a lock came from.
            receives = finding.lock and not process.reply_leases.isdisjoint(leases)
            if receives or not process.leases.isdisjoint(leases):
                found.setdefault(process.pid, process)
    return found.values()


def _list_sole_candidates(report: Report) -> list[LocalProcess]:
    """Return each process that is the only candidate for a lock whose holder was not found."""
    found = set[LeaseId]().union(*(client.leases for client in merge_clients(report)))
    sole: dict[int, LocalProcess] = {}
    for lease_id in list_holders_in_question(report, with_undetermined=True):
        candidates = [] if lease_id in found else list_candidates(report, [lease_id])
        if len(candidates) == 1:
            sole.setdefault(candidates[0].pid, candidates[0])
    return list(sole.values())


def _build_step(
    process: LocalProcess, report: Report, repeat_run: Callable[[Flags], str], *, may_wait: bool
) -> Step | None:
    label = f"See what pid {process.pid} is doing"
    if process.is_cpython:
        note = "this omits waiting asyncio tasks and green threads"
        if may_wait:
            note = f"{_MAY_WAIT}; {note}"
        return Step(label, f"py-spy dump --nonblocking --pid {process.pid}", note)
    if process.program == "java":
        note = "this pauses it, and omits futures and virtual threads"
        return Step(label, f"jcmd {process.pid} Thread.print", note)
    user_flags = report.user_flags
    untried = [
        it for it in process.pprof_listeners if f"{it.host}:{it.port}" not in user_flags.pprof
    ]
    if not untried or _has_dump_from_port(process, report):
        return None
    address, notes = _describe_listeners(untried)
    if user_flags.source is None and not user_flags.is_in_project:
        notes.append("run this in its source")
    # Keep the endpoints that answered, or two processes' steps would lead to each other.
    names = {dump.name for dump in report.processes}
    read = [it for it in user_flags.pprof if it.partition("=")[0].removeprefix("http://") in names]
    flags: Flags = {
        "--local": user_flags.has_local,
        "--pid": list(map(str, user_flags.pids)),
        "--source": user_flags.source or ".",
        "--pprof": [*read, address],
    }
    if [it.program for it in report.local_processes or ()].count(process.program) == 1:
        label = f"See what {shorten_name(process.program)} is doing"
    return Step(label, repeat_run(flags), "; ".join(notes))


def _has_dump_from_port(process: LocalProcess, report: Report) -> bool:
    """Return whether the user has followed this step already, but the dump has no lease IDs."""
    sources = [f"{dump.source}/" for dump in report.processes if not dump.counts.named_keepalives]
    ports = (f":{listener.port}/" for listener in process.pprof_listeners)
    return any(port in source for port in ports for source in sources)


def _describe_listeners(listeners: Sequence[Listener]) -> tuple[str, list[str]]:
    """Return the value for --pprof, and a note on what to put in place of HOST or PORT."""
    first, hosts = listeners[0], {listener.host for listener in listeners}
    if first.host and not listeners[1:]:
        return f"{first.host}:{first.port}", []
    names = [f"{it.host}:{it.port}" if len(hosts) > 1 else str(it.port) for it in listeners]
    if names[MAX_PORTS:]:
        names[MAX_PORTS - 1 :] = [f"{len(names) - MAX_PORTS + 1:,} more"]
    note = f"it listens on {' and '.join(filter(None, [', '.join(names[:-1]), names[-1]]))}"
    if not first.host:
        return "HOST:PORT", [f"{note} in another network namespace"]
    return "HOST:PORT" if len(hosts) > 1 else f"{first.host}:PORT", [note]
