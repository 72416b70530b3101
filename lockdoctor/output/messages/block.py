"""
Combine a finding with its holder, its code location and its next steps into one *block*.

The terminal, the `revoke` prompt, emails and web pages all render the same block, so they cannot
disagree. Its parts are computed lazily, because a report can have thousands of findings.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.evidence.code import StillRunning
from lockdoctor.core.formatting import count
from lockdoctor.core.locks.hand_made import possible_queue_of
from lockdoctor.core.locks.locks import Seniority
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import Finding, LockReport, count_covered_locks
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import select_traced_keys
from lockdoctor.output.messages.clients import HolderLine
from lockdoctor.output.messages.code_lines import (
    Fixable,
    code_lines,
    find_code_answer,
)
from lockdoctor.output.messages.findings import (
    KEPT_ALIVE,
    MAX_LISTED,
    NAME_ONLY,
    SHORT_HOLDS_ONLY,
    brief_title,
    cycle_lines,
    describe_state,
    find_leaking_lease,
    finding_headline,
    finding_status,
    finding_text,
    is_shown_in_row,
    join_names,
    list_caveats,
    list_look_alikes,
    underlying_leak,
)
from lockdoctor.output.messages.holder import (
    HOLDER,
    NOT_READ,
    describe_own_waiters,
    describe_source_gaps,
    find_holding_client,
    has_exited,
    has_searched,
    holder_lines,
    is_holder_known,
    keepalive_process_lines,
)
from lockdoctor.output.messages.steps import Situation, Step, classify_finding, finding_steps
from lockdoctor.output.status import lock_status, main_verdict

MAX_UNFOLDED = 3
"""With more findings than this, locks of the same family and status share one block."""


class Block(Struct, frozen=True, dict=True):
    """Everything that a report says about one lock, or about a finding that has no lock."""

    finding: Finding
    report: Report
    alike: Sequence[Finding] = ()
    """Findings on other locks that share this block. The block lists only their names."""
    is_one_session: bool = False
    """Whether one session holds all the block's locks. If not, they are grouped by status."""
    has_holder_column: bool = False
    """Whether the table has a HOLDER column, so that the block need not name the process."""

    @classmethod
    def of_lock(cls, lock: LockReport, report: Report) -> Block:
        """Return the block of any lock, with or without a finding."""
        return cls(Finding(main_verdict(lock), lock), report)

    @cached_property
    def holder(self) -> list[HolderLine]:
        """The Holder lines; empty if the process is unknown and no search was made."""
        return holder_lines(self.finding, self.report)

    @cached_property
    def brief_holder(self) -> list[HolderLine]:
        """A shorter form of `holder`, for a screen that shows several locks."""
        lock = self.finding.lock
        if self.has_holder_column and lock and find_holding_client(lock, self.report):
            waiters = describe_own_waiters(lock, self.report)
            return [HolderLine(HOLDER, waiters)] if waiters else []
        return holder_lines(self.finding, self.report, is_brief=True)

    @cached_property
    def code(self) -> list[HolderLine]:
        """The Code and Fix lines."""
        return code_lines(underlying_leak(self.finding), self.report)

    @cached_property
    def brief_code(self) -> list[HolderLine]:
        """A shorter form of `code`, for a screen that shows several locks."""
        return code_lines(underlying_leak(self.finding), self.report, is_brief=True)

    @cached_property
    def steps(self) -> list[Step]:
        """Up to three next steps."""
        return finding_steps(self.finding, self.report)

    @property
    def needs_hedge(self) -> bool:
        """
        Whether to add that the holder may be a long job or a leader.

        That is unnecessary if the Code line names the leak, or says that the holder is still
        running.
        """
        return not isinstance(find_code_answer(self.finding), Fixable | StillRunning)

    @property
    def findings(self) -> list[Finding]:
        """The block's own finding, followed by those in `alike`."""
        return [self.finding, *self.alike]

    @cached_property
    def is_plain(self) -> bool:
        """
        Whether the block can be merged with similar blocks into one message.

        That is the case if the report has several flagged locks, and this block has nothing of its
        own to add, such as a caveat or a second finding.
        """
        if not (len(self.report.flagged_locks) > 1 and is_shown_in_row(self.finding)):
            return False
        if self.is_one_session and self.alike:
            return False
        holders = (replace(self, finding=other, alike=()).brief_holder for other in self.alike)
        if self.brief_holder and any(lines != self.brief_holder for lines in holders):
            return False
        return not (self._caveats or self._lesser_findings)

    @property
    def repeats_rows(self) -> bool:
        """Whether the block would only repeat what the table already shows."""
        if self.brief_holder or self.code:
            return False
        if self.finding.verdict.kind is VerdictKind.LONG_TTL:
            return not self.finding.blocked_waiters
        return self.is_plain and not self.contrast

    @property
    def contrast(self) -> str:
        """The sentence that compares the hold with the usual short holds; "" if not applicable."""
        lock = self.finding.lock
        return (
            lock.short_holds.sentence() if lock and lock.short_holds and lock.is_much_longer else ""
        )

    @cached_property
    def possibly_healthy_locks(self) -> list[LockReport]:
        """
        The block's locks that may be healthy after all, such as long jobs or leaders.

        Empty if a Code line or the comparison with short holds already gives better evidence.
        """
        if self.contrast or not self.needs_hedge:
            return []
        # The locks of one session can be in different situations, so check each of them. In any
        # other block, the first lock is representative of the rest.
        if self.is_one_session:
            hedged = [
                one for one in self.findings if classify_finding(one) is Situation.POSSIBLE_LEAK
            ]
        else:
            hedged = (
                self.findings if classify_finding(self.finding) is Situation.POSSIBLE_LEAK else []
            )
        return [finding.lock for finding in hedged if finding.lock]

    @cached_property
    def _look_alikes(self) -> str:
        return list_look_alikes(self.possibly_healthy_locks)

    @property
    def _caveats(self) -> list[str]:
        verdict, lock = underlying_leak(self.finding)
        # Omit the caveats that explain why a key counts as a lock. They matter only before a write,
        # and `show` and `revoke` print them.
        omitted = {NAME_ONLY, SHORT_HOLDS_ONLY, self.contrast}
        return [text for text in list_caveats(verdict, lock) if text not in omitted] if lock else []

    @property
    def _lesser_findings(self) -> list[Finding]:
        verdict, lock = self.finding
        return [
            Finding(other, lock)
            for other in (lock.verdicts if lock else ())
            if other.is_finding and other not in (verdict, underlying_leak(self.finding).verdict)
            if underlying_leak(Finding(other, lock)).verdict is not verdict
            # Skip the long-TTL finding of a stuck hold, whose main sentence already says when the
            # lease expires.
            if not (other.kind is VerdictKind.LONG_TTL and lock and lock.slow_expiry)
        ]

    @property
    def also(self) -> list[HolderLine]:
        """The "Also" lines: the lock's other findings, and the other locks in this block."""
        texts = [finding_headline(other, self.report) for other in self._lesser_findings]
        if self.alike and not self.is_plain:
            titles = [brief_title(other.lock) for other in self.alike[:MAX_LISTED] if other.lock]
            names = join_names(titles, len(self.alike))
            texts.append(f"the same session holds {names}." if self.is_one_session else f"{names}.")
        return [HolderLine("Also", text) for text in texts]

    def describe(self, *, is_brief: bool = False, with_hedge: bool = True) -> str:
        """Say what is wrong. A deadlock adds a line for each of its sessions."""
        verdict, lock = underlying_leak(self.finding)
        if not (is_brief and lock and is_shown_in_row(self.finding)):
            with_hedge = with_hedge and self.needs_hedge
            text = finding_text(self.finding, self.report, with_hedge=with_hedge)
            return "\n".join([text, *cycle_lines(self.finding.verdict)])
        subject, pronoun = f"{brief_title(lock)} is", "It"
        if self.is_plain and self.alike:
            subject, pronoun = f"{self._lock_names} are", "Each"
        state = describe_state(verdict, lock, self.report)
        if pronoun == "Each" and state == KEPT_ALIVE and not self.contrast:
            state += ", so they will not expire"
        sentences = [f"{subject} {state}."]
        if self.contrast:
            sentences.append(self.contrast.replace("It", pronoun))
        if with_hedge and self._look_alikes:
            sentences.append(f"{pronoun} may be {self._look_alikes}.")
        return " ".join([*sentences, *self._caveats])

    @cached_property
    def _lock_names(self) -> str:
        """The subject of a merged message: "5 locks" if that is unambiguous, or their names."""
        locks = [finding.lock for finding in self.findings if finding.lock]
        word = lock_status(locks[0])
        listed = [lock for lock in self.report.flagged_locks if lock_status(lock) == word]
        if len(locks) == len(listed):
            return count(len(locks), "lock")
        # The earlier locks with this status have their own blocks, so these are the "other" locks.
        if self.repeats_rows and locks[0] is listed[-len(locks) :][0]:
            return count(len(locks), "other lock")
        return join_names(list(map(brief_title, locks[:MAX_LISTED])), len(locks))


