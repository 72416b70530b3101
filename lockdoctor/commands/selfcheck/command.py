"""The `selfcheck` command."""

from lockdoctor.commands.selfcheck.options import SelfcheckFlags
lazy from lockdoctor.commands.selfcheck.runner import run_selfcheck  # loads grpc and rich

EXAMPLES = """\b
Examples:
  lockdoctor selfcheck /my-lock/
  lockdoctor selfcheck --endpoints a:2379,b:2379,c:2379 --user ops

\b
Exit status: 0 ready to scan, 1 problems found, 2 bad usage, 3 could not read
etcd, 130 interrupted.
"""


def selfcheck(flags: SelfcheckFlags) -> int:
    """
    Check the connection and permissions, and print a least-privilege role.

    Checks each endpoint (version, known lease bugs, leader, certificate, clock),
    tries each request that a scan sends, looks for the leader's metrics, and
    opens the history and the journal. It never writes to etcd.
    """
    return run_selfcheck(flags)
