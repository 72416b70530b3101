"""
The messages of a report in which several locks have a finding.

A lock's numbers are in its table row, or in its block if --local or --source found something. The
messages add only what the numbers mean, and locks with the same explanation share one.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from lockdoctor.core.evidence.holds import UsualLength
from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.evidence.short_holds import ShortHolds, SlowExpiry
from lockdoctor.core.formatting import ALL_FLAG_HINT, and_more, at_most, brief_name, count
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.model.verdict import LOCK_LEAKS, VerdictKind, first_evidence
from lockdoctor.core.report.findings import Finding, LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output import status
from lockdoctor.output.messages import findings as wording
from lockdoctor.output.messages.block import ALSO, Block, list_blocks, merge_lines, name_locks
from lockdoctor.output.messages.clients import HolderLine
from lockdoctor.output.messages.code_lines import locate_leak, names_leaking_line, names_line
from lockdoctor.output.messages.findings import find_leaking_lease, underlying_leak
from lockdoctor.output.messages.holder import is_holder_found
from lockdoctor.output.messages.reasons import describe_limit
from lockdoctor.output.messages.run_notes import is_keepalive_remembered
from lockdoctor.output.messages.steps import LeakSign, Situation, classify_finding, find_leak_sign
from lockdoctor.output.messages.summary import Message, block_messages, list_code_once
from lockdoctor.output.rows import MAX_ROWS, format_usual_length, lock_row

MAX_PARAGRAPHS = 2
"""If more locks have the same verdict, such as a long TTL, only the first is described."""

_SIGN_TEXTS = {
    LeakSign.CODE: "A leak in the code",
    LeakSign.FAR_LONGER: "Held far longer than usual",
    LeakSign.OPEN_SESSIONS: "Its waiters leak sessions",
}


def has_traced_locks(report: Report) -> bool:
    """Return whether this run found a holder or a line of code, so that each lock needs a block."""
    findings = (block.finding for block in _list_lock_blocks(report))
    return any(names_line(finding) or is_holder_found(finding, report) for finding in findings)


def _list_lock_blocks(report: Report) -> list[Block]:
    """Return a block for each row. Unlike `list_blocks`, this includes every lock of a deadlock."""
    locks = *report.flagged_locks, *report.unknown_rows
    return [
        Block(Finding(status.main_verdict(lock), lock), report, is_brief=True) for lock in locks
    ]


def explain_findings(report: Report, *, is_traced: bool, shows_all: bool) -> Iterator[Message]:
    """
    Yield what is wrong with the locks, worst first, and then the findings that have no lock.

    Args:
        is_traced: Whether `traced_messages` already gives the details of each lock.
    """
    blocks = list_blocks(report)
    groups: dict[object, list[Block]] = defaultdict(list)
    for block in blocks:
        verdict, lock = underlying_leak(block.finding)
        if lock and _is_long_hold(block.finding):
            groups[verdict.kind, "unrenewed" if lock.slow_expiry else "kept alive"].append(block)
        elif lock:
            groups[verdict.kind, block.finding.verdict.severity].append(block)
    for group in groups.values():
        if _is_long_hold(group[0].finding):
            yield _explain_long_holds(group, is_traced=is_traced)
        elif shows_all or len(group) <= MAX_PARAGRAPHS:
            for block in group:
                yield _describe_first([block], is_traced=is_traced, with_hedge=block is group[0])
        else:
            yield _describe_first(group, is_traced=is_traced, with_hedge=True)
    without_lock = [block for block in blocks if block.finding.lock is None]
    yield from block_messages(without_lock, shows_all=shows_all)


def _is_long_hold(finding: Finding) -> bool:
    """Return whether a finding is a possible leak whose lease will not expire soon."""
    verdict, lock = underlying_leak(finding)
    if lock is None or verdict.kind not in LOCK_LEAKS or lock.has_holder_exited:
        return False
    return lock.slow_expiry is not None or not lock.is_not_kept_alive


def _describe_first(blocks: Sequence[Block], *, is_traced: bool, with_hedge: bool) -> Message:
    """Describe the first of some locks with the same verdict, and name the others."""
    first, *others = blocks
    lines = [] if is_traced else _merge_details(blocks)
    if others:
        lines.append(HolderLine(ALSO, f"{name_locks(others)}."))
    verdict = first.finding.verdict
    text = first.describe(with_hedge=with_hedge)
    return Message(verdict.severity.name, status.verdict_tone(verdict), text, lines)


def _explain_long_holds(blocks: Sequence[Block], *, is_traced: bool) -> Message:
    """Say what long holds have in common, and list them by explanation."""
    verdict = blocks[0].finding.verdict
    text = _summarize_long_holds(blocks)
    message = Message(verdict.severity.name, status.verdict_tone(verdict), text)
    if is_traced:
        return message
    by_explanation: dict[str, list[Block]] = defaultdict(list)
    by_lease: dict[object, list[Block]] = defaultdict(list)
    for block in sorted(blocks, key=lambda block: find_leak_sign(block.finding) is None):
        by_explanation[_explain_hold(block.finding)].append(block)
        by_lease[find_leaking_lease(block.finding)].append(block)
    lists = list(by_explanation.items())
    lists += [
        ("Held by one session", held) for lease, held in by_lease.items() if lease and held[1:]
    ]
    groups = [HolderLine(label, name_locks(members)) for label, members in lists[:MAX_ROWS]]
    return message._replace(groups=groups, lines=_merge_details(blocks))


def _summarize_long_holds(blocks: Sequence[Block]) -> str:
    """Say what is wrong with holds that have the same verdict, and whether they will expire."""
    locks = [block.finding.lock for block in blocks if block.finding.lock]
    their, they, are = ("their", "they", "are") if locks[1:] else ("its", "it", "is")
    is_leaked = blocks[0].finding.verdict.kind is VerdictKind.LEAKED_LOCK
    subject = f"{count(len(locks), 'lock')} {are if is_leaked else 'may be'} leaked"
    if left_s := [lock.slow_expiry.remaining_s for lock in locks if lock.slow_expiry]:
        return (
            f"{subject}: no keepalive was seen, but {they} can take {at_most(max(left_s))} to"
            " expire, even after a restart."
        )
    # A lease that holds several of the locks would make the count differ from the table's.
    lease_ids = {lock.lock.holder.lease_id for lock in locks if lock.lock.holder}
    if not is_leaked and len(lease_ids) == len(locks):
        subject = f"{count(len(locks), 'lease')} may be orphaned"
        they = "their locks" if locks[1:] else "its lock"
    if any(is_keepalive_remembered(lock, blocks[0].report) for lock in locks):
        # Only an earlier run saw the keepalives, and the holder may have stopped since.
        return f"{subject}: {they} cannot expire while the keepalives continue."
    return f"{subject}: {their} TTL keeps resetting, so {they} will not expire."


def _explain_hold(finding: Finding) -> str:
    """Return the evidence that a long hold has leaked, or else what it may be."""
    verdict, lock = underlying_leak(finding)
    if lock is None or not _is_long_hold(finding):
        return ""
    if lock.is_in_grace_period:
        return "Just unblocked, and may be finishing"
    wait = first_evidence([verdict], HolderWaits)
    match classify_finding(finding):
        case Situation.PRESUMED_LEADER:
            return "Named like a leader"
        case Situation.HOLDER_WAITS if wait:
            return f"May be stuck behind {brief_name(wait.lock)}"
        case Situation.MAY_BE_WAITING:
            return "May be waiting behind an older key"
        case Situation.BEFORE_LIMIT:
            return f"Not proven over the limit{describe_limit(verdict, lock)}"
        case situation if verdict.kind is VerdictKind.LEAKED_LOCK:
            may_lead = situation is Situation.POSSIBLE_LEAK and lock.may_be_leader
            doubt = ", or a leader" if may_lead else ""
            return f"Over the limit{describe_limit(verdict, lock)}{doubt}"
    if sign := find_leak_sign(finding):
        return _SIGN_TEXTS[sign]
    return "A leak, a long job or a leader" if lock.may_be_leader else "A leak or a long job"


def _list_remarks(block: Block) -> list[HolderLine]:
    """Return a lock's lesser findings, and the caveats that its row and explanation leave out."""
    verdict, lock = underlying_leak(block.finding)
    if lock is None or not _is_long_hold(block.finding):
        return block.also  # its own paragraph has the caveats
    # Why a key counts as a lock matters only before a write, and `show` and `revoke` print it.
    omitted = {wording.NAME_ONLY, wording.SHORT_HOLDS_ONLY}
    omitted |= {wording.LEADER_NAME, wording.MAY_BE_WAITING, wording.JUST_UNBLOCKED}
    explained: tuple[type, ...] = (ShortHolds, UsualLength, SlowExpiry)
    if classify_finding(block.finding) is Situation.HOLDER_WAITS:
        explained += (HolderWaits,)
    omitted |= {fact.sentence() for fact in verdict.evidence if isinstance(fact, explained)}
    caveats = (text for text in wording.list_caveats(verdict, lock) if text not in omitted)
    return [*(HolderLine("Note", text) for text in caveats), *block.also]


