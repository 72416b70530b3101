"""The `revoke` command."""

from lockdoctor.commands.revoke.options import (
    ExecutionFlags,
    OverrideFlags,
    RevokeFlags,
    SelectionFlags,
)
from lockdoctor.options.cluster import LIMIT_FLAGS, LIMITS_HEADING
from lockdoctor.options.parsers import RUN_HEADING
from lockdoctor.options.sources import SOURCES_HEADING
lazy from lockdoctor.commands.revoke.runner import run_revoke  # loads grpc and rich

EXAMPLES = """\b
Examples:
  lockdoctor revoke                          # offer the last scan's suspects
  lockdoctor revoke /my-lock/ --verify 30s   # one lock, then check the result
  lockdoctor revoke -p /jobs/ --max-hold 10m --yes   # confirmed leaks only

\b
Exit status: 0 done, nothing to do, or only planned (as without a terminal or
--yes); 1 declined at the prompt, refused or failed, or the leak came back;
2 usage; 3 etcd or the journal failed; 130 interrupted.
"""


BRIEF = {
    SelectionFlags.heading: "--verdict, --min-held, --max, --lock-key, --lock-key-hex,"
    " --quarantine-for; see `lockdoctor man revoke`",
    OverrideFlags.heading: "--force, --include-outside-keys, --max-keys, --whole-prefix",
    ExecutionFlags.heading: "--plan, --from-plan, --undo, --pause, --continue-on-error",
    SOURCES_HEADING: "--local, --pid",
    RUN_HEADING: "--window, --timeout, --format, --quiet, --history, --no-history,\n--journal; "
    "see `lockdoctor help run`",
    LIMITS_HEADING: f"{LIMIT_FLAGS}; see `lockdoctor help limits`",
}
"""The option groups that the help shortens to a summary, by heading."""


def revoke(flags: RevokeFlags) -> int:
    """
    Force-release leaked locks, after showing a plan and asking.

    On a terminal, it offers each suspect and you type its name. With --yes, it
    revokes only confirmed leaks and what --verdict selects. A target that has
    changed since the plan is refused, and every write is journaled first.
    """
    return run_revoke(flags)
