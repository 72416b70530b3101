"""Build the lines under a finding in a message: the holder, the code, the fix and next steps."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from lockdoctor.commands.check.finding_details import block_lines, format_step, login_lines
from lockdoctor.commands.check.health import CheckResult
from lockdoctor.commands.check.notify.long_ttl import MIN_UNRENEWED_S
from lockdoctor.commands.check.notify.model import (
    SESSIONS_SUBJECT,
    UNKNOWN_KEYS_SUBJECT,
    Alert,
    Change,
    Message,
)
from lockdoctor.commands.check.notify.state_machine import MAX_NAMED_LOCKS
from lockdoctor.core.locks.durations import format_duration
from lockdoctor.core.locks.hand_made import has_leader_word
from lockdoctor.core.locks.locks import Kind, Lock
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.block import Block
from lockdoctor.output.messages.finding_steps import (
    ask_about_each,
    list_cycle_steps,
    unknown_key_step,
)
from lockdoctor.output.messages.search_steps import find_process
from lockdoctor.output.messages.situations import Situation
from lockdoctor.output.messages.steps import INSPECT, Step, is_short, rescan_command
from lockdoctor.output.messages.suggested_commands import (
    common_directory,
    scan_command,
    show_command,
)
lazy from lockdoctor.remediation.cautions import TWO_HOLDERS
lazy from lockdoctor.remediation.messages import describe_action_result  # only with --treat


def find_block(change: Change, message: Message) -> Block | None:
    """Return the details of a changed finding; None if the current check has no verdict for it."""
    finding = change.notification.finding
    return Block(finding, message.check.report) if finding and message.check else None


def list_advice(change: Change, message: Message, *, is_brief: bool = False) -> list[str]:
    """
    Return the lines to print under a finding: its holder, code, fix and next steps.

    If --treat has acted on the lock, the result of that action replaces the steps.

    Args:
        is_brief: Leave out the alternatives to freeing the lock.
    """
    notification, check = change.notification, message.check
    if check is None or change.event.is_end:
        return []
    if notification.advice:
        return [f"What to do: {notification.advice}."]
    if notification.subject == UNKNOWN_KEYS_SUBJECT:
        report = check.report
        command = scan_command(report.prefixes, report.user_flags, {"--all": True}, name="list")
        return [format_step(Step("List the keys", command))]
    if notification.lock_to_show:
        return [format_step(_show_step(notification.lock_to_show, check.report))]
    block = find_block(change, message)
    if block is None:
        steps = _advise_without_verdict(change, check) if change.outcome and not is_brief else []
        return [format_step(step) for step in steps]
    if treated := _describe_treatment(block, check):
        return [*block_lines(block, ()), *treated]
    steps = _list_steps(block, change, message)
    if is_brief:
        is_sessions = block.situation is Situation.SESSION_LEAK  # finding the process is its cure
        return block_lines(block, steps[:1] if is_sessions else _keep_through_revokes(steps))
    return [
        *block_lines(block, steps),
        *login_lines(block),
        *_describe_write_access(steps, check.report),
    ]


def _list_steps(block: Block, change: Change, message: Message) -> list[Step]:
    """Return a finding's steps. Those for a whole cycle go only under its first alert."""
    cycle, report = block.finding.cycle, block.report
    if cycle is None:
        return block.steps
    leads = (alert.lead for alert in message.alerts if not alert.event.is_end)
    in_cycle = (lead for lead in leads if (own := lead.notification.finding) and own.cycle)
    first = next((lead for lead in in_cycle if lead.notification.lock_name in cycle.locks), change)
    locks = report.cycles[cycle.first_lock]
    return list_cycle_steps(locks, cycle, report) if first is change else []


def list_facts(change: Change, message: Message) -> list[str]:
    """Return the lines under one of an alert's other findings: its holder and code, but no step."""
    block = find_block(change, message)
    if block is None or message.check is None:
        return list_advice(change, message, is_brief=True)
    return [*block_lines(block, ()), *_describe_treatment(block, message.check)]


def list_family_steps(alert: Alert, report: Report) -> list[str]:
    """Return the steps for all the locks of an alert; none if it has only one."""
    findings = filter(None, (change.notification.finding for change in alert.changes))
    locks = {id(finding.lock): finding.lock for finding in findings if finding.lock}.values()
    if len(locks) <= 1 and len(alert.changes) <= MAX_NAMED_LOCKS:
        return []
    # The steps above are only for the worst lock, which may be a healthy job beside the leak.
    prefixes = _narrow_prefixes(locks)
    cycles = {lock.cycle.first_lock if lock.cycle else None for lock in locks}
    is_one_cycle = len(cycles) == 1 and None not in cycles  # whose own steps cover all its locks
    free = None if is_one_cycle else ask_about_each(locks, report, prefixes)
    steps = Step("List them", rescan_command(report, prefixes=prefixes or None)), free
    return [format_step(step) for step in steps if step and is_short(step)]


def _narrow_prefixes(locks: Iterable[LockReport]) -> list[bytes]:
    """Return the locks' common directory under each scanned prefix, which may span many teams."""
    names: dict[bytes, list[bytes]] = defaultdict(list)
    for lock in locks:
        names[lock.prefix].append(lock.lock.name)
        # `revoke` must also see the other locks of a cycle.
        for name, prefix in lock.cycle.locks.items() if lock.cycle else ():
            names[prefix].append(name)
    return sorted(max(prefix, common_directory(own), key=len) for prefix, own in names.items())


def _keep_through_revokes(steps: Sequence[Step]) -> Sequence[Step]:
    """
    Return the steps up to the last revoke; none if there is no revoke.

    A revoke is never offered without the steps before it, since the lock may be a healthy job.
    """
    return steps[
        : max((index + 1 for index, step in enumerate(steps) if step.is_revoke), default=0)
    ]


def _describe_write_access(steps: Sequence[Step], report: Report) -> Iterator[str]:
    """
    Warn that `revoke` needs write permission, which the check's etcd user may not have.

    Without the warning, the user would find out only after confirming the `revoke` prompt.
    """
    if not any(step.is_revoke for step in steps):
        return
    if report.user_flags.credentials:
        yield "`revoke` needs write permission. If the check's user is read-only, add --user NAME."
    elif "--cert" in report.user_flags.portable:  # etcd can use the certificate's CN as the user
        yield "With authentication on, `revoke` needs a --cert or --user with write permission."


def _show_step(lock: Lock, report: Report) -> Step:
    if lock.kind is Kind.UNKNOWN:
        return unknown_key_step(lock, report)
    if has_leader_word(lock.name):
        return Step(INSPECT, show_command(lock, report.user_flags))
    # Suggest a --max-hold. Without one, `show` would only repeat that the TTL is long.
    limit = format_duration(MIN_UNRENEWED_S)
    command = show_command(lock, report.user_flags, {"--max-hold": limit})
    return Step(f"If its job takes under {limit}", command)


def _advise_without_verdict(change: Change, check: CheckResult) -> list[Step]:
    steps = [find_process(check.report)]
    if change.notification.subject == SESSIONS_SUBJECT:
        steps.append(
            Step("If they are a pool", text="raise pile_up at the top of lockdoctor.toml.")
        )
    return steps


def _describe_treatment(block: Block, check: CheckResult) -> list[str]:
    if block.finding.lock and check.remediation:
        for treated in check.remediation.results_for_lock(block.finding.lock.lock.name):
            result = f"check --treat acted on it: {describe_action_result(treated)}"
            return [result, TWO_HOLDERS]
    return []
