"""
The step that looks closer at a finding: for its process, then its stacks, then its code.

lockdoctor runs none of these by itself. It probes no port, `jcmd` changes the process, and a dump
of py-spy can contain secrets.
"""

import re
from collections.abc import Callable, Sequence
from functools import partial

from lockdoctor.core.evidence.coverage import Privilege
from lockdoctor.core.evidence.process_data import LocalProcess
from lockdoctor.core.report.findings import (
    Finding,
    LockReport,
)
from lockdoctor.core.report.leases_in_question import list_holders_in_question, list_traced_leases
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages import suggested_commands as commands
from lockdoctor.output.messages.candidates import (
    find_missing_privilege,
    has_only_old_replies,
    list_candidates,
)
from lockdoctor.output.messages.clients import merge_clients
from lockdoctor.output.messages.code_lines import find_code_answer
from lockdoctor.output.messages.holder import (
    has_candidates,
    has_searched,
    is_holder_known,
)
from lockdoctor.output.messages.steps import DEFAULT_WINDOW_S, Purpose, Step, rescan_command
from lockdoctor.output.messages.suggested_commands import Flags

MAX_PORTS = 12
"""How many ports one step tries."""

ON_EACH_HOST = "as root, on each host"

_TLS_FLAG = re.compile(r"--(cacert|cert|insecure-)")

type Rerun = Callable[[Flags], str]
"""Returns the command to run again, with some more flags."""


def look_closer(findings: Sequence[Finding], report: Report) -> list[Step]:
    """Return the search that would add the most to some findings, and a line for py-spy or jcmd."""
    held = [
        (finding, finding.lock) for finding in findings if finding.lock and finding.lock.lock.holder
    ]
    rerun: Rerun = partial(rescan_command, report)
    if is_one := len(findings) == len(held) == 1:
        rerun = partial(commands.show_command, held[0][1].lock, report.user_flags)
    unknown = next((lock for finding, lock in held if not is_holder_known(finding, report)), None)
    search = _find_holder(unknown, report, rerun, is_one=is_one) if unknown else None
    # Once this host has been searched, look at what was found before going elsewhere.
    is_done_here = report.user_flags.has_local and not find_missing_privilege(report)
    is_found = (
        is_holder_known(finding, report) or has_candidates(finding, report) for finding in findings
    )
    if search is None or (is_done_here and any(is_found)):
        search = _read_stacks(report, rerun) or _find_code(findings, report, rerun) or search
    return list(filter(None, (search, dump_stacks(report))))


def _find_holder(lock: LockReport, report: Report, rerun: Rerun, *, is_one: bool) -> Step:
    """Suggest how to find a holder's process, and those of any other locks."""
    if privilege := find_missing_privilege(report):
        return _search_again(privilege, report, rerun)
    # A process here has had the keepalive replies, but --local could not prove it and would fail
    # again. Suggest another method.
    if has_only_old_replies(report, [key.lease_id for key in lock.lock.owners[:1]]):
        return _capture_keepalives(lock, report, rerun)
    if report.user_flags.has_local:  # even a sole candidate may only be a waiter
        return Step("Search other hosts", rerun({"--local": True}), "there, as root")
    if is_one:
        return _search_locally("Find the holder", report, rerun)
    # Shortened, so that the steps for a prefix fit in 80 columns.
    return _search_locally("Find the holders", report, rerun)._replace(note="as root, per host")


def _search_locally(label: str, report: Report, rerun: Rerun) -> Step:
    flags: Flags = {"--local": True, "--source": "." if _is_in_source(report) else None}
    return Step(label, rerun(flags), ON_EACH_HOST)


def _is_in_source(report: Report) -> bool:
    return report.user_flags.is_in_project and not report.user_flags.is_portable


def _capture_keepalives(lock: LockReport, report: Report, rerun: Rerun) -> Step:
    """Return the step that finds a holder by its traffic, or in etcd's log if that is encrypted."""
    label, user_flags = "Find the holder", report.user_flags
    endpoint = report.cluster.endpoint
    if endpoint.startswith("https:") or any(map(_TLS_FLAG.match, user_flags.portable)):
        return Step(label, f"{user_flags.program} help processes", "with TLS: --etcd-log")
    port = re.findall(r"[0-9]+", endpoint)[-1]
    # The capture must include a keepalive, which most clients send every third of the TTL.
    ttl_s = lock.holder_trace.granted_ttl_s if lock.holder_trace else None
    flags = {"--pcap": "-", "--window": f"{(ttl_s or DEFAULT_WINDOW_S) // 2 + 1}s"}
    capture = f"sudo tcpdump -i any -U -w - 'tcp dst port {port}'"
    command = f"{capture} | {rerun(flags)}"
    return Step(label, command, "on its host or an etcd member")


