"""The options of `watch`."""

from lockdoctor.options.cluster import PositionalPrefixFlags
from lockdoctor.options.formats import FormatFlags
from lockdoctor.options.parsers import option_group
from lockdoctor.options.run import LockFlags, LookupFlags


@option_group
class WatchCommandFlags(LockFlags, PositionalPrefixFlags, FormatFlags, LookupFlags):
    """The options of `watch`."""
