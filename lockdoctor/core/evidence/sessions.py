"""Evidence on session leaks: keyless leases that are kept alive."""

from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.formatting import brief_name, count, duration


class SessionLeak(Evidence, frozen=True, tag="session-leak"):
    """The size and growth of a session leak. Reports take their session count only from here."""

    count: int
    """The keyless leases that exist now, kept alive or not."""
    before: int
    """How many there were `over_s` seconds ago; equal to `count` if there is no earlier count."""
    over_s: float
    rate_per_s: float
    """The net growth per second; 0 if too few leases were added to measure a rate."""
    locks: tuple[bytes, ...] = ()
    """The locks that some of these sessions gave up waiting for, the most frequent first."""
    is_partial: bool = False
    """The leases were not listed, so there may be more."""

    @property
    def is_not_growing(self) -> bool:
        """Whether two counts show that the number did not rise."""
        return self.over_s > 0 and self.count <= self.before

    def sentence(self) -> str:
        text = f"{self.clause().capitalize()}."
        if self.rate_per_s:
            text = (
                f"Keyless leases grew from {self.before:,} to {self.count:,} in"
                f" {duration(self.over_s)} ({format_growth_rate(self.rate_per_s)})."
            )
        if not self.locks:
            return text
        return (
            f"{text} Waiters that gave up on {', '.join(map(brief_name, self.locks))}"
            " left some open."
        )

    def clause(self) -> str:
        leases = f"{'at least ' if self.is_partial else ''}{count(self.count, 'keyless lease')}"
        return f"{leases} ({format_growth_rate(self.rate_per_s)})" if self.rate_per_s else leases


def format_growth_rate(per_s: float) -> str:
    """Format a rate in the smallest unit that gives about 1 or more: +1.4/s, +12/min, +3/h."""
    rates = ((per_s, "s"), (per_s * 60, "min"), (per_s * 3600, "h"))
    rate, unit = next((pair for pair in rates if round(pair[0], 1) >= 1), rates[-1])
    return f"+{rate:,.0f}/{unit}" if rate >= 10 else f"+{round(rate, 1):g}/{unit}"  # noqa: PLR2004
