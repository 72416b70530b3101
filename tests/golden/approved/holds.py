"""Reports as after `scan --local --source`, built from a table of holds."""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.evidence.holder_state import HolderFact, HolderState, StartedGroup
from lockdoctor.core.evidence.process_data import Frame, LocalProcess, LogLocation, SessionState
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.report.code_list import CodeList, ListedPlace
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.processes.correlate import add_local_evidence
from lockdoctor.processes.source_types import ProcessData
from tests.golden.approved.incidents import NOW, jobs, sampled
from tests.support.fakes.cluster import FakeCluster


class Process(NamedTuple):
    program: str
    pid: int
    log: str


class Hold(NamedTuple):
    name: str
    process: Process
    state: HolderState | None = None
    places: tuple[ListedPlace, ...] = ()
    waiters: int = 0
    session: str = ""
    """Holds with the same text share a session."""


def with_holds(holds: Sequence[Hold], *, has_session_leak: bool = True) -> Report:
    """Scan some holds beside healthy traffic. The first one's process may leak sessions."""
    sessions: dict[str, LeaseId] = {}

    def populate(cluster: FakeCluster) -> None:
        for hold in holds:
            if (session := hold.session or hold.name) not in sessions:
                sessions[session] = cluster.session(15)
            for lease in (sessions[session], *(cluster.session(15) for _ in range(hold.waiters))):
                cluster.put(b"%s/%x" % (hold.name.encode(), lease), lease_id=lease)
        jobs(cluster, 1.0, NOW + 100.0, b"/plant/locks/orders/1")
        for at in range(-40, 60, 2) if has_session_leak else ():
            cluster.at(NOW + at, lambda: cluster.session(15))

    report = sampled(populate, b"")
    leases: dict[Process, set[LeaseId]] = {}
    for hold in holds:
        leases.setdefault(hold.process, set()).add(sessions[hold.session or hold.name])
    keyless = {session.trace.lease_id for session in report.sessions}
    leases[holds[0].process] |= keyless
    processes = tuple(
        LocalProcess(
            pid=process.pid,
            program=process.program,
            user="app",
            leases=frozenset(own),
            logs=(LogLocation(tuple(process.log.split())),),
            sessions=frozendict.fromkeys(own & keyless, SessionState.DROPPED),
        )
        for process, own in leases.items()
    )
    report = add_local_evidence(report, ProcessData(local=processes))
    by_name = {hold.name.encode(): hold for hold in holds}
    locks = [
        replace(lock, holder_state=hold.state) if (hold := by_name.get(lock.lock.name)) else lock
        for lock in report.all_locks
    ]
    return replace(
        report,
        lock_groups=tuple(locks),
        user_flags=UserFlags(has_local=True, is_in_project=True, source="."),
        source_root=".",
        lock_code={
            lock.lock.id: CodeList(places=hold.places)
            for lock in locks
            if (hold := by_name.get(lock.lock.name))
        },
        session_code=CodeList(
            places=(ListedPlace("latch/latch.go", 42, "Take", "can return without Close"),),
            fix="add `session.Close()` before line 48.",
            fixed_function="Take",
        ),
    )


def _stack(*calls: str) -> tuple[Frame, ...]:
    return tuple(Frame(f"main.{name}", place) for name, place in map(str.split, calls))


_INTAKE = Process("intake", 376, "/var/log/plant/intake-1.log")
_INTAKE_2 = Process("intake", 389, "/var/log/plant/intake-2.log")
_MIXER = Process("mixer", 437, "/var/log/plant/mixer-1.log")
_MIXER_2 = Process("mixer", 451, "/var/log/plant/mixer-2.log")
_PACKER = Process("packer", 502, "journalctl -u packer")
_GATE = Process("gate", 611, "/var/lib/depot/gate.out")
_SCALE = Process("scale", 640, "/srv/depot/scale/current.log")

_BOOK = (
    ListedPlace(
        "intake/tickets.go", 16, "book", "can return at line 31 without Close", is_finding=True
    ),
    ListedPlace("intake/amend.go", 21, "amend", "release is deferred", is_deferred=True),
)
_WITH = ListedPlace(
    "ring/ring.go", 59, "With", "releases it with a context that may have ended", is_finding=True
)
_PACKING = (
    ListedPlace("packer/server.py", 38, "label"),
    ListedPlace("packer/server.py", 44, "merge"),
)
_TARE = ListedPlace("scale/tare.py", 12, "tare", "an exception skips its release", may_skip=True)
_HUNG = HolderState(
    fact=HolderFact.WAITING, waited_s=870.0, stack=_stack("send probe.go:45", "preheat ovens.go:57")
)
_RAN = HolderState(fact=HolderFact.RAN, stack=_stack("weigh scale.go:44", "blend tasks.go:67"))
_PARENT = HolderState(
    fact=HolderFact.WAITING,
    waited_s=31.0,
    stack=_stack("drain silo.go:55"),
    may_have_busy_children=True,
    wait="for a WaitGroup",
    started=(StartedGroup(2, "", _stack("empty silo.go:71"), has_run=True),),
)

TWELVE_HOLDS = (
    Hold("/plant/locks/orders/7", _INTAKE, HolderState(fact=HolderFact.SESSION_DROPPED), _BOOK, 1),
    Hold(
        "/plant/locks/bins/8", _MIXER, HolderState(fact=HolderFact.MUTEX_DROPPED), (_WITH,), 1, "m"
    ),
    Hold("/plant/locks/ovens/2", _INTAKE_2, _HUNG, waiters=1),
    Hold("/plant/locks/orders/9", _INTAKE_2, HolderState(fact=HolderFact.SESSION_DROPPED), _BOOK),
    Hold("/plant/locks/bins/12", _MIXER, _RAN, waiters=1, session="m"),
    Hold("/plant/locks/bins/3", _MIXER_2, replace(_RAN, stack=_stack("sift sieve.go:19"))),
    Hold("/plant/locks/silos/1", _MIXER_2, _PARENT),
    Hold("/locks/crates/41", _PACKER, places=_PACKING),
    Hold("/locks/crates/42", _PACKER, places=_PACKING),
    Hold("/depot/gate", _GATE),
    Hold("/depot/scales/1", _SCALE, places=(_TARE,)),
    Hold("/depot/scales/2", _SCALE, places=(_TARE,)),
)
"""Twelve holds of seven processes, under three unrelated prefixes."""
