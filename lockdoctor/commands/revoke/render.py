"""Render the terminal output of `revoke`: the plan, results, summary, verification and undo."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from rich.console import RenderableType
from rich.text import Text

from lockdoctor.commands.revoke.next_commands import MAX_NAMED_KEYS, RevokeSuggestions
from lockdoctor.core.evidence.coverage import Part, gap_text
from lockdoctor.core.evidence.holder_state import HolderFact
from lockdoctor.core.evidence.holds import ABANDONED_WAITER
from lockdoctor.core.formatting import (
    JSON_HINT,
    and_more,
    count,
    display_name,
    duration,
    format_bytes,
    lower_bound,
)
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.leases import NO_LEASE, hex_id
from lockdoctor.core.model.history_rows import StoredScan
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.write_policy.reasons import (
    REVOKES_WHEN_FULL,
    InGracePeriod,
    NeedsHow,
    NotFlagged,
)
from lockdoctor.output.lock_facts import format_waiters
from lockdoctor.output.messages.remedies import alarm_remedy, alarm_text
from lockdoctor.output.messages.run_notes import empty_prefix_text
from lockdoctor.output.messages.steps import Step
from lockdoctor.output.rows import EMPTY_CELL
from lockdoctor.output.status import LEAKED, Tone
from lockdoctor.output.terminal.blocks import StepList
from lockdoctor.output.terminal.layout import LabeledText, NoWrapText, indented
from lockdoctor.output.terminal.table import (
    GUTTER,
    MIN_NAME_WIDTH,
    TONE_STYLES,
    Column,
    NamedTable,
    list_shared_directories,
)
from lockdoctor.remediation.cautions import (
    describe_cycle,
    format_names,
    list_doubts,
    list_effects,
    list_facts,
    list_healthy_uses,
    list_holders,
    name_session,
    name_targets,
)
from lockdoctor.remediation.messages import (
    describe_action_result,
    describe_handover,
    describe_new_holder,
    describe_reacquired_lock,
    describe_unrecorded_outcome,
    describe_verified_lock,
    hold_status,
    target_status,
)
from lockdoctor.remediation.plan.journal_entry import Entry
from lockdoctor.remediation.plan.messages import (
    RESULT_MESSAGES,
    describe_spared_sessions,
    format_failure,
    format_refusal_reasons,
    format_target_name,
)
from lockdoctor.remediation.plan.model import (
    ActionResult,
    AnyTarget,
    ApprovedHold,
    Handover,
    Reacquired,
    Refusal,
    RemediationReport,
    RevokePlan,
    Target,
)
from lockdoctor.remediation.questions import group_targets

MAX_REFUSALS = 10
MAX_KEYS = 10
"""The maximum number of keys listed for one lease."""
MAX_KEYLESS_ROWS = 10
"""If a plan has more keyless leases than this, its table shows one row per status instead."""

RESULT_STYLES = {
    Result.DONE: "green",
    Result.ALREADY_GONE: "green",
    Result.REFUSED: "yellow",
    Result.PARTLY: "yellow",
    Result.FAILED: "bold red",
    Result.UNKNOWN: "bold red",
}

_NO_FLAGS = RevokeSuggestions()
_BLANK = Text()

Parts = Iterator[RenderableType]


def render_revoke_plan(
    plan: RevokePlan, commands: RevokeSuggestions = _NO_FLAGS, *, will_prompt: bool = False
) -> Parts:
    """
    Render a plan: its table, the other keys it deletes, what it leaves out, and the risks.

    Args:
        will_prompt: Omit what the questions will say.
    """
    targets = (*plan.targets, *plan.offered)
    # The question about several selected targets has room only for what it does to them.
    shared = (group for group in group_targets(plan) if len(group) > 1)
    together = [target for group in shared for target in group if target.approved_holds]
    unasked = together if will_prompt else targets
    is_alone = len(targets) <= 1
    # A question about a process's sessions counts them, and their IDs mean nothing to the user.
    rows = [
        target
        for target in targets
        if target.approved_holds or not (will_prompt and target.process)
    ]
    overview: list[RenderableType] = [_build_table(rows, plan)] if rows else []
    overview += map(Text, _list_usual_lengths(unasked))
    doubts = (*list_doubts(unasked, is_alone=is_alone), *list_healthy_uses(targets))
    effects = list_effects(
        [] if will_prompt else [target for target in targets if not target.alternative], plan
    )
    # Blocks are separated by a blank line, and empty blocks are dropped.
    blocks: list[Sequence[RenderableType]] = [
        list(_render_alarms(plan)),
        overview if targets else [Text(_explain_empty_plan(plan, commands), style="bold")],
        [
            *map(Text, list_holders(unasked, is_alone=is_alone)),
            *(part for target in targets for part in _render_other_keys(target, unasked)),
            *_render_kept_keys(targets),
        ],
        [
            *map(Text, list_facts(unasked, is_alone=is_alone)),
            *(Text(doubt, style="yellow") for doubt in doubts),
        ],
        [
            Text(f"{format_target_name(target)}: {describe_cycle(target)}")
            for target in unasked
            if target.cycle
        ],
        *(list(_render_refusal(refusal, commands)) for refusal in plan.refused[:MAX_REFUSALS]),
        [Text(and_more(len(plan.refused) - MAX_REFUSALS, "more refusal", JSON_HINT))]
        if len(plan.refused) > MAX_REFUSALS
        else [],
        list(_render_left_alone(plan, commands)),
        [
            *_render_left_out(plan, commands),
            *(() if will_prompt and targets else map(Text, _list_spared_sessions(plan, commands))),
        ],
        [Text(plan.reuse_note)] if plan.reuse_note else [],
        list(map(Text, _list_unread(plan))),
        [Text(text)] if (text := " ".join(effects)) else [],
    ]
    for index, block in enumerate(filter(None, blocks)):
        if index:
            yield _BLANK
        yield from block


def _list_usual_lengths(targets: Sequence[Target]) -> Iterator[str]:
    """Yield how long the locks are usually held, in the words of their questions."""
    for length in dict.fromkeys(target.usual_length for target in targets if target.usual_length):
        alike = [target for target in targets if target.usual_length == length]
        yield f"Hold time of {name_targets(alike)}: {length}."


def _list_unread(plan: RevokePlan) -> Iterator[str]:
    """Yield what the scan left out. Keys that are probably data only qualify an empty plan."""
    is_empty = not (plan.targets or plan.offered)
    if plan.unclassified and is_empty:
        keys = count(plan.unclassified, "leased key")
        yield f"Skipped {keys} of unknown kind. For a lock, run `revoke KEY --kind lock`."
    for gap in plan.coverage_gaps:
        if is_empty or gap.is_failure or gap.what not in {Part.KEYS, Part.KEYS_WITHOUT_LEASE}:
            yield f"Not read: {gap_text(gap)}"
    yield from (f"Not read: {note}" for note in plan.process_notes)


def _render_alarms(plan: RevokePlan) -> Parts:
    for alarm in plan.alarms:
        yield Text(alarm_text(alarm), style="bold red")
        yield indented(f"What to do: {alarm_remedy(alarm)}")
    targets = (*plan.targets, *plan.offered)
    if plan.might_refuse_deletes and targets:
        text = "This etcd version may refuse to delete single keys while its database is full."
        actions = {target.action for target in targets if target.lease_id != NO_LEASE}
        if Action.REVOKE in actions:
            text += " If it does, the keys are deleted by revoking their lease."
        elif actions:
            text += f" {REVOKES_WHEN_FULL}"
        yield indented(text)


def _explain_empty_plan(plan: RevokePlan, commands: RevokeSuggestions) -> str:
    """Return the message for a plan without targets, with the most specific reason available."""
    if plan.refused or plan.too_young or plan.left_alone:  # the reasons follow
        return "Nothing to revoke."
    if commands.flags.from_plan is not None:
        return "Nothing to revoke: the plan is empty."
    if commands.flags.sessions:
        whose = " of that process" if commands.flags.pid else ""
        return f"Nothing to revoke: no keyless lease{whose} is known to be leaked."
    if plan.prefixes and plan.empty_prefixes == plan.prefixes:
        return f"Nothing to revoke: {empty_prefix_text(plan.prefixes[0])}."
    if commands.flags.verdict:
        return "Nothing to revoke: --verdict selects no lock."
    unknown = f" ({plan.undetermined:,} unknown: too few samples)" if plan.undetermined else ""
    names = format_names(list(map(display_name, plan.prefixes)))
    scope = f" under {names}" if any(plan.prefixes) else ""
    return f"Nothing to revoke: no lock{scope} is leaked, blocking or suspect{unknown}."


class _Row(NamedTuple):
    lock: str
    status: str
    lease: str
    held: str = EMPTY_CELL
    waiters: str = EMPTY_CELL
    deletes: str = "lease only"


class _PlanTable(NamedTable, frozen=True):
    """The table of a plan. On a narrow terminal it drops columns, but never DELETES."""

    def _fit_columns(self, width: int) -> list[Column]:
        lock, *others = self._compact(width)[1].values()
        # The user may have to type the name, so it matters more than the age of the hold.
        for title, name_width in (
            ("HELD", lock.width),
            ("WAITERS", MIN_NAME_WIDTH),
            ("LEASE", MIN_NAME_WIDTH),
        ):
            others_width = sum(column.width + GUTTER for column in others)
            if min(lock.width, name_width) + others_width > width:
                others = [column for column in others if column.title != title]
        return [lock, *others]


def _build_table(targets: Sequence[Target], plan: RevokePlan) -> _PlanTable:
    rows = [row for target in targets for row in _build_lock_rows(target, plan)]
    keyless = [target for target in targets if not target.approved_holds]
    if len(keyless) <= MAX_KEYLESS_ROWS:
        rows += [
            _Row("keyless", target_status(target), hex_id(target.lease_id)) for target in keyless
        ]
    else:
        by_status = Counter(map(target_status, keyless))
        rows += [
            _Row(f"keyless ({lease_count:,})", status, EMPTY_CELL)
            for status, lease_count in by_status.items()
        ]
    lock, status, lease, held, waiters, deletes = zip(*rows, strict=True)
    return _PlanTable(
        [
            Column("LOCK", lock),
            Column("STATUS", status, styles=[TONE_STYLES[_status_tone(word)] for word in status]),
            Column("LEASE", lease),
            Column("HELD", held, is_numeric=True),
            Column("WAITERS", waiters, is_numeric=True),
            Column("DELETES", deletes),
        ],
        keeps_names=True,
        directories=list_shared_directories(lock),
    )


def _status_tone(status: str) -> Tone:
    """Return the color of a status. Nothing in a plan is green: a healthy target is a warning."""
    return Tone.CRITICAL if status in {LEAKED, VerdictKind.DEADLOCK.value} else Tone.WARNING


def _build_lock_rows(target: Target, plan: RevokePlan) -> Iterator[_Row]:
    """Yield one table row per hold of a target. Only the first shows the deletions."""
    for index, hold in enumerate(target.approved_holds):
        # Show "?" if waiters are invisible. Clients that wait for a single-key lock write no key,
        # and neither does Vitess's TryLock.
        is_hidden = not hold.has_queue or hold.has_keyless_callers
        is_unknown = is_hidden and not (hold.waiters or hold.gave_up)
        yield _Row(
            lock=display_name(hold.lock.name),
            status=hold_status(hold, target),
            lease=hex_id(target.lease_id) if target.lease_id else EMPTY_CELL,
            held=lower_bound(hold.held_at_least_s) if hold.held_at_least_s else EMPTY_CELL,
            waiters=format_waiters(None if is_unknown else hold.waiters, hold.gave_up),
            deletes="(same lease)" if index else _describe_deletions(target, plan),
        )


def _describe_deletions(target: Target, plan: RevokePlan) -> str:
    """Return the DELETES column for a target: what its action deletes, and when."""
    keys = count(len(target.affected_keys), "key")
    if target.alternative:
        return "you choose"
    if target.action is Action.QUARANTINE:
        return f"{keys} after {duration(plan.quarantine_s)}"
    if target.action is Action.REVOKE:
        return f"lease and {keys}"
    return f"{keys} (lease stays)" if target.lease_id else keys


def _render_other_keys(target: Target, unasked: Sequence[Target]) -> Parts:
    """Render the keys that a target deletes, unless its table row or its question shows them."""
    is_listed = target.others and target.action is Action.REVOKE and target not in unasked
    others = () if is_listed else target.others
    keys = [*(hold.hold for hold in target.approved_holds if _has_unexpected_key(hold)), *others]
    if not keys:
        return
    yield Text(
        f"For {format_target_name(target)}, it {'also ' if keys == list(others) else ''}deletes:"
    )
    for key in keys[:MAX_KEYS]:
        where = ", outside the scanned prefixes" if key.key in target.outside else ""
        yield indented(f"{display_name(key.key)}  ({format_bytes(key.value_size)}{where})")
    if len(keys) > MAX_KEYS:
        outside = sum(key.key in target.outside for key in keys[MAX_KEYS:])
        where = f"{outside:,} outside the scanned prefixes; " if outside else ""
        yield indented(and_more(len(keys) - MAX_KEYS, "more key", f"{where}{JSON_HINT}"))


def _render_kept_keys(targets: Sequence[Target]) -> Parts:
    """Render the keys that stay on the lease after a release. They may still block clients."""
    # The locks of one lease can be separate targets. Those have their own rows in the table.
    shown = {key.key for target in targets for key in target.holds}
    for target in (target for target in targets if not target.question):
        if kept := [key for key in target.kept if key not in shown]:
            yield Text(f"For {format_target_name(target)}, it leaves on the lease:")
            yield from (indented(display_name(key)) for key in kept[:MAX_KEYS])
            shown.update(kept)
        if more := kept[MAX_KEYS:]:
            yield indented(f"and {count(len(more), 'more key')}")


def _has_unexpected_key(hold: ApprovedHold) -> bool:
    """Return whether a hold's key cannot be guessed from its row in the table."""
    return hold.lock.name not in {hold.hold.key, hold.hold.key.rpartition(b"/")[0]}


