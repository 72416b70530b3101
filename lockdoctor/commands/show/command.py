"""The `show` command."""

from lockdoctor.commands.show.options import ShowFlags
from lockdoctor.options.run import SOURCES_BRIEF
lazy from lockdoctor.commands.show.runner import run_show  # loads grpc and rich

BRIEF = SOURCES_BRIEF

EXAMPLES = """\b
Examples:
  lockdoctor show /my-lock/
  lockdoctor show /my-lock/ --local       # name the holder, on its host
  lockdoctor show 32698f1c0a1b2c3d --details
  lockdoctor show /my-lock/ --window 5m --svg lock.svg
  lockdoctor show /my-lock/orders/7587869c --explain-kind

\b
Exit status: 0 no findings, or a known lock is free, 1 findings, 2 bad usage,
3 not found or could not be read, 130 interrupted.
"""


def show(flags: ShowFlags) -> int:
    """
    Show one lock or lease in detail, with its TTL history.

    Prints the status, the holder's key and lease, a chart of the TTL, and the
    waiters. --details adds the evidence and each sample. show never writes to
    etcd.
    """
    return run_show(flags)
