"""Evidence on groups of keys that are a problem only when taken together."""

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.formatting import brief_name, duration, safe


class LocksPileUp(Evidence, frozen=True, tag="locks-pile-up"):
    """Locks whose names differ only by an ID keep being acquired, and none is released."""

    pattern: bytes
    """The locks' common name, with `*` in place of each ID."""
    before: int
    """How many locks were held at first. The others were acquired within the last `over_s`."""
    count: int
    """How many are held now."""
    over_s: float

    def sentence(self) -> str:
        return (
            f"Held locks named {brief_name(self.pattern)} grew from"
            f" {self.before:,} to {self.count:,} in"
            f" {duration(self.over_s)}, with no release seen in that time."
        )


class RegisteredRepeatedly(Evidence, frozen=True, tag="registered-repeatedly"):
    """One address is registered under several keys, each on a lease that is kept alive."""

    prefix: bytes
    """The directory that contains the keys."""
    address: str
    count: int

    def sentence(self) -> str:
        return (
            f"{safe(self.address)} is registered {self.count:,} times under"
            f" {brief_name(self.prefix)}, and each lease is kept alive."
        )