def _merge_details(blocks: Sequence[Block]) -> list[HolderLine]:
    details = [(block, [*block.holder, *block.code, *_list_remarks(block)]) for block in blocks]
    return merge_lines(details, len(blocks))


def traced_messages(report: Report, *, shows_all: bool) -> Iterator[Message]:
    """Yield a block for each lock: the facts of its row, then its holder, code and fix."""
    blocks = _list_lock_blocks(report)
    flagged_count = len(report.flagged_locks)
    groups = [[block] for block in blocks]
    if flagged_count > MAX_ROWS and not shows_all:
        groups[:flagged_count] = _select_groups(blocks[:flagged_count])
    codes = list_code_once([group[0] for group in groups])
    for (block, *others), code in zip(groups, codes, strict=True):
        lines = [*block.holder, *code, *_list_remarks(block)]
        if others:
            lines.append(HolderLine(ALSO, f"{name_locks(others)}."))
        if lock := block.finding.lock:
            text = _describe_row(block.finding, lock)
            yield Message(status.lock_status(lock), status.lock_tone(lock), text, lines)
    if more := len(blocks) - sum(map(len, groups)):
        yield Message("", status.Tone.NEUTRAL, and_more(more, "more lock", ALL_FLAG_HINT))


def _select_groups(blocks: Sequence[Block]) -> list[list[Block]]:
    """Fold the locks of a family that have the same holder and code. Return MAX_ROWS at most."""
    by_cause: dict[object, list[Block]] = defaultdict(list)
    for block in blocks:
        finding = block.finding
        family = family_pattern(finding.lock.lock.name) if finding.lock else b""
        state = wording.finding_status(finding), _explain_hold(finding)
        by_cause[family, state, tuple(block.holder + block.code)].append(block)
    groups = list(by_cause.values())
    findings = [group[0].finding for group in groups]
    first_by_line: dict[str, int] = {}
    for index, finding in enumerate(findings):
        first_by_line.setdefault(locate_leak(finding), index)
    # Each leaking line gets a block before any gets a second, so that one bug cannot hide another.
    by_priority = [
        *first_by_line.values(),
        *(index for index, finding in enumerate(findings) if names_leaking_line(finding)),
        *(
            index
            for index, found in enumerate(findings)
            if is_holder_found(found, blocks[0].report)
        ),
        *range(len(groups)),
    ]
    chosen = list(dict.fromkeys(by_priority))[:MAX_ROWS]
    return [groups[index] for index in sorted(chosen)]


def _describe_row(finding: Finding, lock: LockReport) -> str:
    """Return the first line of a block: "/a: held 40s+, usually 1s, 2 waiters"."""
    row, facts = lock_row(lock), []
    if row.is_held_bound or row.is_held_exact:
        facts.append(f"held {row.held_text}")
    if usual := format_usual_length(lock):
        facts.append(f"usually {usual}")
    if lock.lock.waiters:
        facts.append(count(len(lock.lock.waiters), "waiter"))
    if lock.gave_up_count:
        facts.append(f"{lock.gave_up_count:,}+ gave up")
    explanation = _explain_hold(finding)
    if not lock.has_finding:
        explanation = "it may be a lock or a registration"
    elif find_leak_sign(finding) in {LeakSign.CODE, LeakSign.FAR_LONGER}:
        explanation = ""  # the Code line or the usual length says so
    text = "; ".join(filter(None, [", ".join(facts), explanation[:1].lower() + explanation[1:]]))
    return f"{row.name}: {text}" if text else row.name