def _render_refusal(refusal: Refusal, commands: RevokeSuggestions) -> Parts:
    if not refusal.is_gone:
        label = "Refused"
    elif refusal.was_seen:
        label = "Gone"
    else:
        label = "Not found"
    lock_or_key = refusal.key if refusal.lock is None else refusal.lock
    names = [] if lock_or_key is None else [display_name(lock_or_key)]
    if refusal.lease_id:
        names.append(f"lease {hex_id(refusal.lease_id)}")
    yield Text.assemble((label, "bold yellow"), f": {', '.join(names)}")
    if line := commands.inspect_as_lock(refusal):
        yield indented(f"{refusal.reasons[0].sentence()} If it is a lock:")
        yield NoWrapText(f"    {line}")
        return
    yield indented(format_refusal_reasons(refusal.reasons))
    if choice := next((reason for reason in refusal.reasons if isinstance(reason, NeedsHow)), None):
        lines = ((how, commands.override_refusal(refusal, how)) for how in choice.list_actions())
        if steps := [Step(choice.labels[how], line) for how, line in lines if line]:
            yield StepList(steps)
    elif line := commands.override_refusal(refusal):
        yield NoWrapText(f"    {line}")


def _render_left_alone(plan: RevokePlan, commands: RevokeSuggestions) -> Parts:
    """Render the flagged locks that were not selected, and the command that asks about them."""
    locks = plan.left_alone
    if not locks:
        return
    yield Text(f"Left alone: {count(len(locks), 'lock')}", style="bold")
    for lock in locks[:MAX_NAMED_KEYS]:
        # If the only reason is the status, the sentence would just repeat it.
        why = "" if type(lock.reason) is NotFlagged else f": {lock.reason.sentence()}"
        yield indented(f"{display_name(lock.lock)} ({lock.status}){why}")
    if len(locks) > MAX_NAMED_KEYS:
        yield indented(and_more(len(locks) - MAX_NAMED_KEYS, "more lock"))
    # A worker that has just resumed needs only time.
    asked = [lock for lock in locks if lock.is_asked]
    if any(not isinstance(lock.reason, InGracePeriod) for lock in asked):
        hint = " (a script needs --verdict)" if any(lock.has_selector for lock in asked) else ""
        yield Text(f"To be asked about each flagged lock, run this on a terminal{hint}:")
        yield NoWrapText(f"  {commands.ask_about(len(plan.targets) + len(asked))}")


