"""
The messages of a report in which several locks have a finding.

A lock's numbers are in its table row. The messages add only what the numbers mean, and locks with
the same explanation share one. What --local or --source found is listed before the table.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from lockdoctor.core.evidence.holds import UsualLength
from lockdoctor.core.evidence.queue import Blocks
from lockdoctor.core.evidence.short_holds import ShortHolds, SlowExpiry
from lockdoctor.core.formatting import (
    ALL_FLAG_HINT,
    and_more,
    at_most,
    count,
    lock_title,
)
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.report import Report
from lockdoctor.output import status
from lockdoctor.output.messages import findings as wording
from lockdoctor.output.messages.block import (
    ALSO,
    Block,
    drop_repeated_cautions,
    keyless_lines,
    merge_lines,
    name_locks,
)
from lockdoctor.output.messages.clients import HolderLine
from lockdoctor.output.messages.code_lines import (
    find_code_list,
    locate_leak,
    may_have_code,
    names_leaking_line,
)
from lockdoctor.output.messages.findings import underlying_leak
from lockdoctor.output.messages.holder import (
    has_candidates,
    is_holder_found,
    may_have_found_holders,
)
from lockdoctor.output.messages.reasons import describe_limit
from lockdoctor.output.messages.run_notes import is_keepalive_remembered
from lockdoctor.output.messages.situations import LeakSign, Situation
from lockdoctor.output.messages.summary import Message, list_code_once
from lockdoctor.output.rows import MAX_ROWS

MAX_PARAGRAPHS = 2
"""If more locks have the same verdict, such as a long TTL, only the first is described."""

_NAMED_LIKE_LEADER, _NOT_OVER_LIMIT = "Named like a leader", "Not proven over the limit"

_SIGN_TEXTS = {
    LeakSign.RETURNED: "A leak in the code",
    LeakSign.CODE: "The code can leak",
    LeakSign.FAR_LONGER: "Far longer than similar holds",
    LeakSign.OPEN_SESSIONS: "Its waiters leak sessions",
}


def has_traced_locks(report: Report) -> bool:
    """Return whether this run found a process or a line of code, so each lock needs a block."""
    # Most runs have no such source, and asking each of thousands of findings is slow
    # (`python -m tests.benchmarks.jobs renewed`).
    if not (may_have_code(report) or may_have_found_holders(report)):
        return False
    findings = (block.finding for block in _list_lock_blocks(report))
    return any(
        find_code_list(finding, report).places or _has_process(finding, report)
        for finding in findings
    )


def _has_process(finding: Finding, report: Report) -> bool:
    return is_holder_found(finding, report) or has_candidates(finding, report)


def _list_lock_blocks(report: Report) -> list[Block]:
    """Return a block for each row. Unlike `list_blocks`, this includes every lock of a cycle."""
    locks = *report.flagged_locks, *report.unknown_rows
    return [Block.of_lock(lock, report, is_brief=True) for lock in locks]


def explain_findings(
    blocks: Sequence[Block], *, is_traced: bool, shows_all: bool, shows_usual: bool
) -> Iterator[Message]:
    """
    Yield what is wrong with the locks, worst first.

    Args:
        is_traced: Whether `list_traced_locks` already gives the holder and code of each lock.
        shows_usual: Whether the table has room for its USUAL column.
    """
    groups = _group_by_verdict(blocks)
    has_code = bool(blocks) and may_have_code(blocks[0].report)

    def list_lines(block: Block) -> list[HolderLine]:
        if is_traced:
            return _list_remarks(block)
        return [*block.holder, *(block.code if has_code else ()), *_list_remarks(block)]

    def list_details(group: Sequence[Block]) -> list[HolderLine]:
        details = ((block, list_lines(block)) for block in group)
        return merge_lines(details, len(group), shows_all=shows_all)

    long_holds = (group for group in groups if group[0].is_long_hold)
    unproven = next((group for group in long_holds if any(b.is_unproven for b in group)), None)
    for group in groups:
        first = group[0]
        if first.is_long_hold:
            text = _summarize_long_holds(group)
            explained = group
            if group is unproven:
                text += f" {_describe_look_alikes(group)}"
                if shows_usual:
                    explained = [b for b in group if not _repeats_row(b, shows_all=shows_all)]
            lists = _list_by_explanation(explained)
            shown = lists if shows_all else lists[:MAX_ROWS]
            lines = [HolderLine(label, name_locks(members)) for label, members in shown]
            yield _build_message(first, text, list_details(group))._replace(groups=lines)
        elif shows_all or len(group) <= MAX_PARAGRAPHS:
            for block in group:
                text = block.describe(with_hedge=block is first)
                message = _build_message(block, text, list_details([block]))
                yield message._replace(groups=explain_cycle(block.members))
        else:
            others = HolderLine(ALSO, f"{name_locks(group[1:])}.")
            yield _build_message(first, first.describe(), [*list_details(group), others])


def _group_by_verdict(blocks: Sequence[Block]) -> list[list[Block]]:
    """Group the locks that one message can describe."""
    groups: dict[object, list[Block]] = defaultdict(list)
    for block in blocks:
        verdict, lock = underlying_leak(block.finding)
        if lock and block.is_long_hold:
            groups[verdict.kind, _is_within_limit(block), not lock.slow_expiry].append(block)
        elif lock:
            groups[verdict.kind, block.finding.verdict.severity].append(block)
    return list(groups.values())


def _is_within_limit(block: Block) -> bool:
    verdict, lock = underlying_leak(block.finding)
    is_suspected = verdict.kind is VerdictKind.SUSPECTED_LEAK
    return is_suspected and lock is not None and lock.held_s < (lock.max_hold_s or 0.0)


def _build_message(worst: Block, text: str, lines: Sequence[HolderLine]) -> Message:
    verdict = worst.finding.verdict
    return Message(verdict.severity.name, status.verdict_tone(verdict), text, lines)


def _describe_look_alikes(blocks: Sequence[Block]) -> str:
    """Say what else unproven holds may be, and how to tell."""
    locks = (block.finding.lock for block in blocks if block.is_unproven)
    leader = " or a leader" if any(lock and lock.may_be_leader for lock in locks) else ""
    whose = "each" if blocks[1:] else "the"
    return (
        f"A long job{leader} looks the same, so check {whose} holder's log {wording.FOR_PROGRESS}"
    )


def _repeats_row(block: Block, *, shows_all: bool) -> bool:
    """Return whether a hold's explanation would say no more than its USUAL cell."""
    if block.leak_sign is LeakSign.FAR_LONGER:  # a folded row has no such cell
        return shows_all or len(block.report.flagged_locks) <= MAX_ROWS
    return block.is_unproven and block.leak_sign is None


