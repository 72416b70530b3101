"""Invariants for each run of a command, and for the servers that it read from."""

import json
from collections.abc import Iterator
from typing import Any

from lockdoctor.core.evidence.coverage import Part, part_text
from lockdoctor.errors import WrongClusterError
from tests.e2e.real_life.runs import Run
from tests.e2e.real_life.scene import LEAKED, Scene

READ_ONLY_RPCS = {
    "Auth/Authenticate",
    "Cluster/MemberList",
    "KV/Range",
    "Lease/LeaseLeases",
    "Lease/LeaseTimeToLive",
    "Maintenance/Status",
    "Watch/Watch",
}
"""The only RPCs that a read-only command may call. Every release and proxy supports them."""

FORBIDDEN_OUTPUT = (
    "Traceback",
    "Internal error",
    str(WrongClusterError.for_replaced_data()).partition(":")[0],
    "belongs to etcd cluster",
)

STATUSES = {"scan": {0, 1}, "check": {0, 1, 2}, "show": {0, 1}, "watch": {0}}
INTERRUPTED_STATUSES = {3, 130}


def faults_of(run: Run, scene: Scene) -> list[str]:
    """Return one message with the faults of the servers or of the run, or an empty list."""
    faults = scene.faults() or [*_faults(run, scene)]
    return [f"{run}: {'; '.join(faults)}"] if faults else []


def _faults(run: Run, scene: Scene) -> Iterator[str]:
    text = " ".join(run.printed.split())  # the terminal's width breaks sentences
    if others := run.calls - READ_ONLY_RPCS:
        yield f"called {', '.join(sorted(others))}"
    yield from (f"printed {forbidden!r}" for forbidden in FORBIDDEN_OUTPUT if forbidden in text)
    statuses = STATUSES[run.words[0]] | (INTERRUPTED_STATUSES if run.cut else set())
    # Each run is a first-time user's, whose check is UNKNOWN unless it proves a finding.
    if run.status not in statuses and "the history is empty" not in run.shown:
        yield f"ended with {run.status}"
    try:
        document = run.document
    except json.JSONDecodeError as error:
        yield f"printed broken JSON ({error}), ending in {run.shown[-200:]!r}"
        return
    if document is not None and "locks" in document:
        yield from _faults_of_report(document, run, scene)
    elif run.words[0] == "watch":  # on_terminal already waited for the lock to appear
        return
    elif run.cut is None and LEAKED not in run.shown:
        yield f"no report: {run.shown[:300]!r}"
    elif not text:
        yield "printed nothing"


def _faults_of_report(document: dict[str, Any], run: Run, scene: Scene) -> Iterator[str]:
    holders = {lock["name"]: (lock["holder"] or {}).get("key") for lock in document["locks"]}
    for name, key in scene.held.items():
        if name.startswith(run.words[1]) and holders.get(name) != key:
            yield f"{name} is held by {key}, not {holders.get(name)}"
    if run.cut is None and document["run"]["partial"]:
        yield f"incomplete: {document['run']['interrupted']}"
    for gap in document["unseen"]:
        if run.cut is None and gap["what"] == part_text(Part.QUEUE_CHANGES):
            yield f"lost its watch: {gap['why']}"


def findings(document: dict[str, Any] | None) -> set[tuple[str, str]]:
    """Return the verdict and the lock of each finding in a report."""
    reported = (document or {}).get("findings", ())
    return {(finding["verdict"], finding["lock"]) for finding in reported}
