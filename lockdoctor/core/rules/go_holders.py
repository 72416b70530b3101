"""
Choose the goroutine that has a Go mutex, and the fact about its hold.

A metrics ticker, `main` and a library's keeper can all reach a lock that they do not hold. A wrong
fact costs far more than none, so a goroutine counts only if it is likely to release the lock.
"""

from collections import Counter

from msgspec.structs import replace

from lockdoctor.core.evidence.goroutines import MAIN_GOROUTINE, End, MutexRead, Path, Worker
from lockdoctor.core.evidence.holder_state import (
    MIN_HANG_S,
    MIN_SHOWN_WAIT_S,
    HolderFact,
    HolderState,
    StartedGroup,
)
from lockdoctor.core.evidence.waits import WAITS_FOR_GOROUTINES


def describe_holder(read: MutexRead) -> HolderState | None:
    """Return what is known of a hold. Finding no goroutine never shows that it was dropped."""
    # A lock helper's goroutine waits for Done too, and goes on waiting if its caller leaks.
    is_in_use = read.is_watched and (read.is_maker_alive or read.mutex.has_key_with_value)
    if read.is_collected and not is_in_use:
        return HolderState(fact=HolderFact.SESSION_DROPPED)
    if worker := choose_holder(read):
        return _recall(_describe_work(worker), read.mutex.recent)
    if read.has_text is False and may_have_dropped_mutex(read):
        return HolderState(fact=HolderFact.MUTEX_DROPPED)
    return None


def choose_holder(read: MutexRead) -> Worker | None:
    """Return the one goroutine with the best claim to a lock."""
    claims = list_claims(read)
    best = [path for path in claims if _rank(path) == min(map(_rank, claims))]
    if not best or any(not path.is_private or path.worker.id != best[0].worker.id for path in best):
        return None
    worker = best[0].worker
    return worker if worker.stack or _is_maker(worker, read) else None


def list_claims(read: MutexRead) -> list[Path]:
    """Return the paths that can show who has a lock."""

    def is_claim(path: Path) -> bool:
        worker = path.worker
        # A request that passes by is new. A lock helper waits for Done while its caller works.
        if worker.is_new or worker.is_dependency or (worker.awaits_done and not worker.has_run):
            return False
        if path.end is End.SESSION and _is_shared(read):
            return False
        # On the CPU, any word may be live, so any path may be the holder's.
        is_own = path.end is not End.SESSION and (path.is_deferred or path.is_on_stack)
        is_likely = path.is_private is not False and (is_own or _is_maker(worker, read))
        return is_likely or not worker.stack

    return list(filter(is_claim, read.paths or ()))


def _rank(path: Path) -> tuple[int, ...]:
    if not path.worker.stack:
        return ()
    return path.end is End.SESSION, path.wrappers, not path.is_deferred


def _is_shared(read: MutexRead) -> bool:
    """Return whether a session outlives any one job, so that having it says nothing of a lock."""
    mutex = read.mutex
    return read.maker_id == MAIN_GOROUTINE or mutex.has_key_with_value or mutex.is_session_reused


def _is_maker(worker: Worker, read: MutexRead) -> bool:
    return worker.id == read.maker_id and not _is_shared(read)


def may_have_dropped_mutex(read: MutexRead) -> bool:
    """Return whether a lock is dropped if its key's text is gone."""
    if read.paths is None or not read.mutex.is_session_reused:
        return False
    # A job that closes its own session needs no Mutex, because Close releases all its locks.
    will_close = read.is_maker_on_cpu or any(
        path.is_deferred and path.worker.id == read.maker_id for path in read.paths
    )
    has_key = any(path.end is not End.SESSION and path.worker.stack for path in read.paths)
    return not has_key and (read.maker_id == MAIN_GOROUTINE or not will_close)


def _describe_work(worker: Worker) -> HolderState:
    if worker.is_in_lock:
        return HolderState(fact=HolderFact.WAITS_FOR_LOCK, stack=worker.stack)
    if worker.has_run:
        return HolderState(fact=HolderFact.RAN, stack=worker.stack, timer_s=worker.timer_s)
    # Its children may do the work, as with an errgroup. Or they only send heartbeats.
    started = [child for child in worker.started if child.has_run or not child.awaits_done]
    is_followed = worker.wait in WAITS_FOR_GOROUTINES
    groups = Counter(
        ("" if child.has_run else child.wait, child.stack[:1], child.has_run)
        for child in started
        if is_followed or child.has_run
    )
    # A healthy pipeline has a blocked sender too, so what it waits for in the end comes first.
    ranked = sorted(groups.most_common(), key=lambda group: group[0][0] in WAITS_FOR_GOROUTINES)
    return HolderState(
        fact=HolderFact.WAITING if worker.wait or worker.waited_s >= MIN_SHOWN_WAIT_S else None,
        stack=worker.stack,
        waited_s=worker.waited_s,
        may_have_busy_children=any(child.waited_s < MIN_HANG_S for child in started),
        wait=worker.wait,
        timer_s=worker.timer_s,
        started=tuple(StartedGroup(number, *group) for group, number in ranked),
        has_more_started=worker.has_more_started,
        run_count=sum(one.run_count for one in (worker, *started)),
    )


def _recall(state: HolderState, recent: HolderState | None) -> HolderState:
    """Repeat a recent run's fact, if this run looked too briefly to know a wait or a run."""
    if recent is None or state.fact not in {HolderFact.WAITING, None}:
        return state
    if state.waited_s >= MIN_SHOWN_WAIT_S:
        return state
    if recent.fact is HolderFact.RAN:
        return HolderState(
            fact=recent.fact, stack=state.stack, timer_s=state.timer_s, age_s=recent.age_s
        )
    # A slow loop is at the same line again, but in another wait.
    is_same_wait = (recent.stack, recent.run_count) == (state.stack[:1], state.run_count)
    if recent.waited_s >= MIN_SHOWN_WAIT_S and is_same_wait:
        return replace(recent, stack=state.stack, timer_s=state.timer_s)
    return state
