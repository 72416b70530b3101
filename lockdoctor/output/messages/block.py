"""
Combine a finding with its holder, its code location and its next steps into one *block*.

The terminal, the `revoke` prompt, emails and web pages all render the same block, so they cannot
disagree. Its parts are computed lazily, because a report can have thousands of findings.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from itertools import islice

from msgspec import Struct

from lockdoctor.core.formatting import and_more
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import Finding, LockReport, count_covered_locks
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import select_traced_keys
from lockdoctor.output.messages.clients import HolderLine
from lockdoctor.output.messages.code_lines import (
    Fixable,
    code_lines,
    find_code_answer,
    list_lines,
    state_lines,
)
from lockdoctor.output.messages.finding_steps import finding_steps, list_cycle_steps
from lockdoctor.output.messages.findings import (
    brief_title,
    cycle_lines,
    find_own_finding,
    finding_headline,
    finding_text,
    name_some,
    underlying_leak,
)
from lockdoctor.output.messages.groups import explain_own_hold
from lockdoctor.output.messages.holder import (
    NOT_READ,
    describe_source_gaps,
    has_candidates,
    has_exited,
    has_searched,
    holder_lines,
    is_holder_known,
    keepalive_process_lines,
)
from lockdoctor.output.messages.situations import (
    UNPROVEN,
    Situation,
    classify_finding,
)
from lockdoctor.output.messages.steps import Step
from lockdoctor.output.rows import MAX_ROWS
from lockdoctor.output.status import main_verdict

MAX_UNFOLDED = 3
"""How many locks without a finding get their Holder and Code lines."""

ALSO, NOTE = "Also", "Note"


class Block(Struct, frozen=True, dict=True):
    """Everything that a report says about one lock, or about a finding that has no lock."""

    finding: Finding
    report: Report
    is_one_lock: bool = False
    """Whether to leave out the other locks of a cycle."""

    @classmethod
    def of_lock(cls, lock: LockReport, report: Report) -> Block:
        """Return the block of any lock, with or without a finding."""
        return cls(Finding(main_verdict(lock), lock), report, is_one_lock=True)

    @property
    def cycle_locks(self) -> list[LockReport]:
        """The locks that the steps are for, if the finding is about a cycle or one of its holds."""
        lock, cycle = self.finding.lock, self.finding.cycle
        if lock is None or cycle is None:
            return []
        if self.finding.is_cycle and not self.is_one_lock:
            return self.report.cycles[cycle.first_lock]
        return [lock]

    @cached_property
    def members(self) -> list[Block]:
        """The blocks that a cycle's locks would have without it; empty for any other finding."""
        locks = self.cycle_locks if self.finding.is_cycle else []
        return [Block(find_own_finding(lock), self.report) for lock in locks]

    @cached_property
    def holder(self) -> list[HolderLine]:
        """The Holder lines; empty if the process is unknown and no search was made."""
        if self.finding.is_cycle:
            return merge_lines(
                ((member, member.holder) for member in self.members), len(self.members)
            )
        return holder_lines(self.finding, self.report)

    @cached_property
    def code(self) -> list[HolderLine]:
        """The State, Code, Stack and Fix lines."""
        if self.finding.is_cycle:
            return merge_lines(
                ((member, member.code) for member in self.members), len(self.members)
            )
        finding = underlying_leak(self.finding)
        return [*state_lines(finding.lock, self.report), *code_lines(finding, self.report)]

    @cached_property
    def steps(self) -> list[Step]:
        """Up to four next steps."""
        if cycle := self.finding.cycle:
            return list_cycle_steps(self.cycle_locks, cycle, self.report)
        return finding_steps(self.finding, self.report)

    @cached_property
    def situation(self) -> Situation:
        return classify_finding(self.finding)

    @property
    def is_unproven(self) -> bool:
        """Whether the hold has neither a proof of a leak nor an excuse, so the user must check."""
        return self.situation in UNPROVEN

    @property
    def is_log_next(self) -> bool:
        """Whether the holder is known, and its log is the next way to tell a leak from a job."""
        return self.is_unproven and is_holder_known(self.finding, self.report)

    @property
    def needs_hedge(self) -> bool:
        """
        Whether to add that the holder may be a long job or a leader.

        That is unnecessary if the Code line names the leak.
        """
        return self.finding.is_cycle or not isinstance(find_code_answer(self.finding), Fixable)

    @property
    def _lesser_findings(self) -> list[Finding]:
        verdict, lock = self.finding
        return [
            Finding(other, lock)
            for other in (lock.verdicts if lock else ())
            if other is not verdict and other.is_finding
            if other not in (verdict, underlying_leak(self.finding).verdict)
            if underlying_leak(Finding(other, lock)).verdict is not verdict
            if not Finding(other, lock).cycle  # the cycle's block explains those
            # Skip the long-TTL finding of a stuck hold, whose main sentence already says when the
            # lease expires.
            if not (other.kind is VerdictKind.LONG_TTL and lock and lock.slow_expiry)
        ]

    @property
    def also(self) -> list[HolderLine]:
        """The "Also" lines: the lock's other findings."""
        return [
            HolderLine(ALSO, finding_headline(other, self.report))
            for other in self._lesser_findings
        ]

    def describe(self) -> str:
        """Say what is wrong. A deadlock adds a line for each of its sessions."""
        text = finding_text(self.finding, self.report, with_hedge=self.needs_hedge)
        return "\n".join([text, *cycle_lines(self.finding.verdict)])


