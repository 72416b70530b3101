"""
The Stack lines of a lock in a cycle: where its holder's process waits in Lock.

That tells the two diagnoses apart. A deadlocked job waits inside the code that holds this lock.
Beside a leak or a long job, only unrelated requests wait.
"""

from collections.abc import Iterator, Sequence

from lockdoctor.core.evidence.process_data import LockWaiters
from lockdoctor.core.formatting import count, lower_bound
from lockdoctor.core.model.verdict import DEADLOCK_VERDICTS
from lockdoctor.core.report.code_list import MAX_STACK_FRAMES, ListedPlace
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.holder_facts import format_stack

MAX_WAITING_STACKS = 3

HOW_TO_READ = "In a deadlock, the code that holds this lock is on such a stack."


def list_lock_waits(
    lock: LockReport, places: Sequence[ListedPlace], report: Report
) -> list[LockWaiters]:
    """
    Return the stacks that wait in Lock, the longest wait first.

    Args:
        places: The lock's places in --source, if any.
    """
    if lock.verdict.kind not in DEADLOCK_VERDICTS or lock.lock.holder is None:
        return []
    lease_id = lock.lock.holder.lease_id
    dumps = [dump.counts for dump in report.processes if lease_id in dump.counts.argument_values]
    if not dumps:
        return []
    # Both jobs of a deadlock can run in one process, so narrow its stacks down to this lock's.
    waiting, creator = dumps[-1].in_lock, dumps[-1].opened_by.get(lease_id)
    waiting = [waiters for waiters in waiting if _is_under_lock(waiters, places)] or waiting
    waiting = [waiters for waiters in waiting if creator in waiters.numbers] or waiting
    return sorted(waiting, key=lambda waiters: -waiters.wait.at_least_s)


def describe_lock_waits(waiting: Sequence[LockWaiters]) -> Iterator[str]:
    """Yield a text for each of the first few stacks that wait in Lock."""
    shown = waiting[:MAX_WAITING_STACKS]
    for waiters in shown:
        remarks = [_describe_wait(waiters)]
        if waiters is shown[-1]:
            hidden = len(waiting) - len(shown)
            remarks += [f"{count(hidden, 'more stack')}."] if hidden else []
            remarks.append(HOW_TO_READ)
        stack = format_stack(waiters.frames[:MAX_STACK_FRAMES])
        yield f"Lock < {stack}\n{' '.join(remarks)}"


def _is_under_lock(waiters: LockWaiters, places: Sequence[ListedPlace]) -> bool:
    return any(
        frame.line in place.held_lines and frame.file == place.file.rpartition("/")[2]
        for frame in waiters.frames
        for place in places
    )


def _describe_wait(waiters: LockWaiters) -> str:
    text = f"{count(waiters.goroutines, 'goroutine waits', 'goroutines wait')} in Lock there"
    if not waiters.wait.at_least_s:
        return f"{text}."
    which = " one" if waiters.goroutines > 1 else ""
    return f"{text},{which} for {lower_bound(waiters.wait.at_least_s)}."
