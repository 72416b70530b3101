"""The options of `revoke`."""

from pathlib import Path
from typing import ClassVar

from lockdoctor.core.locks.actions import Action
from lockdoctor.options.cluster import ConnectionFlags, LimitFlags, PrefixFlags
from lockdoctor.options.formats import FormatFlags, OutputFormat
from lockdoctor.options.parsers import (
    argument,
    choices,
    duration,
    option,
    option_group,
    positive_int,
)
from lockdoctor.options.run import HistoryFlags, JournalFlags, RunFlags, SamplingFlags, SetupFlags
from lockdoctor.options.sources import PidFlags

VERDICT_CHOICES = (
    *("leaked", "blocking", "suspect", "no-lease"),
    *("leaked-lock", "blocked-queue", "suspected-leak", "eternal-lock"),
)
"""The values of --verdict: statuses, then verdict names. Hard-coded to keep --help fast."""


@option_group
class CommonFlags:
    """The few flags that most incidents need. The help lists only these in full."""

    heading: ClassVar[str] = "What to revoke, and how"
    target: list[str] = argument(
        "LEASE-OR-LOCK", "Locks, leases or keys (default: as the last scan).", []
    )
    dry_run: bool = option("--dry-run", "Print the plan and change nothing.", False)
    yes: bool = option("-y --yes", "Do not ask. Suspects are skipped unless selected.", False)
    how: str | None = option(
        "--how ACTION",
        "revoke the lease, release only the key, or quarantine it, which can be undone"
        " (default release; revoke if the lease has served only this hold).",
        **choices(Action.REVOKE.value, Action.RELEASE.value, Action.QUARANTINE.value),
    )
    verify_s: float | None = option(
        "--verify TIME", "Then check for TIME that the leak does not return.", parser=duration
    )
    sessions: bool = option(
        "--sessions", "Select leaked keyless leases, cluster-wide or of --pid.", False
    )


@option_group
class SelectionFlags:
    """The flags that select targets more precisely."""

    heading: ClassVar[str] = "Selection"
    lock_key: list[str] = option(
        "--lock-key KEY",
        "Select this exact key; repeatable. Add --kind lock if its format is unknown.",
        [],
    )
    lock_key_hex: list[str] = option("--lock-key-hex HEX", "Like --lock-key, in hexadecimal.", [])
    verdict: list[str] = option(
        "--verdict STATUS",
        "Select leaked, blocking, suspect or no-lease locks; repeatable (default leaked).",
        [],
        **choices(*VERDICT_CHOICES),
    )
    min_held_s: float = option(
        "--min-held TIME", "Select only locks held for at least TIME.", 0.0, parser=duration
    )
    max_targets: int | None = option(
        "--max N",
        "Select at most N targets (default 10; all for --sessions at a prompt).",
        parser=positive_int,
    )
    quarantine_s: float = option(
        "--quarantine-for TIME", "Length of a quarantine (default 60s).", 60.0, parser=duration
    )


@option_group
class OverrideFlags:
    """The flags that override rules of the write policy."""

    heading: ClassVar[str] = "Safety overrides (not implied by --yes)"
    force: bool = option(
        "--force",
        "Free named targets whatever their status, and let --how revoke delete other keys.",
        False,
    )
    outside_keys: bool = option(
        "--include-outside-keys", "Also delete a lease's keys outside the prefixes.", False
    )
    max_keys: int = option(
        "--max-keys N",
        "Refuse a lease with more than N keys (default 10).",
        10,
        parser=positive_int,
    )
    whole_prefix: bool = option(
        "--whole-prefix", "Select every holder under --prefix, healthy or not.", False
    )


@option_group
class ExecutionFlags:
    """The flags that control whether and how the plan is executed."""

    heading: ClassVar[str] = "Plan and execution"
    plan: Path | None = option("--plan FILE", "Save the plan to a file and stop.")
    from_plan: Path | None = option(
        "--from-plan FILE", "Execute a saved plan, refusing targets that changed."
    )
    undo: str | None = option("--undo ENTRY", "Undo the quarantine of a journal entry.")
    pause_s: float | None = option(
        "--pause TIME",
        "Pause between targets (default 200ms; none for --sessions at a prompt).",
        parser=duration,
    )
    continue_on_error: bool = option(
        "--continue-on-error", "Keep going after an etcd error.", False
    )


@option_group
class RevokeFlags(
    SetupFlags,
    CommonFlags,
    PrefixFlags,
    SelectionFlags,
    OverrideFlags,
    ExecutionFlags,
    RunFlags,
    SamplingFlags,
    FormatFlags,
    HistoryFlags,
    LimitFlags,
    PidFlags,
    JournalFlags,
    ConnectionFlags,
):
    """The options of `revoke`."""

    @property
    def is_interactive(self) -> bool:
        """
        Whether these flags make `revoke` prompt for confirmation before it writes.

        This ignores --dry-run and whether there is a terminal, so that neither affects the plan.
        """
        return not (self.yes or self.plan is not None or self.format == OutputFormat.JSON)