def merge_plain_blocks(blocks: Sequence[Block]) -> list[Block]:
    """Merge the blocks that would say the same thing about their locks. See `Block.is_plain`."""
    groups: dict[object, list[Block]] = defaultdict(list)
    for block in blocks:
        verdict, lock = underlying_leak(block.finding)
        key: object = id(block)
        if lock and block.is_plain:
            state = block.finding.verdict.severity, describe_state(verdict, lock, block.report)
            lines = *block.brief_holder, *block.brief_code
            key = state, lines, block.contrast, bool(block.possibly_healthy_locks)
        groups[key].append(block)
    merged = []
    for first, *others in groups.values():
        alike = [*first.alike, *(finding for other in others for finding in other.findings)]
        merged.append(replace(first, alike=alike, is_one_session=False) if others else first)
    return merged


def list_blocks(report: Report) -> list[Block]:
    """Return a block for each lock with findings and each finding without a lock, worst first."""
    return [Block(finding, report) for finding in _worst_of_each_lock(report)]


def fold_blocks(report: Report) -> list[Block]:
    """Like `list_blocks`, but with one block for all locks of a session or of a large family."""
    by_session: dict[object, list[Finding]] = defaultdict(list)
    for index, finding in enumerate(_worst_of_each_lock(report)):
        by_session[find_leaking_lease(finding) or (index,)].append(finding)
    groups: dict[object, list[list[Finding]]] = defaultdict(list)
    for index, findings in enumerate(by_session.values()):
        verdict, lock = findings[0]
        key: object = index
        if lock and lock.lock.seniority is not Seniority.NONE:
            key = possible_queue_of(lock.lock.name), finding_status(findings[0])
        elif lock and len(findings) == 1 and len(by_session) > MAX_UNFOLDED:
            state = finding_status(findings[0]), verdict.severity, verdict.confidence
            facts = lock.max_hold_s, lock.is_much_longer, describe_state(verdict, lock, report)
            # A block shows the code and the holder of its first lock only. So group locks only if
            # they have the same code, and if their holders were either all found or all not found.
            is_found = has_searched(report) and find_holding_client(lock, report) is not None
            cause = is_found, find_code_answer(findings[0])
            key = family_pattern(lock.lock.name), state, facts, cause, is_shown_in_row(findings[0])
        groups[key].append(findings)
    blocks = []
    for sessions in groups.values():
        first, *alike = (finding for findings in sessions for finding in findings)
        blocks.append(Block(first, report, alike, is_one_session=len(sessions) == 1))
    return blocks