def _render_left_out(plan: RevokePlan, commands: RevokeSuggestions) -> Parts:
    """Render how many keys and targets the selection left out, and how to add them."""
    selected = len(plan.targets) + len(plan.offered) + len(plan.refused) + plan.beyond_most
    if plan.too_young:
        yield Text(f"Skipped {count(plan.too_young, 'lock')} held for less than --min-held.")
    if plan.beyond_most:
        yield Text(f"--max leaves out {plan.beyond_most:,} more. To include them:")
        yield NoWrapText(f"  {commands.raise_max(selected)}")


def _list_spared_sessions(plan: RevokePlan, commands: RevokeSuggestions) -> Iterator[str]:
    """Yield how many keyless leases --sessions did not select, and why."""
    flags = commands.flags
    yield from describe_spared_sessions(plan)
    others = plan.idle_sessions - sum(plan.spared_sessions.values())
    # Without --pid, no command is suggested: each may be another service's idle session.
    # A person with --pid is asked about all of that process's leases, but a script skips some.
    if others and not (flags.pid and flags.is_interactive):
        yield f"Left {count(others, 'keyless lease')} that may belong to a session pool."
        yield "To be asked about one process's leases, use --pid on a terminal."


def render_target_result(
    result: ActionResult[Target],
    plan: RevokePlan,
    commands: RevokeSuggestions = _NO_FLAGS,
    *,
    will_watch: bool = False,
) -> Parts:
    """
    Render the result of one target. If the plan has several, the result names its lock.

    Args:
        will_watch: Omit a waiter that acquired the lock, because `render_handovers` will show it.
    """
    target = result.target
    # The message for a revoked keyless lease already names the lease.
    is_named = len(plan.targets) > 1 and (
        bool(target.approved_holds) or result.result is not Result.DONE
    )
    line = Text(f"{format_target_name(target)}: " if is_named else "", style="bold")
    is_kept = target.action is Action.RELEASE and result.result is Result.DONE and not is_named
    keys = "keys" if len(target.affected_keys) > 1 else "key"
    headline = f"Deleted the {keys} of {format_target_name(target)}." if is_kept else ""
    yield Text.assemble(line, _render_outcome(result, headline))
    for queue in result.queues:
        if (will_watch and queue.handover) or queue.is_taken_back:  # the outcome has said that
            continue
        sentence = describe_new_holder(queue, target, is_named=len(result.queues) > 1)
        yield indented(sentence) if is_named else Text(sentence)
    if result.undo_until is not None and result.entry_id is not None:
        yield NoWrapText(f"  To undo it:  {commands.undo(result.entry_id)}")


