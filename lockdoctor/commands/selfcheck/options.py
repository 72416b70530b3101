"""The options of `selfcheck`."""

from lockdoctor.options.cluster import ConnectionFlags, PositionalPrefixFlags
from lockdoctor.options.formats import FormatFlags
from lockdoctor.options.parsers import option_group
from lockdoctor.options.run import HistoryFlags, JournalFlags
from lockdoctor.options.sources import MetricsFlags


@option_group
class SelfcheckFlags(
    FormatFlags, PositionalPrefixFlags, HistoryFlags, JournalFlags, MetricsFlags, ConnectionFlags
):
    """The options of `selfcheck`."""
