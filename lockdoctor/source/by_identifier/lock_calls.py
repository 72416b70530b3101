"""Decides whether a call acquires a lock, and which of the project's functions do that for it."""

import re
from collections.abc import Iterable
from typing import NamedTuple

from lockdoctor.lint.lookups import cached_method
from lockdoctor.source.by_identifier.functions import Call, Function
from lockdoctor.source.by_identifier.project import Project
from lockdoctor.source.by_identifier.syntax import Code
from lockdoctor.source.by_identifier.values import Use, follow_variables
from lockdoctor.source.by_identifier.vocabulary import (
    says_acquire,
    says_enter,
    says_locker_acquires,
    says_text,
    says_write,
    split_words,
)

MAX_CHAIN = 6
"""How many of the project's functions can be between a call and the client library."""

MAX_UNNAMED = 2
"""How many of those can have a name that does not say that they lock, such as `take`."""

_MAX_DEFINITIONS = 6
"""How many functions with the name of one call are read."""

_NO_LEASE = re.compile(r"(?<=[(,{\s])[Ll]ease\w* ?[=:] ?(?:None|null|nil|undefined|0)\b|NoLease")
"""Matches an argument that says that a write has no lease."""


class Step(NamedTuple):
    """A function, and the call in it that acquires or releases a lock."""

    function: Function
    call: Call | None
    """None if only the function's name says what it does."""


type Chain = tuple[Step, ...]
"""The project's functions between a call and the client library, outermost first."""


class _Budget(NamedTuple):
    """How much deeper a chain may get."""

    functions: int = MAX_CHAIN
    unnamed: int = MAX_UNNAMED


_WHOLE_BUDGET = _Budget()


class LockCalls:
    """Follows calls down to the client library."""

    def __init__(self, project: Project) -> None:
        self._project = project

    def find(self, use: Use, budget: _Budget = _WHOLE_BUDGET) -> tuple[Call, Chain] | None:
        """Return the first call that acquires a lock with a value, and the chain behind it."""
        is_name = True
        for call in use.calls:
            argument = call.find_argument(use.value)
            if is_named(call) and not self._builds_name(call):
                # `job.lock()` has nothing to do with a name that is in `job`.
                is_lock = says_acquire(call.receiver_name) or not is_in_process(call)
                if argument or (is_name and is_lock):
                    return call, self._descend(call, argument, budget)
            elif is_name and argument and budget.unnamed and not self._is_text(call):
                rest = budget._replace(unnamed=budget.unnamed - 1)
                if chain := self._descend(call, argument, rest):
                    return call, chain
            is_name = is_name and self.keeps_name(call)
        put = find_leased_put(use)
        return (put, ()) if put else None

    def keeps_name(self, call: Call) -> bool:
        """Return whether a call's result has the name that it gets, as a lookup's does not."""
        return call.creates_object or self._is_text(call)

    def _is_text(self, call: Call) -> bool:
        return says_text(call.name) or self._builds_name(call)

    @cached_method
    def _builds_name(self, call: Call) -> bool:
        """Return whether a call only builds a string from its arguments, even if it is `lock`."""
        if call.creates_object or not call.arguments:
            return False
        functions = [
            function
            for function in self._project.find_definitions(call)
            if function.name == call.name
        ]
        if not functions:
            return False
        uses = follow_variables(functions[0], functions[0].parameters, _says_text)
        if any(is_named(later_call) for use in uses for later_call in use.calls):
            return False
        results = (use for use in uses if use.is_returned and (use.joined or use.calls))
        return any(all(map(_says_text, use.calls)) for use in results)

    def _descend(self, call: Call, argument: Code | None, budget: _Budget) -> Chain:
        """Return the chain behind a call; empty if it runs no locking function of the project."""
        if not budget.functions:
            return ()
        rest, chains = budget._replace(functions=budget.functions - 1), []
        for function in self._project.find_definitions(call):
            if function.name == call.name != function.owner:
                parameter = function.find_parameter(call, argument) if argument else ""
                chains.append(self._enter(function, parameter, rest))
            elif is_named(call) and _is_acquiring(function):
                # A lock's class acquires it in a method, and not in the constructor.
                chains.append(self._enter(function, "", rest))
            if len(chains) == _MAX_DEFINITIONS:
                break
        return choose_chain(chains)

    @cached_method
    def _enter(self, function: Function, parameter: str, budget: _Budget) -> Chain:
        """Return the chain that begins with a function; empty if it does not lock a parameter."""
        uses = follow_variables(function, [parameter], self.keeps_name)
        found = list(filter(None, (self.find(use, budget) for use in uses)))
        if found and is_client_call(*found[0]):
            del found[1:]
        if _is_acquiring(function) and not found:
            # A lock's method has the name in a field, so any of its calls can acquire the lock.
            calls = (call for call in function.list_calls(says_acquire) if not is_in_process(call))
            found += [(call, self._descend(call, None, budget)) for call in calls]
            if _uses_lease(function):
                found += [(call, ()) for call in function.list_calls(says_write)]
            if not found:
                return (Step(function, None),)
        # Without types, a library's `lock` can look like the project's, and lead back here.
        return choose_chain(
            (Step(function, call), *(() if function in dict(chain) else chain))
            for call, chain in found
        )


def choose_chain(chains: Iterable[Chain]) -> Chain:
    """Return the chain that gets closest to etcd. An interface can have several back ends."""
    return max(filter(None, chains), key=rank_chain, default=())


def rank_chain(chain: Chain) -> tuple[int, ...]:
    """Return a key that is highest for the shortest chain that leads to etcd's client."""
    function, call = chain[-1]
    file = function.file
    return file.imports_client, file.mentions_etcd, call is not None, len(chain) > 1, -len(chain)


def is_named(call: Call) -> bool:
    """Return whether a call says that it acquires a lock."""
    return says_acquire(call.name) or (
        bool(call.arguments) and says_locker_acquires(call.receiver_name, call.name)
    )


def is_client_call(call: Call, behind: Chain) -> bool:
    """
    Return whether a locking call goes straight to etcd's client.

    Its result is then the client's lock, even if the project has methods of the same names.
    """
    return not behind and call.code.file.imports_client


def is_in_process(call: Call) -> bool:
    """Return whether a call looks like Go's `mu.Lock()`. etcd's locks need a name or a context."""
    return call.name in {"lock", "Lock", "RLock", "Unlock", "RUnlock"} and not call.arguments


def _says_text(call: Call) -> bool:
    return says_text(call.name)


def _is_acquiring(function: Function) -> bool:
    name = function.name
    return says_enter(name) or (says_acquire(name) and name != function.owner)


def _uses_lease(function: Function) -> bool:
    return "lease" in split_words(_NO_LEASE.sub("", function.code.text))


def find_leased_put(use: Use) -> Call | None:
    """Return the call that writes a value as a key with a lease, as a hand-made lock does."""
    if not use.calls or use.function.is_top_level:
        return None
    writes = [call for call in use.calls if says_write(call.name)]
    if writes and _uses_lease(use.function):
        return writes[0]
    # With etcd's HTTP API, the request is an object: `{requestPut: {key, lease}}`.
    is_request = any(says_write(target.text) for target in use.targets)
    return use.calls[-1] if is_request and "lease" in split_words(use.calls[-1].code.text) else None