def is_summed_up(result: ActionResult[Target], plan: RevokePlan, *, has_prompted: bool) -> bool:
    """
    Return whether a result is left to the summary, because there may be a thousand like it.

    That is a target for which nothing was changed or, after a prompt, a revoked session.
    """
    is_counted = has_prompted and result.result is Result.DONE and not result.target.approved_holds
    is_alike = is_counted or not result.result.may_have_written
    return is_alike and not result.unrecorded and len(plan.targets) > 1


def render_handovers(handovers: Sequence[Handover], plan: RevokePlan, stopped: str | None) -> Parts:
    """
    Render what became of the locks that waiters acquired.

    Args:
        stopped: Why the watch ended early, if it did.
    """
    is_named = sum(len(target.approved_holds) for target in plan.targets) > 1
    for handover in handovers:
        name = f"{display_name(handover.freed.lock.name)}: " if is_named else ""
        yield Text.assemble(
            (name, "bold"), describe_handover(handover, is_watch_complete=not stopped)
        )
    holding_count = sum(not handover.has_ended for handover in handovers)
    if holding_count and stopped:
        yield Text(f"Stopped watching: {format_failure(stopped).rstrip('.')}.", style="yellow")
    elif holding_count:
        subject = "It" if len(handovers) == 1 else "A waiter that still holds its lock"
        yield Text(f"{subject} may be working, or be {ABANDONED_WAITER}.", style="yellow")


