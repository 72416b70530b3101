"""Run `check --treat`. A failure here never hides the result of the check."""

import contextlib
import dataclasses
import os

from msgspec.structs import replace

from lockdoctor.commands.check.options import CheckFlags
from lockdoctor.commands.check.reporter import error_text
from lockdoctor.core.formatting import printable
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.policy import MIN_RUNS, ConfigTable, Policy
from lockdoctor.core.report.report import Report
from lockdoctor.errors import ConfigError
from lockdoctor.files.safe_writes import require_writable
from lockdoctor.remediation.bootstrap import open_remediation_context
from lockdoctor.remediation.history_update import record_released_holds
from lockdoctor.remediation.journal_file import JOURNAL, FileJournal, journal_path
from lockdoctor.remediation.plan.unattended import UnattendedResult, choose_locks_to_release
from lockdoctor.remediation.unattended import remediate_unattended
from lockdoctor.remediation.which_cluster import find_cluster_doubt
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import print_message
from lockdoctor.scan.prepare import Run

INTERRUPTED_MESSAGE = "interrupted; see `lockdoctor journal` for what was done"


def prepare_remediation(run: Run[CheckFlags]) -> Run[CheckFlags]:
    """
    Return the run for --treat, adjusted so that a leak must be seen in at least two checks.

    Raises:
        ConfigError: No prefix allows --treat.
        FileRefusedError: The journal is a file that lockdoctor did not write.
    """
    if not any(table.remediation for table in run.policy.tables):
        raise ConfigError(
            "--treat needs a [[prefix]] with `treat` in lockdoctor.toml, and there is none."
        )
    policy = replace(run.policy, tables=tuple(map(_enforce_min_runs, run.policy.tables)))
    with contextlib.suppress(OSError):  # reported later, with the result of the check
        require_writable(journal_path(run.flags.journal, os.environ), JOURNAL)
    return dataclasses.replace(run, policy=policy)


def _enforce_min_runs(table: ConfigTable) -> ConfigTable:
    """Raise a table's `treat_min_runs` to MIN_RUNS, with a warning, if it is lower."""
    if table.remediation is None or table.remediation.min_runs >= MIN_RUNS:
        return table
    print_message(
        f"treat_min_runs for {printable(table.prefix)} is raised to {MIN_RUNS}, because one check"
        f" is not enough evidence. Set it to {MIN_RUNS} in lockdoctor.toml."
    )
    return replace(table, remediation=replace(table.remediation, min_runs=MIN_RUNS))


def remediate_leaks(run: Run[CheckFlags], report: Report) -> tuple[UnattendedResult, bool]:
    """
    Release the leaked locks that the policy allows, and record them in the history.

    A leak cannot be confirmed without a configured limit, so nothing is released under a prefix
    that has none.

    Returns:
        The result, which includes any error, and whether a signal arrived.
    """
    limit_error = _missing_limit_error(run.policy)
    # With no candidate, there is no need to lock the journal or to connect again.
    if not any(choose_locks_to_release(report, run.policy, ())):
        return UnattendedResult(failure=limit_error), False
    doubt = find_cluster_doubt(run, report)
    journal = FileJournal(journal_path(run.flags.journal, os.environ))
    stop = StopRequest()
    signals = SignalAwareRunner(stop)

    async def remediate() -> UnattendedResult:
        async with open_remediation_context(run.settings, journal, run.policy.recipes) as context:
            return await remediate_unattended(context, report, run.policy, stop, doubt)

    try:
        with journal.lock_exclusively():
            result = signals.run(remediate())
    except KeyboardInterrupt:
        return UnattendedResult(failure=INTERRUPTED_MESSAGE), True
    except Exception as error:  # noqa: BLE001  # the check's result must still be reported
        return UnattendedResult(failure=error_text(error)), signals.received
    record_released_holds(run, report.cluster.cluster_id, result.results)
    return replace(result, failure=result.failure or limit_error), signals.received


def _missing_limit_error(policy: Policy) -> str | None:
    """Return an error message if a prefix has `treat` but no hold limit, otherwise None."""
    for table in policy.tables:
        if table.remediation and policy.thresholds_for(table.prefix).configured_limit_s is None:
            return (
                f"no leak under {printable(table.prefix)} can be confirmed without a limit. Set"
                " max_hold in its [[prefix]], or pass --max-hold"
            )
    return None
