"""What must hold for each run in real life, and for the servers that it has read."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from lockdoctor.errors import WrongClusterError
from tests.e2e.real_life.runs import Run
from tests.e2e.real_life.scene import LEAKED, Scene

READS = {
    "Auth/Authenticate",
    "Cluster/MemberList",
    "KV/Range",
    "Lease/LeaseLeases",
    "Lease/LeaseTimeToLive",
    "Maintenance/Status",
    "Watch/Watch",
}
"""All calls of a command that only reads: every release and every proxy takes them."""

NEVER = (
    "Traceback",
    "Internal error",
    str(WrongClusterError.replaced()).partition(":")[0],
    "belongs to etcd cluster",
)

STATUSES = {"scan": {0, 1}, "check": {0, 1, 2}, "show": {0, 1}, "watch": {0}}
CUT_OFF = {3, 130}


def faults_of(run: Run, scene: Scene) -> list[str]:
    """Return what is wrong with the servers after a run, or with the run, in one text."""
    found = scene.faults() or [*_faults(run, scene)]
    return [f"{run}: {'; '.join(found)}"] if found else []


def _faults(run: Run, scene: Scene) -> Iterator[str]:
    text = " ".join(run.printed.split())  # the terminal's width breaks sentences
    if others := run.calls - READS:
        yield f"called {', '.join(sorted(others))}"
    yield from (f"printed {words!r}" for words in NEVER if words in text)
    if run.status not in STATUSES[run.words[0]] | (CUT_OFF if run.cut else set()):
        yield f"ended with {run.status}"
    document = run.document
    if document is not None and "locks" in document:
        yield from _faults_of_report(document, run, scene)
    elif run.words[0] == "watch":  # on_terminal has waited for the lock on its screen
        return
    elif run.cut is None and LEAKED not in run.shown:
        yield f"no report: {run.shown[:300]!r}"
    elif not text:
        yield "printed nothing"


def _faults_of_report(document: dict[str, Any], run: Run, scene: Scene) -> Iterator[str]:
    found = {lock["name"]: (lock["holder"] or {}).get("key") for lock in document["locks"]}
    for name, key in scene.held.items():
        if name.startswith(run.words[1]) and found.get(name) != key:
            yield f"{name} is held by {key}, not {found.get(name)}"
    if run.cut is None and document["run"]["partial"]:
        yield f"incomplete: {document['run']['interrupted']}"


def findings(document: dict[str, Any] | None) -> set[tuple[str, str]]:
    """Return the verdicts of a report that are findings, each with its lock."""
    found = (document or {}).get("findings", ())
    return {(finding["verdict"], finding["lock"]) for finding in found}