def _render_outcome(result: ActionResult[AnyTarget], headline: str = "") -> Text:
    style = "" if result.is_successful else RESULT_STYLES[result.result]
    line = Text(describe_action_result(result, names_entry=True, headline=headline), style=style)
    if result.unrecorded:
        line.append(f"\n{describe_unrecorded_outcome(result.unrecorded)}", style="bold red")
    return line


def render_revoke_summary(
    report: RemediationReport,
    commands: RevokeSuggestions = _NO_FLAGS,
    last_scan: StoredScan | None = None,
    unmonitored: Sequence[ApprovedHold] = (),
    *,
    has_prompted: bool = False,
) -> Parts:
    """
    Render what follows the results: the totals, why the run stopped, and the next steps.

    Args:
        unmonitored: The locks for which to suggest `init`.
    """
    plan = report.plan
    totals = Counter(RESULT_MESSAGES[result.result] for result in report.results)
    totals["not attempted"] = len(plan.targets) - len(report.results)
    summed_up = [
        result for result in report.results if is_summed_up(result, plan, has_prompted=has_prompted)
    ]
    yield from _render_causes(
        [result for result in summed_up if not result.result.may_have_written]
    )
    sessions = list(_list_spared_sessions(plan, commands)) if has_prompted else []
    if revoked := sum(result.result is Result.DONE for result in summed_up):
        sessions.insert(0, f"Revoked {count(revoked, 'lease')} (see `{commands.journal()}`).")
    if sessions:
        yield Text(" ".join(sessions))
    if len(plan.targets) > max(1, revoked) or totals["not attempted"]:
        # Unary plus drops the zero counts from a Counter.
        counts = ", ".join(f"{total:,} {result_text}" for result_text, total in (+totals).items())
        yield Text(f"\n{count(len(plan.targets), 'target')}: {counts}.", style="bold")
    if report.stopped and totals["not attempted"]:
        yield Text(f"Stopped early: {format_failure(report.stopped).rstrip('.')}.", style="yellow")
    freed = [result.target for result in report.results if result.result is Result.DONE]
    if busy := [target for target in freed if any(map(_is_at_work, target.approved_holds))]:
        text = "is still there, and may stay hung or go on without the lock"
        yield Text(f"The goroutine that held {name_targets(busy)} {text}.", style="yellow")
    touches_locks = any(result.target.approved_holds for result in report.results)
    steps = list(_list_keyless_lease_steps(report, commands))
    if touches_locks and plan.prefixes and commands.flags.verify_s is None:
        steps += [Step("Check the result", line) for line in commands.check_result(plan, last_scan)]
    if line := commands.monitor(unmonitored, plan):
        steps.append(Step("Watch from cron", line))
    if steps:
        yield StepList(steps)