def _list_by_explanation(blocks: Sequence[Block]) -> list[tuple[str, list[Block]]]:
    """Group long holds by explanation, those with evidence first."""
    by_explanation: dict[str, list[Block]] = defaultdict(list)
    for block in sorted(blocks, key=lambda block: block.leak_sign is None):
        by_explanation[_explain_hold(block)].append(block)
    return list(by_explanation.items())


def explain_cycle(members: Iterable[Block]) -> list[HolderLine]:
    """List the locks of a cycle by what else is known of each hold."""
    by_explanation: dict[str, list[Block]] = defaultdict(list)
    for member in members:
        if text := _explain_member(member):
            by_explanation[text].append(member)
    return [HolderLine(text, name_locks(own)) for text, own in by_explanation.items()][:MAX_ROWS]


def _explain_member(block: Block) -> str:
    """Return what sets a hold in a cycle apart; "" if it may just be a leak or a long job."""
    verdict, lock = underlying_leak(block.finding)
    if lock is None or verdict.kind is VerdictKind.LEAKED_LOCK:
        return _explain_hold(block)
    if lock.is_presumed_leader:
        return _NAMED_LIKE_LEADER
    if lock.max_hold_s is not None:
        return f"{_NOT_OVER_LIMIT}{describe_limit(verdict, lock)}"
    return _explain_hold(block) if block.leak_sign else ""


def _summarize_long_holds(blocks: Sequence[Block]) -> str:
    """Say what is wrong with holds that have the same verdict, and whether they will expire."""
    locks = [block.finding.lock for block in blocks if block.finding.lock]
    their, they, are = ("their", "they", "are") if locks[1:] else ("its", "it", "is")
    if _is_within_limit(blocks[0]):
        subject = f"{count(len(locks), 'lock')} {are}"
        return f"{subject} within {their} limit so far, but may be older than HELD shows."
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


