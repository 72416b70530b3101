"""Writes goroutine dumps of a process that runs some Go source, and adds them to a report."""

from lockdoctor.processes.correlate import add_process_evidence
from lockdoctor.processes.pprof.pprof_parser import parse_dump
from lockdoctor.processes.source_types import ProcessData, ProcessSnapshot

CLIENT = "go.etcd.io/etcd/client/v3"
SESSION_CREATOR = 1


def frame(function, line):
    return f"main.{function}(0x1)\n\t/build/main.go:{line} +0x1d\n"


def goroutine(number, *frames, state="select", started_at=("main", 1), parent=1):
    """Write one goroutine. A frame is a function of main.go and a line, or else its text."""
    calls = "".join(it if isinstance(it, str) else frame(*it) for it in frames)
    function, line = started_at
    start = f"created by main.{function} in goroutine {parent}\n\t/build/main.go:{line} +0x2a\n"
    return f"goroutine {number} [{state}]:\n{calls}{start}\n"


def session(lease, creator=SESSION_CREATOR):
    """Write the two goroutines of a session. They get the two IDs after their creator's."""
    place = "\t/mod/etcd@v3/lease.go:9 +0x1\n"
    end = f"{place}created by {CLIENT}.F in goroutine {creator}\n{place}\n"
    return (
        f"goroutine {creator + 1} [select]:\n"
        f"{CLIENT}.(*lessor).keepAliveCtxCloser(0x1, {lease:#x})\n{end}"
        f"goroutine {creator + 2} [select]:\n{CLIENT}/concurrency.NewSession.func1()\n{end}"
    )


def snapshot(text, seen_at=None, name="app"):
    return ProcessSnapshot(
        name=name, source=name, seen_at=seen_at, counts=parse_dump(text.encode())
    )


def with_dumps(report, last, first=None):
    """Return a report with the dump from the end of its scan, and perhaps one from the start."""
    before = ProcessData(processes=(snapshot(first, 0.0),) if first else ())
    return add_process_evidence(report, before, ProcessData(processes=(snapshot(last, 40.0),)))
