"""Evidence on the age of a hold or a finding."""

from __future__ import annotations

from lockdoctor.evidence import Evidence
from lockdoctor.wording import at_least, at_most, brief, count, duration, moment, safe


class Held(Evidence, frozen=True, tag="held"):
    """How long one hold has lasted."""

    at_least_s: float
    at_most_s: float | None

    def sentence(self) -> str:
        if self.at_least_s <= 0:
            if self.at_most_s is None:
                return "Read only once, so lockdoctor cannot tell how long the lock is held."
            return f"Held for at most {at_most(self.at_most_s)}."
        text = f"Held for at least {at_least(self.at_least_s)}"
        if self.at_most_s is None:
            return f"{text}. lockdoctor cannot tell when it started."
        return f"{text}, at most {at_most(self.at_most_s)}."

    def clause(self) -> str | None:
        if self.at_least_s <= 0:
            return None
        bound = "" if self.at_most_s is None else f", at most {at_most(self.at_most_s)}"
        return f"held at least {at_least(self.at_least_s)}{bound}"


class ClaimedAge(Evidence, frozen=True, tag="claimed-age"):
    """The time that the client wrote into the lock, by the client's own clock."""

    claimed_s: float

    def sentence(self) -> str:
        if self.claimed_s < 0:
            return f"Acquired {duration(-self.claimed_s)} in the future, by the client's own clock."
        return f"Acquired {duration(self.claimed_s)} ago, by the client's own clock."


class WithinLimit(Evidence, frozen=True, tag="within-limit"):
    """The hold is proven to be shorter than its stated limit."""

    limit_s: float

    def sentence(self) -> str:
        return f"Not proven to be held for longer than the limit of {duration(self.limit_s)}."


class ProgressStopped(Evidence, frozen=True, tag="progress-stopped"):
    """No key in which the holder's work shows was written while it held the lock."""

    prefix: bytes
    """The policy names it."""
    for_s: float
    """The minimum time, in seconds."""
    limit_s: float

    def sentence(self) -> str:
        return (
            f"No key below {brief(self.prefix)} was written for at least {at_least(self.for_s)},"
            f" the limit is {duration(self.limit_s)}. Deleted keys are not counted."
        )

    def clause(self) -> str:
        return f"no progress for at least {at_least(self.for_s)}"


class PageUnchanged(Evidence, frozen=True, tag="page-unchanged"):
    """The page of the holder's progress had the same content in each reading."""

    url: str
    """Without user, password and query."""
    for_s: float
    """The minimum time, in seconds, during the hold."""
    limit_s: float

    def sentence(self) -> str:
        return (
            f"The progress page {safe(self.url)} had the same content in each reading for at least"
            f" {at_least(self.for_s)}, the limit is {duration(self.limit_s)}."
        )

    def clause(self) -> str:
        return f"page unchanged for at least {at_least(self.for_s)}"


class PageFailed(Evidence, frozen=True, tag="page-failed"):
    """The page of the holder's progress answered with an error status."""

    url: str
    """Without user, password and query."""
    status: int
    read_at: float

    def sentence(self) -> str:
        return (
            f"The progress page {safe(self.url)} answered with HTTP {self.status} at"
            f" {moment(self.read_at)}."
        )

    def clause(self) -> str:
        return f"progress page answers with HTTP {self.status}"


class SeenInEarlierRuns(Evidence, frozen=True, tag="standing"):
    """The same finding in the runs before this one."""

    runs: int
    """The number of successive runs with the finding, with this one."""
    for_s: float
    """Seconds since the first of these runs ..."""
    since_at: float
    """... which began at this moment: POSIX seconds."""

    def sentence(self) -> str:
        return (
            f"The last {self.runs} runs with the same limits had this finding: for at least"
            f" {at_least(self.for_s)}, since {moment(self.since_at)}."
        )

    def clause(self) -> str:
        return f"in {count(self.runs, 'run')} in a row, since {moment(self.since_at)}"
