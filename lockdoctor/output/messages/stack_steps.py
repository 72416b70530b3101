"""
The steps that show what a holder's process is doing, which tells a leak from a long job.

lockdoctor runs none of them. It probes no port, `jcmd` changes the process, and a dump of py-spy
can contain secrets.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice, takewhile

from lockdoctor.core.evidence.process_data import LocalProcess
from lockdoctor.core.formatting import count
from lockdoctor.core.report.leases_in_question import list_holders_in_question, list_traced_leases
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.candidates import list_candidates
from lockdoctor.output.messages.clients import merge_clients, shorten_name
from lockdoctor.output.messages.steps import Purpose, Step, is_short
from lockdoctor.output.messages.suggested_commands import Flags

MAX_STACK_STEPS = 3

MAX_PORTS = 12
"""How many ports one step tries."""

_IN_OTHER_NAMESPACE = "it is in another network namespace, so replace HOST"

_MAY_WAIT = "a stack inside acquire is a waiter's; one outside the lock proves nothing"

_ACTING = frozenset({Purpose.REVOKE, Purpose.DECLARE, Purpose.FIX})


def add_stack_steps(
    steps: Sequence[Step], report: Report, repeat_run: Callable[[Flags], str]
) -> list[Step]:
    """
    Add steps for the holders of findings and the sole candidates, before the steps that act.

    Args:
        repeat_run: Returns the user's command with some more flags.
    """
    if not report.local_processes:
        return list(steps)
    candidates = _list_sole_candidates(report)
    processes = dict.fromkeys((*_list_holders(report), *candidates))
    built = (
        *_build_pprof_steps(processes, report, repeat_run),
        *(_build_dump_step(process, may_wait=process in candidates) for process in processes),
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
    found = {*client.leases for client in merge_clients(report)}
    sole: dict[int, LocalProcess] = {}
    for lease_id in list_holders_in_question(report, with_undetermined=True):
        candidates = [] if lease_id in found else list_candidates(report, [lease_id])
        if len(candidates) == 1:
            sole.setdefault(candidates[0].pid, candidates[0])
    return list(sole.values())


def _build_dump_step(process: LocalProcess, *, may_wait: bool) -> Step | None:
    """Return the step for a Python or Java process."""
    label = f"See what pid {process.pid} is doing"
    if process.is_cpython:
        note = "this omits waiting asyncio tasks and green threads"
        if may_wait:
            note = f"{_MAY_WAIT}; {note}"
        return Step(label, f"py-spy dump --nonblocking --pid {process.pid}", note)
    if process.program == "java":
        note = "this pauses it, and omits futures and virtual threads"
        return Step(label, f"jcmd {process.pid} Thread.print", note)
    return None


def _build_pprof_steps(
    processes: Iterable[LocalProcess], report: Report, repeat_run: Callable[[Flags], str]
) -> Iterator[Step]:
    """
    Yield one step that tries the ports of all Go processes, since any port may serve pprof.

    A process in another network namespace gets its own step, because only the user knows its host.
    """
    user_flags = report.user_flags
    # Keep the endpoints that answered, or two steps would lead to each other.
    names = {dump.name for dump in report.processes}
    read = [it for it in user_flags.pprof if it.partition("=")[0].removeprefix("http://") in names]

    def build(owners: Sequence[LocalProcess], addresses: Sequence[str], *notes: str) -> Step:
        if more := len(addresses[MAX_PORTS:]):
            notes += (f"{count(more, 'more port')} to try",)
        if user_flags.source is None and not user_flags.is_in_project:
            notes += (f"run this in {'their' if owners[1:] else 'its'} source",)
        flags: Flags = {
            "--local": user_flags.has_local,
            "--pid": list(map(str, user_flags.pids)),
            "--source": user_flags.source or ".",
            "--pprof": [*read, *addresses[:MAX_PORTS]],
        }
        return Step(_label_processes(owners, report), repeat_run(flags), "; ".join(notes))

    reachable: dict[str, LocalProcess] = {}
    isolated = []
    for process in processes:
        listeners = () if _has_dump_from_port(process, report) else process.pprof_listeners
        addresses = (f"{it.host}:{it.port}" for it in listeners if it.host)
        reachable |= {it: process for it in addresses if it not in {*user_flags.pprof, *names}}
        if hostless := [f"HOST:{it.port}" for it in listeners if not it.host]:
            isolated.append(build([process], hostless, _IN_OTHER_NAMESPACE))
    if reachable:
        yield build(list(dict.fromkeys(islice(reachable.values(), MAX_PORTS))), list(reachable))
    yield from isolated


def _label_processes(processes: Sequence[LocalProcess], report: Report) -> str:
    first, *others = processes
    if others:
        return f"See what the {len(processes)} holders are doing"
    is_unique = [it.program for it in report.local_processes or ()].count(first.program) == 1
    return f"See what {shorten_name(first.program) if is_unique else f'pid {first.pid}'} is doing"


def _has_dump_from_port(process: LocalProcess, report: Report) -> bool:
    """Return whether the user has followed this step already, but the dump has no lease IDs."""
    sources = [f"{dump.source}/" for dump in report.processes if not dump.counts.named_keepalives]
    ports = (f":{listener.port}/" for listener in process.pprof_listeners)
    return any(port in source for port in ports for source in sources)
