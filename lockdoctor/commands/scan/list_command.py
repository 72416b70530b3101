"""The `list` command."""

from lockdoctor.options.run import ListFlags
lazy from lockdoctor.commands.scan.runner import run_list  # loads grpc and rich

EXAMPLES = """\b
Examples:
  lockdoctor list /my-lock/
  lockdoctor ls / --all         # one line per lock, without folding
  lockdoctor ls / --leases      # one line per lease, keyless ones included

\b
Exit status: 0 listed, whatever the locks' status; 2 bad usage,
3 etcd could not be read, 130 interrupted.
"""


def list(flags: ListFlags) -> int:  # noqa: A001 - commands are loaded by name
    """
    List locks with their lease, TTL and waiters, without sampling.

    Reads each lease once, so a lock's status is unknown unless that sample or
    earlier runs decide it. Use scan to find leaks. list never writes to etcd.

    Without a prefix here or in lockdoctor.toml, list reads all keys.
    """
    return run_list(flags)
