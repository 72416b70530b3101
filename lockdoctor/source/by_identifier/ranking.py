"""Ranks the functions that a lock's name reaches, and turns them into places of a `Code` list."""

from collections.abc import Sequence

from msgspec.structs import replace

from lockdoctor.core.report.code_list import (
    MAX_DETAILED_PLACES,
    MAX_SCAN_PLACES,
    IdentifierPlaces,
    ListedPlace,
    Role,
)
from lockdoctor.source.by_identifier.acquirers import Acquirer
from lockdoctor.source.by_identifier.lock_calls import Chain, Step
from lockdoctor.source.by_identifier.project import count_shared_directories
from lockdoctor.source.by_identifier.roles import (
    find_held_lines,
    find_releaser,
    is_wrapper,
    passes_callback,
    releases,
)
from lockdoctor.source.by_identifier.spelling import Name, has_placeholder, list_lookup_keys


def list_places(acquirers: Sequence[Acquirer], name: Name) -> IdentifierPlaces:
    """Return the holders of a lock and their helpers, from its ranked acquirers."""
    own, holders = list(acquirers), list[ListedPlace]()
    if acquirers[0].is_on_etcd:
        own = [acquirer for acquirer in acquirers if acquirer.is_on_etcd]
        rest = [acquirer for acquirer in acquirers if not acquirer.is_on_etcd]
        # A write with a lease stays among the holders, since it may be a hand-made lock.
        holders = _list_holders([acquirer for acquirer in rest if acquirer.is_hand_made], name)
        others = _list_holders([acquirer for acquirer in rest if not acquirer.is_hand_made], name)
        holders += [replace(place, role=Role.OTHER_BACK_END) for place in others]
    holders = [*_list_holders(own, name), *holders]
    listed = {place.function_id for place in holders}
    helpers = [place for place in _list_helpers(own) if place.function_id not in listed]
    return IdentifierPlaces(holders, helpers, acquirers[0].reached_bytes)


def list_users(users: Sequence[Acquirer], helper: Chain, reached_bytes: int) -> IdentifierPlaces:
    """List the callers of a helper that can acquire any lock, the helper, and its releaser."""
    holders = [
        _list_holder(user.chain, f"may acquire it through {user.call.name}", reached_bytes)
        for user in users
    ]
    helpers = [_list(helper[0], "may acquire it")]
    helpers += map(_list, filter(None, [find_releaser(helper[-1].function)]))
    return IdentifierPlaces(holders, helpers, reached_bytes)


def may_be_helper(acquirer: Acquirer) -> bool:
    """Return whether a function may lock for its callers, who know the rest of the name."""
    if not (acquirer.passed and acquirer.function.parameters):
        return False
    return is_wrapper(acquirer.chain) or not (releases(acquirer.function) or acquirer.is_scoped)


def rank_acquirers(found: Sequence[Acquirer], name: Name, scripts: Sequence[str]) -> list[Acquirer]:
    """
    Return the acquirers that fit the name best, and first those in the holder's program.

    Args:
        scripts: The files that may be the script or the main class of the holder's process.
    """
    if not found:
        return []
    # A namespace comes first in a name, so the part that reaches farthest says the most.
    best = max(acquirer.reach for acquirer in found)

    def fits(acquirer: Acquirer) -> bool:
        # But that part can be an ID such as `default`, so what spells the rest stays in the list.
        is_close = name.lacks_only_an_id(acquirer.passed) and not acquirer.is_hand_made
        return max(acquirer.spelled) == best[0] or is_close

    def rank(acquirer: Acquirer) -> tuple[object, ...]:
        function, path = acquirer.function, acquirer.function.file.path
        return (
            acquirer.reach != best,
            _suggests_another_name(acquirer, name),
            not acquirer.is_on_etcd,
            is_wrapper(acquirer.chain),
            not acquirer.passed,
            -max((count_shared_directories(path, script) for script in scripts), default=0),
            path not in scripts,
            function.is_constructor or function.is_top_level,  # it may only create the lock
            acquirer.hops,
            path,
            acquirer.call.code.start,
        )

    return sorted(filter(fits, found), key=rank)