def _is_at_work(hold: ApprovedHold) -> bool:
    # The end of its session wakes a goroutine that waits in Lock.
    state = hold.holder_state
    return bool(state and state.stack and state.fact is not HolderFact.WAITS_FOR_LOCK)


def _render_causes(results: Sequence[ActionResult[Target]]) -> Parts:
    """Render one line for each reason why targets were left unchanged."""
    by_cause = defaultdict(list)
    for result in results:
        # A change's sentence may name a key, so it would differ for each target.
        changes = frozenset(map(type, result.changed))
        by_cause[result.result, changes, result.failure].append(result)
    for first, *others in by_cause.values():
        text = describe_action_result(first)
        if any(other.changed != first.changed for other in others):
            text += " The same goes for the rest."
        names = name_targets([result.target for result in (first, *others)])
        yield Text.assemble((f"{names}: ", "bold"), (text, RESULT_STYLES[first.result]))


def _list_keyless_lease_steps(
    report: RemediationReport, commands: RevokeSuggestions
) -> Iterator[Step]:
    """Yield a step if the only target's lease was left keyless. No scan links it to its lock."""
    if len(report.results) != 1 or not report.results[0].leaves_keyless_lease:
        return
    target = report.results[0].target
    # A session that has queued for another lock is in use, although it has no key right now.
    if not (target.has_exited or target.cycle or target.approved_holds[0].queued_for):
        command = commands.revoke_keyless_lease(target.lease_id)
        yield Step(f"If its {name_session([target])} has leaked too", command, "asks first")


def render_verification(report: RemediationReport) -> Parts:
    """Render what --verify observed for each released lock."""
    is_named = len(report.relapses) + len(report.verified) > 1
    for relapse in report.relapses:
        yield _render_labeled(
            *_reacquired_label(relapse), describe_reacquired_lock(relapse, is_named=is_named)
        )
    for lock in report.verified:
        label = ("OK", Tone.GOOD) if lock.is_healthy and not report.stopped else _UNKNOWN_LABEL
        yield _render_labeled(*label, describe_verified_lock(lock, is_named=is_named))
    if report.stopped:
        reason = format_failure(report.stopped).rstrip(".")
        after = duration(report.watched_s or 0.0)
        yield Text(f"Verification stopped after {after}: {reason}.", style="yellow")


_UNKNOWN_LABEL = ("UNKNOWN", Tone.NEUTRAL)


def _reacquired_label(relapse: Reacquired) -> tuple[str, Tone]:
    if relapse.is_blocking:
        return "STILL BLOCKING", Tone.CRITICAL
    return ("HELD AGAIN", Tone.WARNING) if relapse.came_back else _UNKNOWN_LABEL


def _render_labeled(label: str, tone: Tone, sentence: str) -> LabeledText:
    return LabeledText(f"{label}  ", sentence, TONE_STYLES[tone])


def render_undo_result(undone: ActionResult[Entry]) -> Parts:
    locks = ", ".join(map(display_name, undone.target.intent.locks))
    yield Text.assemble((f"{locks}: ", "bold"), _render_outcome(undone))