def _worst_of_each_lock(report: Report) -> list[Finding]:
    worst: dict[int, Finding] = {}
    for finding in report.located_findings:
        worst.setdefault(id(finding.lock or finding), finding)
    return list(worst.values())


def unflagged_lines(report: Report) -> list[HolderLine]:
    """Return the Holder and Code lines for locks without a finding, then any source failures."""
    lines: list[HolderLine] = []
    for block in islice(_list_unflagged_blocks(report), MAX_UNFOLDED):
        first, *rest = *block.holder, *block.code
        if block.finding.lock and report.lock_count > 1:
            first = first._replace(text=f"{brief_title(block.finding.lock)}: {first.text}")
        lines += first, *rest
    return lines + source_lines(report)


def unknown_key_lines(report: Report, *, has_holder_column: bool) -> list[HolderLine]:
    """Return the --local and --source results for keys of unknown kind."""
    keys = select_traced_keys(report.unknown_rows, report.possible_locks)
    by_line: dict[HolderLine, list[str]] = defaultdict(list)
    for key in keys:
        block = Block(Finding(key.verdict, key), report, has_holder_column=has_holder_column)
        for line in (*block.brief_holder, *block.brief_code):
            by_line[line].append(brief_title(key))
    key_count = count_covered_locks(report.unknown_rows or report.possible_locks)
    return [
        line
        if len(titles) == key_count or line.is_command
        else line._replace(text=f"{join_names(titles)}: {line.text}")
        for line, titles in by_line.items()
    ]


def _list_unflagged_blocks(report: Report) -> Iterator[Block]:
    """Yield blocks for locks without a finding whose holder has exited or was searched for."""
    is_searched = has_searched(report)
    # Expanding groups of equivalent locks is expensive. It is needed only if the holders' processes
    # may be known, because those can differ within a group.
    locks = (
        report.recognized_locks if is_searched or report.seen_holders else report.recognized_groups
    )
    for lock in locks:
        if lock.has_finding or (report.located_findings and not has_exited(lock)):
            continue
        block = Block.of_lock(lock, report)
        is_remembered = lock.lock.holder and lock.lock.holder.lease_id in report.seen_holders
        if is_remembered and not is_searched and lock.verdict.kind is VerdictKind.HEALTHY:
            continue
        is_known = has_exited(lock) or is_holder_known(block.finding, report)
        is_missed = is_searched and report.lock_count == 1
        if ((is_known or is_missed) and block.holder) or block.code:
            yield block


def source_lines(report: Report) -> list[HolderLine]:
    """Return lines that name the owners of unflagged keyless leases, and any unreadable sources."""
    lines = []
    if not any(verdict.is_finding for verdict in report.session_verdicts):
        keyless = [session.trace.lease_id for session in report.sessions]
        is_only = len(keyless) == 1 and not report.lock_groups  # as with `show LEASE`
        lines = keepalive_process_lines(report, keyless, is_leak=is_only)
    return lines + [HolderLine(NOT_READ, problem) for problem in describe_source_gaps(report)]
