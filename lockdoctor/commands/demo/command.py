"""The `demo` command."""

from lockdoctor.options.parsers import option, option_group
lazy from lockdoctor.commands.demo.runner import run_demo  # loads grpc and rich

EXAMPLES = """\b
Examples:
  lockdoctor demo
  lockdoctor demo --keep      # leave the leak running, and try commands on it

\b
Exit status: 0 finished (or Ctrl-C with --keep), 3 could not run (for example,
no etcd found), 130 interrupted.
"""


@option_group
class DemoFlags:
    """Whether the demo's etcd stays up."""

    keep: bool = option("--keep", "Keep etcd and the leak running after the first scan.", False)


def demo(flags: DemoFlags) -> int:
    """
    Run a demo incident on a throwaway etcd.

    Starts etcd on a free loopback port, with a service that never unlocks.
    The demo finds the leak, revokes the lease, confirms the fix and cleans up,
    in about 40s. On a terminal it waits for Enter between its steps. It uses
    the etcd in LOCKDOCTOR_ETCD, in PATH, or from the `demo` extra (in a
    checkout: pipx install --force --python python3.15 '.[demo]').
    """
    return run_demo(keep=flags.keep)