def _search_again(privilege: Privilege, report: Report, rerun: Rerun) -> Step:
    """Return the step that repeats a search which could not read every process on this host."""
    flags = _list_process_flags(report)
    return Step(f"Search {privilege.value}", rerun(flags), "on this host first")


def _list_process_flags(report: Report) -> Flags:
    return {"--local": report.user_flags.has_local, "--pid": list(map(str, report.user_flags.pids))}


def _find_code(findings: Sequence[Finding], report: Report, rerun: Rerun) -> Step | None:
    """Return the step that adds `--source .` to a command, and where to run it if not here."""
    is_here = _is_in_source(report)
    if report.source_root or not (is_here or has_searched(report)):
        return None
    if all(map(find_code_answer, findings)):  # as from an earlier run
        return None
    flags: Flags = {"--source": ".", "--pprof": list(report.user_flags.pprof)}
    command = rerun({**_list_process_flags(report), **flags})
    return Step("Find the code", command, "" if is_here else "in its source")


def find_process(report: Report) -> Step:
    """Suggest how to find the process that keeps keyless leases alive."""
    rerun = partial(rescan_command, report)
    if privilege := find_missing_privilege(report):
        return _search_again(privilege, report, rerun)
    label, purpose = "Find the process", Purpose.TRACE_SESSIONS
    if report.local_processes is not None:
        return Step(label, f"{report.user_flags.program} help processes", purpose=purpose)
    return _search_locally(label, report, rerun)._replace(purpose=purpose)


def _list_processes(report: Report) -> list[LocalProcess]:
    """Return the processes without a dump that are behind a finding, and each sole candidate."""
    clients = list(merge_clients(report)) if report.local_processes else []
    processes = [client.local for client in clients if client.local and not client.dump]
    found: dict[int, LocalProcess] = {}
    for finding in report.located_findings if processes else ():
        leases = list_traced_leases(finding)
        for process in processes:
            # Only Go's stacks can say where a session without a lock came from.
            receives = finding.lock and not process.reply_leases.isdisjoint(leases)
            if receives or not process.leases.isdisjoint(leases):
                found.setdefault(process.pid, process)
    traced = {*client.leases for client in clients}
    for lease_id in list_holders_in_question(report, with_undetermined=True) if clients else ():
        candidates = [] if lease_id in traced else list_candidates(report, [lease_id])
        if len(candidates) == 1:
            found.setdefault(candidates[0].pid, candidates[0])
    return list(found.values())


def dump_stacks(report: Report) -> Step | None:
    """Return the step that dumps the worst finding's Python or Java process."""
    for process in _list_processes(report):
        label, pid = f"See pid {process.pid}'s stacks", process.pid
        if process.is_cpython:
            note = "omits waiting asyncio tasks and green threads"
            return Step(label, f"py-spy dump --nonblocking --pid {pid}", note, purpose=Purpose.DUMP)
        if process.program == "java":
            return Step(label, f"jcmd {pid} Thread.print", "pauses it", purpose=Purpose.DUMP)
    return None


def _read_stacks(report: Report, rerun: Rerun) -> Step | None:
    """Return the step that tries pprof on all ports of the Go processes that could not be read."""
    user_flags = report.user_flags
    # Keep the endpoints that answered, or two steps would lead to each other.
    names = {dump.name for dump in report.processes}
    read = [
        flag for flag in user_flags.pprof if flag.partition("=")[0].removeprefix("http://") in names
    ]
    unread = (process for process in _list_processes(report) if process.why_unread)
    unread = (process for process in unread if not _has_dump_from_port(process, report))
    listeners = [*process.pprof_listeners for process in unread]
    reachable = [f"{listener.host}:{listener.port}" for listener in listeners if listener.host]
    # Only the user knows the address of a process in another network namespace.
    isolated = [f"HOST:{listener.port}" for listener in listeners if not listener.host]
    for addresses, note in (reachable, ""), (isolated, "replace HOST"):
        if new := [
            address
            for address in dict.fromkeys(addresses)
            if address not in {*user_flags.pprof, *names}
        ]:
            flags: Flags = {
                "--source": user_flags.source or ".",
                "--pprof": [*read, *new[:MAX_PORTS]],
            }
            is_here = user_flags.source is not None or user_flags.is_in_project
            notes = "; ".join(filter(None, (note, "" if is_here else "in the source")))
            return Step("See the Go stacks", rerun({**_list_process_flags(report), **flags}), notes)
    return None


def _has_dump_from_port(process: LocalProcess, report: Report) -> bool:
    """Return whether the user has followed this step already, but the dump has no lease IDs."""
    sources = [f"{dump.source}/" for dump in report.processes if not dump.counts.named_keepalives]
    ports = (f":{listener.port}/" for listener in process.pprof_listeners)
    return any(port in source for port in ports for source in sources)
