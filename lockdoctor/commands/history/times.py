"""Format past times for `history` and `journal`: "3 hours ago" on a terminal, dates elsewhere."""

import sys
from collections.abc import Callable
from typing import NamedTuple

import humanize

from lockdoctor.core.formatting import format_timestamp, zone_label
from lockdoctor.runtime.clock import SystemClock


class Times(NamedTuple):
    """How a listing shows times. A pipe or a file gets dates, since it may be read much later."""

    now: float
    is_relative: bool = False

    def format(self, at: float, as_date: Callable[[float], str] = format_timestamp) -> str:
        """Format a POSIX timestamp as "3 hours ago", or else with `as_date`."""
        # A time in the future comes from a wrong clock, which only its date shows.
        if self.is_relative and 0 <= at <= self.now:
            return humanize.naturaltime(self.now - at)
        return as_date(at)

    def format_heading(self, title: str) -> str:
        """Return the heading of a column of times. Only dates need a time zone."""
        return title if self.is_relative else f"{title} ({zone_label()})"


def choose_times() -> Times:
    """Return how to show times on standard output."""
    return Times(SystemClock().now(), is_relative=sys.stdout is not None and sys.stdout.isatty())
