"""Tells a function that holds a lock for its own work from those that acquire or release it."""

from functools import lru_cache

from lockdoctor.source.by_identifier.functions import CACHE_SIZE, Function, find_function
from lockdoctor.source.by_identifier.lock_calls import Chain, Step, is_in_process, is_named
from lockdoctor.source.by_identifier.values import Use, follow_variables, read_use
from lockdoctor.source.by_identifier.vocabulary import (
    says_acquire,
    says_close,
    says_enter,
    says_only_acquire,
    says_release,
    says_run,
    split_words,
)


@lru_cache(CACHE_SIZE)
def is_wrapper(chain: Chain) -> bool:
    """Return whether the first function of a chain acquires the lock for its callers."""
    (function, call), behind = chain[0], chain[1:]
    if not function.name:
        return False
    if call is None or says_enter(function.name) or _runs_callback(chain):
        return True
    if passes_callback(chain):
        return False  # `withLock(name, work)` has released the lock when it returns
    if says_only_acquire(function.name):
        return True
    if not (is_named(call) or behind):
        return not releases(function)  # a hand-made lock
    use = read_use(call.code)
    variables = [*(target.text for target in use.targets), call.receiver_name]
    uses = [
        use,
        *follow_variables(function, variables, lambda outer_call: outer_call.creates_object),
    ]
    return any(map(_returns_lock, uses)) and not any(lock_use.is_scoped for lock_use in uses)


def _returns_lock(use: Use) -> bool:
    """Return whether a lock is returned as it is, in a new object, or by one of its own methods."""
    others = (call for call in use.calls if not call.creates_object)
    return use.is_returned and not any(
        call.find_argument(use.value) or call.has_callback for call in others
    )


def _runs_callback(chain: Chain) -> bool:
    """Return whether the first function of a chain runs its caller's code, or has it run."""
    (function, call), behind = chain[0], chain[1:]
    if "yield" in function.words:
        return True
    # A decorator gets the callback in an inner function.
    parameters = {name for inner in function.list_inner() for name in inner.parameters}
    calls = function.list_calls(lambda name: name in parameters or says_run(name))
    if any(
        (callee.receiver_name if callee.receiver else callee.name) in parameters for callee in calls
    ):
        return True
    # In `with hold("site", site):`, the caller's code is the block, and not the last argument.
    if call is None or not behind or read_use(call.code).is_scoped:
        return False
    is_passed_on = len(call.arguments) > 1 and call.arguments[-1].text in parameters
    return is_passed_on and _runs_callback(behind)


def passes_callback(chain: Chain) -> bool:
    """Return whether the first function of a chain has its work run by the call that locks."""
    call, behind = chain[0].call, chain[1:]
    return call is not None and (call.has_callback or bool(behind and _runs_callback(behind)))


def find_held_lines(chain: Chain) -> range:
    """Return the lines of a chain's first function that may run under its lock."""
    (function, call), behind = chain[0], chain[1:]
    # In `go rollup("orders")`, only `rollup` holds the lock. Its caller goes on to other jobs.
    if call is None or (behind and not is_wrapper(behind)):
        return range(0)
    end = call.code
    # Without a callback, the lock outlives the call. Sibling literals, such as handlers, lack it.
    if not passes_callback(chain):
        end = next((code for code in call.code.walk_up() if code.is_function), function.code)
    return range(call.code.line, end.node.end_point.row + 2)


def releases(function: Function) -> bool:
    return any(not is_in_process(call) for call in function.list_calls(says_release))


def find_releaser(acquirer: Function) -> Step | None:
    """Return the function in the same file as an acquiring one that releases its lock."""
    calls = Function(acquirer.file.root).list_calls(
        lambda name: says_release(name) or says_close(name)
    )
    steps = [Step(find_function(call.code), call) for call in calls if not is_in_process(call)]
    ranked = ((_rank_releaser(step, acquirer), step) for step in steps if step.function != acquirer)
    found = [(rank, step) for rank, step in ranked if rank]
    return min(found, key=lambda pair: pair[0])[1] if found else None


def _rank_releaser(step: Step, acquirer: Function) -> tuple[int, ...] | None:
    """Sort first the step that is most likely to release an acquirer's lock; None if it cannot."""
    function, call = step
    name, is_sibling = function.name, function.owner == acquirer.owner
    is_release = call is not None and says_release(call.name)
    if says_release(name) or (is_sibling and says_enter(acquirer.name) and says_close(name)):
        likelihood = 0
    elif is_release and says_close(name):
        likelihood = 1
    elif is_release and name and not function.list_calls(says_acquire):
        likelihood = 2  # such as `giveBack`
    else:
        return None
    distance = abs(function.code.start - acquirer.code.start)
    return likelihood, not is_sibling, len(split_words(name)), not is_release, distance
