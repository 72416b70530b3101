"""Evidence from processes and from etcd's counters."""

import enum

from msgspec import Struct

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.formatting import count, duration, safe, shorten_middle

MAX_CALL_LENGTH = 100
"""The maximum number of characters shown of a function and its location."""

COUNT_TOLERANCE = 0.05
"""The fraction by which two counts taken at different times may differ and still agree."""

DUMPS_HIDE_LEASES = (
    "A goroutine dump does not show a KeepAlive whose context cannot be canceled; --pid does."
)


class KeptAliveBy(Evidence, frozen=True, tag="kept-alive-by"):
    """A process that keeps some of the verdict's leases alive."""

    process: str
    kept: int
    of: int
    """The number of leases that the verdict is about. The process keeps `kept` of them alive."""
    saved: bool
    """Whether this comes from a saved dump, and so was true only as of that dump."""
    pid: int | None = None
    """The PID if the leases were found in the process's memory; None if in a goroutine dump."""

    @property
    def is_lower_bound(self) -> bool:
        """Whether the process may keep more than `kept` leases alive. A dump can omit some."""
        return self.pid is None and self.kept < self.of

    def sentence(self) -> str:
        which = "the lease" if self.of == 1 else "all of these leases"
        if self.kept < self.of:
            which = f"{self._kept} of these {self.of:,} leases"
        if self.saved:
            text = f"{safe(self.process)} was keeping {which} alive when the dump was taken."
        else:
            text = f"{safe(self.process)} keeps {which} alive."
        return f"{text} {DUMPS_HIDE_LEASES}" if self.is_lower_bound else text

    @property
    def _kept(self) -> str:
        return f"at least {self.kept:,}" if self.is_lower_bound else f"{self.kept:,}"


class SessionDropped(Evidence, frozen=True, tag="session-dropped"):
    """Go's collector has freed the Session of a mutex's holder, or those of keyless leases."""

    process: str
    pid: int
    sessions: int = 1
    holds_lock: bool = False

    def sentence(self) -> str:
        return f"{safe(self.process)} {describe_dropped(self.sessions, holds_lock=self.holds_lock)}"


def describe_dropped(session_count: int = 1, *, holds_lock: bool = False) -> str:
    """Return the rest of a sentence about a process that has dropped sessions."""
    if holds_lock:
        return "has dropped the Session, so it cannot call Unlock or Close."
    them = "it" if session_count == 1 else "them"
    return f"has dropped {count(session_count, 'Session')}, so it cannot call Close on {them}."


class KeptAliveFrom(Evidence, frozen=True, tag="kept-alive-from"):
    """The address from which some of the verdict's leases are kept alive."""

    address: str
    """The client's host and port."""
    times: int
    """The number of keepalives in the capture."""
    every_s: float | None
    """The mean time between two keepalives of one lease; None if each lease had only one."""
    kept: int
    of: int
    """The number of leases that the verdict is about."""

    def sentence(self) -> str:
        verb = "is" if self.of == 1 else "are"
        text = f"{_describe_leases(self)} {verb} kept alive from {self.address}"
        text += f": the capture shows {count(self.times, 'keepalive')}"
        if self.every_s is None:
            return f"{text}."
        per = "" if self.of == 1 else " per lease"
        return f"{text}, one every {duration(self.every_s)}{per}."


class WrittenFrom(Evidence, frozen=True, tag="written-from"):
    """The address from which keys with the verdict's leases were written."""

    address: str
    kept: int
    """The number of leases for which this address wrote a key."""
    of: int

    def sentence(self) -> str:
        leases = _describe_leases(self).lower()
        return f"etcd's log shows that {safe(self.address)} wrote a key with {leases}."


class CreatorPlace(Struct, frozen=True):
    """A place in the application's own code where session-creating goroutines were seen."""

    function: str
    place: str
    """The file, without its directory, and the line; empty if unknown."""
    sessions: int


class OpenerEnded(Evidence, frozen=True, tag="opener-ended"):
    """
    Sessions that outlived the goroutine that created them.

    Such a session can still be closed only if some other code keeps a reference to it.
    """

    process: str
    sessions: int
    """How many of the verdict's leases belong to such sessions."""
    openers: tuple[CreatorPlace, ...]
    """Where earlier dumps showed those goroutines."""

    def sentence(self) -> str:
        process = safe(self.process)
        if self.sessions == 1:
            text = f"The goroutine that created the session in {process} has exited."
        else:
            number = f"{self.sessions:,} of these sessions"
            text = f"{number} were created by goroutines in {process} that have exited."
        if self.openers and self.sessions == 1:
            text += f" It was last seen in {_format_place(self.openers[0])}."
        elif self.openers:
            places = ", ".join(
                f"{site.sessions:,} in {_format_place(site)}" for site in self.openers
            )
            text += f" Earlier dumps showed {places}."
        return f"{text} A long-lived session kept in a variable looks the same."