def _explain_hold(block: Block) -> str:
    """Return the evidence that a long hold has leaked, or else what it may be."""
    verdict, lock = underlying_leak(block.finding)
    if lock is None or not block.is_long_hold:
        return ""
    match block.situation:
        case Situation.PRESUMED_LEADER:
            return _NAMED_LIKE_LEADER
        case Situation.MAY_BE_WAITING:
            return "May be waiting behind an older key"
        case Situation.BEFORE_LIMIT:
            return f"{_NOT_OVER_LIMIT}{describe_limit(verdict, lock)}"
        case situation if verdict.kind is VerdictKind.LEAKED_LOCK:
            may_lead = situation is Situation.POSSIBLE_LEAK and lock.may_be_leader
            doubt = ", or a leader" if may_lead else ""
            return f"Over the limit{describe_limit(verdict, lock)}{doubt}"
    if sign := block.leak_sign:
        return _SIGN_TEXTS[sign]
    return "A leak, a long job or a leader" if lock.may_be_leader else "A leak or a long job"


def _list_remarks(block: Block) -> list[HolderLine]:
    """Return a lock's lesser findings, and the caveats that its row and explanation leave out."""
    verdict, lock = underlying_leak(block.finding)
    if block.finding.is_cycle:
        notes = (
            (it, [line for line in _list_remarks(it) if line.label != ALSO]) for it in block.members
        )
        return [*merge_lines(notes, len(block.members)), *block.also]
    if lock is None or not block.is_long_hold:
        return block.also  # its own paragraph has the caveats
    caveats = list(wording.list_caveats(verdict, lock))
    if not caveats:
        return block.also
    # Why a key counts as a lock matters only before a write, and `show` and `revoke` print it.
    omitted = {wording.NAME_ONLY, wording.SHORT_HOLDS_ONLY, wording.IN_CYCLE}
    omitted |= {wording.LEADER_NAME, wording.MAY_BE_WAITING}
    if lock.waits_for and not lock.waits_for.is_for_reader:  # the table of sessions shows it
        omitted.add(lock.waits_for.sentence())
    explained: tuple[type, ...] = (ShortHolds, UsualLength, SlowExpiry)
    if lock.cycle:
        explained += (Blocks,)
    omitted |= {fact.sentence() for fact in verdict.evidence if isinstance(fact, explained)}
    return [*(HolderLine("Note", text) for text in caveats if text not in omitted), *block.also]


def list_traced_locks(report: Report, *, shows_all: bool) -> Iterator[tuple[str, list[HolderLine]]]:
    """Yield each lock's name with its holder, code and fix, and then a count of the rest."""
    blocks = _list_lock_blocks(report)
    flagged_count = len(report.flagged_locks)
    groups = [[block] for block in blocks]
    if flagged_count > MAX_ROWS and not shows_all:
        groups[:flagged_count] = _select_groups(blocks[:flagged_count])
    codes = list_code_once([group[0] for group in groups])
    cautioned: set[HolderLine] = set()
    for (block, *others), code in zip(groups, codes, strict=True):
        holder = drop_repeated_cautions(block.holder, cautioned)
        also = [HolderLine(ALSO, f"{name_locks(others)}.")] if others else []
        if block.finding.lock and (holder or code):
            yield lock_title(block.finding.lock.lock), [*holder, *code, *also]
    if more := len(blocks) - sum(map(len, groups)):
        yield and_more(more, "more lock", ALL_FLAG_HINT), []
    if lines := keyless_lines(report):
        yield "Keyless leases", lines


def _select_groups(blocks: Sequence[Block]) -> list[list[Block]]:
    """Fold the locks of a family that have the same holder and code. Return MAX_ROWS at most."""
    by_cause: dict[object, list[Block]] = defaultdict(list)
    for block in blocks:
        finding = block.finding
        family = family_pattern(finding.lock.lock.name) if finding.lock else b""
        by_cause[family, tuple(block.holder + block.code)].append(block)
    groups = list(by_cause.values())
    findings = [group[0].finding for group in groups]
    first_by_line: dict[tuple[str, int] | None, int] = {}
    for index, finding in enumerate(findings):
        first_by_line.setdefault(locate_leak(finding), index)
    # Each leaking line gets a block before any gets a second, so that one bug cannot hide another.
    by_priority = [
        *first_by_line.values(),
        *(index for index, finding in enumerate(findings) if names_leaking_line(finding)),
        *(index for index, found in enumerate(findings) if _has_process(found, blocks[0].report)),
        *range(len(groups)),
    ]
    chosen = list(dict.fromkeys(by_priority))[:MAX_ROWS]
    return [groups[index] for index in sorted(chosen)]
