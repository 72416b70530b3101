"""The options of `watch`."""

from lockdoctor.options.cluster import ConnectionFlags, LimitFlags, PositionalPrefixFlags
from lockdoctor.options.formats import FormatFlags
from lockdoctor.options.parsers import option_group
from lockdoctor.options.run import HistoryFlags, LockFlags, LookupFlags


@option_group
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