class OpenerParked(Evidence, frozen=True, tag="opener-parked"):
    """The goroutine that created the lease's session is blocked forever."""

    process: str
    statement: str
    """What blocks it: `select {}`, or an operation on a nil channel."""
    function: str
    place: str
    """The file, without its directory, and the line."""

    def sentence(self) -> str:
        where = shorten_middle(safe(f"{self.function} ({self.place})"), MAX_CALL_LENGTH)
        return (
            f"The goroutine that created the session in {safe(self.process)} is parked forever in"
            f" {safe(self.statement)} at {where}. A deliberate singleton looks the same."
        )


class CountComparison(enum.StrEnum):
    """How a process's session count compares with etcd's keyless, kept-alive leases."""

    AS_MANY = "as-many"
    FEWER = "fewer"
    MORE = "more"


class ProcessSessions(Evidence, frozen=True, tag="live-sessions"):
    """The sessions of one process, compared with the keyless leases in etcd."""

    process: str
    sessions: int
    before: int | None
    """The session count at the start of the window; None if the process was not read then."""
    watched_s: float
    waiting: int
    """How many of the sessions are waiting for a lock, and so have a key."""
    keyless_leases: int
    """The number of keyless, kept-alive leases in etcd."""
    kept: int | None
    """
    How many keyless leases this process keeps alive, matched by ID; None if its dump has no IDs.
    """
    agreement: CountComparison
    """How the number of sessions that are not waiting compares with `keyless_leases`, within 5%."""
    saved: bool
    """The counts come from a saved dump, and were true when it was taken."""

    @property
    def keeps_the_leak(self) -> bool:
        """Whether this process keeps nearly all of the leaked leases alive, matched by ID."""
        leases = self.keyless_leases
        return leases > 0 and (self.kept or 0) >= leases * (1 - COUNT_TOLERANCE)

    def sentence(self) -> str:
        verb = "had" if self.saved else "has"
        waiting = f", {self.waiting:,} of them waiting for a lock" if self.waiting else ""
        text = f"{safe(self.process)} {verb} {count(self.sessions, 'open session')}{waiting}."
        if self.before is not None and self.before != self.sessions:
            text += f" It had {self.before:,} {duration(self.watched_s)} earlier."
        leases = count(self.keyless_leases, "keyless lease")
        if self.kept is None:
            return f"{text} etcd has {leases}: {_describe_agreement(self)}."
        if self.keeps_the_leak:
            return f"{text} It keeps {self.kept:,} of the {leases} alive, so it is the source."
        return f"{text} It keeps at least {self.kept:,} of the {leases} alive. {DUMPS_HIDE_LEASES}"


class UnattributedSessions(Evidence, frozen=True, tag="from-elsewhere"):
    """Keyless leases that appear in no goroutine dump, although the dumps show lease IDs."""

    leases: int
    processes: int
    """The number of processes that responded."""

    def sentence(self) -> str:
        process_count = self.processes
        which = (
            "the goroutine dump"
            if process_count == 1
            else f"any of the {process_count:,} goroutine dumps"
        )
        return (
            f"About {self.leases:,} of these leases do not appear in {which}. They belong to"
            " another process, or to a KeepAlive that dumps do not show."
        )


class ServerCounted(Evidence, frozen=True, tag="server-counted"):
    """How much etcd's own counters grew during the scan, over all leases of the cluster."""

    granted: int
    revoked: int
    """Leases that ended for any reason, including those that expired."""
    expired: int | None
    """Leases that expired; None if the leader's metrics were not read."""
    watched_s: float

    def sentence(self) -> str:
        text = (
            f"etcd counted {count(self.granted, 'lease')} granted and"
            f" {format_ended_leases(self.revoked, self.expired)} in {duration(self.watched_s)}"
        )
        if self.granted and not self.revoked:
            return f"{text}: no session was closed."
        if self.granted and self.revoked >= self.granted:
            return f"{text}. Across the cluster, leases end as fast as they are granted."
        return f"{text}."


MIN_CONVINCING_COUNT = 20
"""Counts below this can agree by coincidence."""


def _format_place(creator: CreatorPlace) -> str:
    return shorten_middle(safe(f"{creator.function} ({creator.place})"), MAX_CALL_LENGTH)


def _describe_leases(evidence: KeptAliveFrom | WrittenFrom) -> str:
    """Say which of the verdict's leases are meant: "The lease", "All 5 leases", or some."""
    if evidence.of == 1:
        return "The lease"
    if evidence.kept == evidence.of:
        return f"All {evidence.of:,} leases"
    return f"{evidence.kept:,} of these {evidence.of:,} leases"


def _describe_agreement(evidence: ProcessSessions) -> str:
    if evidence.agreement is CountComparison.FEWER:
        return "more than that, so some come from elsewhere"
    if evidence.agreement is CountComparison.MORE:
        return "fewer, so some of its sessions have keys or belong to another cluster"
    if evidence.keyless_leases < MIN_CONVINCING_COUNT:
        return "about the same number, so this process may be the source"
    return "the same number within 5%, so this process is very likely the source"


def format_ended_leases(revoked: int, expired: int | None) -> str:
    """Format how many leases ended, and how many of those expired."""
    return f"{revoked:,} ended" + (f" ({expired:,} of them expired)" if expired else "")