def _suggests_another_name(acquirer: Acquirer, name: Name) -> bool:
    """Return whether an argument speaks against a name, as `KEYS["users"]` does for /bills/7."""
    argument = acquirer.argument
    if argument is None:
        return False
    if not argument.is_string or has_placeholder(argument.source):
        return any(map(name.is_ruled_out_by, list_lookup_keys(argument.source)))
    # `lock("/bills")` lacks the name's end, but a helper can add it, as in `hold("bills", id)`.
    may_be_joined = acquirer.behind and len(acquirer.call.arguments) > 1
    return not (may_be_joined or name.ends_with(acquirer.spelled))


def _list_holders(acquirers: Sequence[Acquirer], name: Name) -> list[ListedPlace]:
    """List the functions that do the work under the lock, and then those that only name it."""
    if not acquirers:
        return []
    best = acquirers[0]
    ranked = {acquirer.function for acquirer in acquirers}
    called = {function for acquirer in acquirers for function, _ in acquirer.behind}
    workers: list[ListedPlace] = []
    callers: list[ListedPlace] = []
    wrappers: list[ListedPlace] = []
    for acquirer in acquirers:
        reached = acquirer.reached_bytes
        place = _list_holder(acquirer.chain, _describe(acquirer, best, name), reached)
        inner = _find_inner_workers(acquirer)
        workers += [
            _list_holder(acquirer.behind[at:], "", reached)
            for at in reversed(range(len(inner)))
            if inner[at].function not in ranked
        ]
        if not (acquirer.function in called and is_wrapper(acquirer.chain)):
            (callers if inner else workers).append(place)
        elif name.is_own(acquirer.passed) and max(best.spelled) in acquirer.passed:
            wrappers.append(place)  # such as `lockInvoice(id)`, which is for this lock alone
    places = list(dict.fromkeys([*workers, *callers]))
    # Such a wrapper may leak for all its callers, so a scan must show it.
    places[MAX_SCAN_PLACES - 1 : MAX_SCAN_PLACES - 1] = wrappers
    # Wrappers can call each other in a circle.
    return places or [_list_holder(best.chain, "", best.reached_bytes)]


def _find_inner_workers(acquirer: Acquirer) -> Chain:
    """Return the steps before the first wrapper: in `main() { run("/locks/a") }`, that of `run`."""
    behind = acquirer.behind
    if behind and acquirer.call.creates_object and not releases(behind[0].function):
        return ()  # the object keeps the lock for its creator
    wrappers = (at for at in range(len(behind)) if is_wrapper(behind[at:]))
    return behind[: next(wrappers, None)]


def _describe(acquirer: Acquirer, best: Acquirer, name: Name) -> str:
    if acquirer.argument is None:
        return f"calls {acquirer.call.name}"
    fits_best = acquirer.reach == best.reach and name.is_own(acquirer.passed)
    is_certain = fits_best and not _suggests_another_name(acquirer, name)
    return f"{'passes' if is_certain else 'may pass'} the name to {acquirer.call.name}"


def _list_helpers(acquirers: Sequence[Acquirer]) -> list[ListedPlace]:
    """List the functions that acquire and release for the first acquirer, and then all others."""
    first = acquirers[0]
    steps = list(first.behind[-1:])
    # A function such as `start` can keep its lock for another, such as `stop`.
    if first.behind or not (releases(first.function) or first.is_scoped):
        steps += filter(None, [find_releaser(first.chain[-1].function)])
    steps += [
        step for acquirer in acquirers[:MAX_DETAILED_PLACES] for step in reversed(acquirer.behind)
    ]
    by_function = {step.function: step for step in reversed(steps)}
    return [_list(step) for step in dict.fromkeys(steps) if by_function[step.function] == step]


def _list_holder(chain: Chain, fact: str, reached_bytes: int) -> ListedPlace:
    place = _list(chain[0], fact)
    return replace(
        place,
        reached_bytes=reached_bytes,
        held_lines=find_held_lines(chain),
        releases_itself=passes_callback(chain),
    )


def _list(step: Step, fact: str = "") -> ListedPlace:
    function, call = step
    code = call.callee if call else function.identifier or function.code
    fact = fact or (f"calls {call.name}" if call else "")
    return ListedPlace(
        function.file.path, code.line, function.label, fact, function_lines=function.lines
    )
