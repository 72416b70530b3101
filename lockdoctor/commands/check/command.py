"""The `check` command."""

from lockdoctor.commands.check.options import CheckFlags
from lockdoctor.options.cluster import LIMIT_FLAGS, LimitFlags
lazy from lockdoctor.commands.check.notify.notifier import send_test_notifications
lazy from lockdoctor.commands.check.runner import run_check  # loads grpc

EXAMPLES = """\b
Examples:
  lockdoctor check /my-lock/ --changes   # from cron: mail only what changed
  lockdoctor check /jobs/ --max-hold 10m -w waiters=5 -c waiters=50
  lockdoctor check --quiet --textfile /var/lib/node_exporter/lockdoctor.prom

\b
RANGE, as in monitoring plugins: 10 (alert above 10 or below 0), 10: (below
10), ~:10 (above 10), 10:20 (outside), @10:20 (inside).
METRIC: locks, held, waiters, leaked, findings, accepted, treated, sessions,
oldest_hold (seconds, or like 1h), lookups, seconds, leases.

\b
Exit status: 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN (scan failed, or usage
error), 130 interrupted.
"""

BRIEF = {
    LimitFlags.heading: f"see `lockdoctor help limits` {LIMIT_FLAGS}",
    "Other sources": "--pcap, --etcd-log; see `lockdoctor help processes`",
}


def check(flags: CheckFlags) -> int:
    """
    Check locks from cron or a monitoring system.

    Takes one sample and compares it with earlier runs. Warns when a lock has
    been blocking for 10m, or held for 1h without waiters (suspect_after). A
    hold longer than --max-hold is reported as leaked.
    Writes to etcd only with --treat.
    """
    if flags.notify_test:
        return send_test_notifications(flags)
    return run_check(flags)