def list_blocks(report: Report) -> list[Block]:
    """Return a block for each cycle, each other lock and each finding without one, worst first."""
    worst: dict[int, Finding] = {}
    for finding in list_separate_findings(report):
        worst.setdefault(id(finding.lock or finding), finding)
    return [Block(finding, report) for finding in worst.values()]


def list_separate_findings(report: Report) -> Sequence[Finding]:
    """Return the findings, except those on the holds in a cycle, which its block explains."""
    if not report.cycles:
        return report.located_findings
    return [finding for finding in report.located_findings if not finding.is_part_of_cycle]


def explain_cycle(members: Sequence[Block]) -> list[HolderLine]:
    """Return a line for each thing that is known of some holds in a cycle."""
    texts = (
        (member, explain_own_hold(member.finding.lock)) for member in members if member.finding.lock
    )
    return merge_lines(((member, [HolderLine(NOTE, text)]) for member, text in texts if text), 0)


def merge_lines(
    details: Iterable[tuple[Block, Sequence[HolderLine]]], lock_count: int
) -> list[HolderLine]:
    """Return each line of several blocks once. It names its locks, unless it applies to all."""
    by_line: dict[HolderLine, list[LockReport]] = defaultdict(list)
    for block, lines in details:
        for line in lines:
            by_line[line] += filter(None, [block.finding.lock])
    merged = [
        line
        if len(locks) == lock_count or line.is_command
        else line.about(name_some(locks, brief_title, MAX_ROWS))
        for line, locks in islice(by_line.items(), MAX_ROWS)
    ]
    if more := len(by_line) - len(merged):
        merged.append(HolderLine(ALSO, and_more(more, "more line", "`show LOCK` has them")))
    return merged


def unflagged_lines(report: Report) -> list[HolderLine]:
    """Return the Holder and Code lines of the first few locks that have no finding."""
    blocks = islice(_list_unflagged_blocks(report), MAX_UNFOLDED)
    return merge_lines(
        ((block, [*block.holder, *block.code]) for block in blocks), report.lock_count
    )


def unknown_key_lines(report: Report) -> list[HolderLine]:
    """Return the --local and --source results for keys of unknown kind."""
    keys = select_traced_keys(report.unknown_rows, report.possible_locks)
    blocks = (Block(Finding(key.verdict, key), report) for key in keys)
    key_count = count_covered_locks(report.unknown_rows or report.possible_locks)
    return merge_lines(((block, [*block.holder, *block.code]) for block in blocks), key_count)


def _list_unflagged_blocks(report: Report) -> Iterator[Block]:
    """Yield blocks for locks without a finding whose holder has exited or was searched for."""
    is_searched = has_searched(report)
    # Expanding groups of equivalent locks is expensive. It is needed only if the holders' processes
    # may be known, because those can differ within a group.
    locks = (
        report.recognized_locks if is_searched or report.seen_holders else report.recognized_groups
    )
    for lock in locks:
        if lock.has_finding or (report.located_findings and not has_exited(lock, report)):
            continue
        block = Block.of_lock(lock, report)
        is_remembered = lock.lock.holder and lock.lock.holder.lease_id in report.seen_holders
        if is_remembered and not is_searched and lock.verdict.kind is VerdictKind.HEALTHY:
            continue
        is_known = has_exited(lock, report) or is_holder_known(block.finding, report)
        is_missed = is_searched and (
            report.lock_count == 1 or has_candidates(block.finding, report)
        )
        if ((is_known or is_missed) and block.holder) or block.code:
            yield block


def source_lines(report: Report) -> list[HolderLine]:
    """Return lines that name the owners of unflagged keyless leases, and any unreadable sources."""
    return keyless_lines(report) + unread_lines(report)


def keyless_lines(report: Report) -> list[HolderLine]:
    """Return the Holder and Code lines for keyless leases that are not a finding."""
    if any(verdict.is_finding for verdict in report.session_verdicts):
        return []
    is_only = len(report.sessions) == 1 and not report.lock_groups  # as with `show LEASE`
    lines = keepalive_process_lines(report, report.sessions[0].verdict if is_only else None)
    return lines + list_lines(report.session_code, report.source_root) if lines else lines


def unread_lines(report: Report) -> list[HolderLine]:
    """Return a line for each process, dump, capture or log that could not be read."""
    return [HolderLine(NOT_READ, problem) for problem in describe_source_gaps(report)]
