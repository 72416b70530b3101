"""How each row of expected.txt is set up. The programs are in tests/support/clients/workloads."""

from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Case:
    """One Go program, and what lockdoctor is told about it."""

    program: str
    name: str
    """The lock name or key prefix that the program uses, and the prefix that is scanned."""
    show: str | None = None
    """The argument of `show`, if it is not the name."""
    config: str = ""
    """Lines of lockdoctor.toml for the prefix."""
    own_etcd: bool = False
    """Keyless leases belong to no prefix, so a program that has any would affect other rows."""
    every_minute: bool = False
    """Growth takes five or six checks to establish, so cron also runs at minutes 1, 2 and 3."""
    earlier_jobs_min: int = 0
    """If set, cron has already seen two jobs of this many minutes, and every command knows it."""
    scan_flags: tuple[str, ...] = ()
    """Without --all, a scan that finds no problem in many locks prints no STATUS column."""


CASES = {
    "reference": Case("reference", "/my-lock/"),
    "per-request": Case("per-request", "/my-lock/", own_etcd=True, every_minute=True),
    "early-return": Case("early-return", "/early-return/", own_etcd=True),  # a quiet cluster
    "stuck-queue": Case("stuck-queue", "/stuck-queue/"),
    "failing-requests": Case("failing-requests", "/orders/", own_etcd=True),
    "gave-up-earlier": Case("gave-up-earlier", "/orders/", own_etcd=True),
    "gave-up-between-checks": Case("gave-up-between-checks", "/orders/", own_etcd=True),
    "session-growth": Case("session-growth", "/orders/", own_etcd=True, every_minute=True),
    "session-pile": Case("session-pile", "/orders/", own_etcd=True),
    "lock-pile": Case("lock-pile", "/tick/", show="/tick/1", every_minute=True),
    "duplicate-registration": Case("duplicate-registration", "shop.rpc"),
    "dead-queue": Case("dead-queue", "/orders/", own_etcd=True),
    "rewritten-lock": Case("rewritten-lock", "/teleport/.locks/init", own_etcd=True),
    "rewritten-over-limit": Case(
        "rewritten-lock", "/teleport/.locks/init", config='max_hold = "12s"', own_etcd=True
    ),
    "over-limit-alone": Case("early-return", "/alone-over-limit/", config='max_hold = "5s"'),
    "over-limit": Case("stuck-queue", "/over-limit/", config='max_hold = "5s"'),
    "over-limit-giving-up": Case(
        "gave-up-between-checks", "/orders/", config='max_hold = "5s"', own_etcd=True
    ),
    "patient-queue": Case("stuck-queue", "/patient-queue/", config='max_wait = "30m"'),
    "job-queue-hangs": Case("job-queue", "/job-queue-hangs/", earlier_jobs_min=3),
    "cron-job-hangs": Case("cron-job", "/cron-job-hangs/", earlier_jobs_min=3),
    "deadlock": Case("deadlock", "/accounts/", show="/accounts/a"),
    "plain-key": Case("plain-key", "/plain-lock/", show="/plain-lock/job1"),
    "txn-leak": Case("txn-leak", "/cron/", show="/cron/lock/backup"),
    "plain-key-jobs": Case("plain-key-jobs", "/my-lock/", own_etcd=True),
    "txn-jobs": Case("txn-jobs", "/cron/", own_etcd=True),
    "busy": Case("busy", "/busy/"),
    "fixed-handler": Case("fixed-handler", "/my-lock/", own_etcd=True, every_minute=True),
    "trylock-callers": Case("trylock-callers", "/orders/", own_etcd=True),
    "impatient-callers": Case("impatient-callers", "/orders/", own_etcd=True),
    "lock-per-order": Case(
        "lock-per-order", "/orders/", own_etcd=True, every_minute=True, scan_flags=("--all",)
    ),
    "session-pool": Case("session-pool", "/orders/", own_etcd=True, every_minute=True),
    "job-queue": Case("job-queue", "/job-queue/", earlier_jobs_min=40),
    "cron-job": Case("cron-job", "/cron-job/", earlier_jobs_min=40),
    "within-limit": Case(
        "job-queue", "/within-limit/", config='max_hold = "2h"', earlier_jobs_min=1
    ),
    "election": Case("election", "/election/"),
    "declared-leader": Case("mutex-leader", "/declared-leader/", config='kind = "election"'),
    "registrations": Case("registrations", "/services/cart", show="/services/cart/192.0.2.1:3031"),
    "shared-value": Case("shared-value", "/workers", config='kind = "registration"'),
    "first-long-job": Case("long-job", "/first-long-job/"),
    "silenced-long-job": Case("long-job", "/silenced-long-job/", config='suspect_after = "off"'),
    "limit-but-start-unseen": Case("long-job", "/start-unseen/", config='max_hold = "2h"'),
    "limit-but-blocking": Case("stuck-queue", "/limit-but-blocking/", config='max_hold = "2h"'),
    "undeclared-leader": Case("mutex-leader", "/undeclared-leader/"),
}

SLOW = {
    "plain-key",
    "plain-key-jobs",
    "early-return",
    "gave-up-between-checks",
    "rewritten-lock",
    "over-limit-alone",
    "over-limit-giving-up",
    "patient-queue",
    "limit-but-blocking",
    "job-queue-hangs",
    "cron-job-hangs",
    "deadlock",
    "job-queue",
    "first-long-job",
    "silenced-long-job",
    "limit-but-start-unseen",
    "undeclared-leader",
}
"""Played in a second run. The first has twelve leaks and twelve healthy programs."""


def read_table():
    """Return the cells of each row by column, without those that do not apply."""
    text = Path(__file__).with_name("expected.txt").read_text()
    heading, *lines = (line.split() for line in text.splitlines() if line and line[0] != "#")
    rows, section = {}, None
    for cells in lines:
        if cells[0].startswith("["):
            section = cells[0].strip("[]")
        else:
            row = {name: cell for name, cell in zip(heading, cells, strict=True) if cell != "-"}
            rows[row["case"]] = {**row, "section": section}
    return rows


TABLE = read_table()
