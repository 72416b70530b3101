"""The options of `watch`."""

from dataclasses import dataclass

from lockdoctor.options.cluster import ConnectionFlags, LimitFlags, PositionalPrefixFlags
from lockdoctor.options.formats import FormatFlags
from lockdoctor.options.run import HistoryFlags, LockFlags, LookupFlags


@dataclass(frozen=True, kw_only=True)
class WatchCommandFlags(
    LockFlags,
    PositionalPrefixFlags,
    FormatFlags,
    LookupFlags,
    HistoryFlags,
    LimitFlags,
    ConnectionFlags,
):
    """The options of `watch`."""
