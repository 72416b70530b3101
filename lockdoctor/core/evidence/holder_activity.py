"""What the holder of a Go mutex is doing, as evidence on the lock's verdicts."""

from msgspec import Struct

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.evidence.holder_state import MIN_SHOWN_WAIT_S, HolderFact
from lockdoctor.core.formatting import lower_bound, safe

_SENTENCES = {
    HolderFact.SESSION_DROPPED: "The holder has dropped its Session",
    HolderFact.MUTEX_DROPPED: "The holder has dropped its Mutex",
    HolderFact.WAITS_FOR_LOCK: "The holder is waiting for another lock",
    HolderFact.RAN: "The holder ran during the scan",
    HolderFact.WAITING: "The holder is waiting",
}


class StartedGoroutines(Struct, frozen=True):
    """A StartedGroup, with its call as text."""

    goroutines: int
    wait: str
    stack: str
    has_run: bool


class HolderActivity(Evidence, frozen=True, tag="holder-activity"):
    """The fact of a HolderState, with its stack."""

    fact: HolderFact
    waited_s: float = 0.0
    stack: str = ""
    """The calls, innermost first: `send (probe.go:45) < preheat (ovens.go:57)`."""
    wait: str = ""
    timer_s: float | None = None
    started: tuple[StartedGoroutines, ...] = ()
    age_s: float = 0.0

    def sentence(self) -> str:
        text = f"{_SENTENCES[self.fact]} {self.wait}".rstrip()
        if self.waited_s >= MIN_SHOWN_WAIT_S:
            text += f", and has not run for {lower_bound(self.waited_s)}"
        return f"{text}, in {safe(self.stack)}." if self.stack else f"{text}."
