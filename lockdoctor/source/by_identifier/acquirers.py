"""Follows the parts of a lock's name from its strings to the functions that acquire the lock."""

import re
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import NamedTuple

from lockdoctor.source.by_identifier.functions import Call, Function, find_function, is_local
from lockdoctor.source.by_identifier.lock_calls import (
    Chain,
    LockCalls,
    Step,
    choose_chain,
    is_client_call,
    is_in_process,
    is_named,
)
from lockdoctor.source.by_identifier.project import Project
from lockdoctor.source.by_identifier.roles import is_wrapper, releases
from lockdoctor.source.by_identifier.spelling import Name, Part, could_name_a_lock
from lockdoctor.source.by_identifier.syntax import Code, File
from lockdoctor.source.by_identifier.values import Use, follow_variables, read_use
from lockdoctor.source.by_identifier.vocabulary import says_acquire, says_enter, split_words

MAX_PARTS = 12
"""How many strings with a part of one name are followed."""

MAX_HOPS = 7
"""How many constants, variables, fields, parameters and results a part is followed through."""

MAX_VALUES = 100
"""How many places are read for one part."""

MAX_LOCK_USES = 12
"""How many uses of a variable or a field are read, once it has the lock."""

MAX_WRAPPERS = 3
"""How many levels of wrappers are followed to their callers."""


@dataclass
class Acquirer:
    """A function that acquires a lock with a part of the name."""

    function: Function
    call: Call
    argument: Code | None
    """The argument with the name. A lock's own method needs none."""
    behind: Chain
    hops: int
    passed: Part = frozenset()
    """The part of the name that reaches the call."""
    spelled: Part = frozenset()
    """That part, and what the functions behind the call add to it, such as a prefix."""

    @property
    def chain(self) -> Chain:
        return Step(self.function, self.call), *self.behind

    @property
    def reach(self) -> tuple[int, int]:
        """How far into the name its strings reach, and how much of the name they spell."""
        return max(self.spelled), len(self.spelled)

    @property
    def reached_bytes(self) -> int:
        return max(self.spelled) + 1

    @property
    def is_scoped(self) -> bool:
        """Whether the language releases the lock at the end of a block, as after `with`."""
        return read_use(self.call.code).is_scoped

    @property
    def only_creates(self) -> bool:
        """Whether the call returns a new object, and nothing shows that it acquires a lock."""
        acquires = any(
            step.call and step.function.name == self.call.name for step in self.behind[:1]
        )
        return self.call.creates_object and not (acquires or self.is_scoped)

    @property
    def is_hand_made(self) -> bool:
        """Whether it ends in a write with a lease, which need not be a lock's."""
        last = self.chain[-1].call
        return last is not None and not is_named(last)

    @property
    def is_on_etcd(self) -> bool:
        """Whether it leads to a lock call through a file that mentions etcd."""
        return not self.is_hand_made and any(
            step.function.file.mentions_etcd for step in self.chain
        )

    def join(self, others: Mapping[Function, Acquirer]) -> None:
        """Take over what other parts of the name have shown about the functions behind the call."""
        known = [
            (at, others[step.function])
            for at, step in enumerate(self.behind)
            if step.function in others
        ]
        self.spelled = self.passed.union(*(other.passed for _, other in known))
        chains = (self.behind[:at] + other.chain for at, other in known)
        self.behind = choose_chain([self.behind, *chains])


class _Value(NamedTuple):
    code: Code
    hops: int = 0
    is_lock: bool = False
    """Whether it is a lock that was made from the name. Only its own methods acquire it."""


class _Walk(NamedTuple):
    """Where some values have led."""

    acquirers: list[Acquirer]
    uses: list[Use]
    """The statements on the way."""


class AcquirerFinder:
    """Finds the acquirers of locks in one project."""

    def __init__(self, project: Project) -> None:
        self._project = project
        self._lock_calls = LockCalls(project)

    def list_parts(self, name: Name) -> tuple[tuple[Part, bytes | str], ...]:
        """Return each part that the source spells, with its literal or enum member, last first."""
        members = name.list_enum_members().items()
        parts: list[tuple[Part, bytes | str]] = [
            *((part, literal) for literal, part in self._project.list_literals(name).items()),
            *((part, word) for word, part in members if self._project.find_members(word)),
        ]
        return tuple(sorted(parts, key=lambda pair: (-max(pair[0]), -len(pair[0]))))

    def find_acquirers(self, name: Name, rivals: Sequence[Acquirer]) -> list[Acquirer]:
        """
        Return the functions that a part of the name reaches, and the callers of wrappers.

        Args:
            rivals: Those that were found in other languages.
        """
        found: dict[Function, Acquirer] = {}
        tie_breaker: Part | None = None
        for part, text in self.list_parts(name)[:MAX_PARTS]:
            better = [other.passed for other in (*rivals, *found.values()) if other.passed != part]
            if any(map(name.is_own, better)):
                # Following every namespace and common word would take most of the search's time.
                if tie_breaker not in {None, part} or not self._adds_to(better, part, text, name):
                    continue
                tie_breaker = part
            for acquirer in self._follow_part(text, name):
                known = found.setdefault(acquirer.function, acquirer)
                known.passed |= part
                if not is_client_call(known.call, known.behind):
                    known.behind = choose_chain([known.behind, acquirer.behind])
        for acquirer in found.values():
            acquirer.join(found)
        self._add_callers(found, name)
        return list(found.values())

    def _adds_to(self, better: Sequence[Part], part: Part, text: bytes | str, name: Name) -> bool:
        """Return whether a part can tell acquirers apart, as `order` in `lock("order", "new")`."""
        if any(part < other for other in better):
            return name.lacks_only_an_id(part)
        is_common = isinstance(text, bytes) and self._project.is_common(text)
        return name.is_own(part) and (len(better) > 1 or not is_common)

    def find_general_helpers(self) -> Iterator[Chain]:
        """Yield the wrappers that lock a name which they do not spell themselves."""
        for file in self._project.list_etcd_files():
            for call in Function(file.root).list_calls(says_acquire):
                chain = (Step(find_function(call.code), call),)
                has_any_name = call.arguments and not any(
                    argument.is_string for argument in call.arguments
                )
                if has_any_name and not chain[0].function.is_test and is_wrapper(chain):
                    yield chain

    def find_users(self, helper: Chain, name: Name) -> list[Acquirer]:
        """Return the callers of a helper and of its wrappers, although the name reaches none."""
        (function, call), behind = helper[0], helper[1:]
        if call is None or says_enter(function.name):  # `with` calls that one, and not by name
            return []
        level = [Acquirer(function, call, None, behind, hops=0)]
        users: dict[Function, Acquirer] = {}
        for _ in range(MAX_WRAPPERS):
            callers = [caller for wrapper in level for caller in self._list_callers(wrapper, name)]
            users = {
                caller.function: caller
                for caller in reversed(callers)
                if not is_wrapper(caller.chain)
            } | users
            level = [caller for caller in callers if is_wrapper(caller.chain)][:MAX_PARTS]
        return sorted(
            users.values(), key=lambda user: (user.function.file.path, user.call.code.start)
        )

    def find_mentioning(self, files: set[File], name: Name, start: int) -> dict[File, int]:
        """
        Return the files that have a part of a name in their code or in their own name.

        Args:
            start: Where in the name a part must reach, to say which lock this is.

        Returns:
            How far into the name each of them reaches.
        """
        parts: list[tuple[File, Part]] = []
        for part, text in self.list_parts(name)[:MAX_PARTS] if files else ():
            if max(part) >= start:
                walk = self._follow(self._find_starts(text), name)
                parts += [(use.value.file, part) for use in walk.uses]
        for file in files:
            words = split_words(file.path.rpartition("/")[2].partition(".")[0])
            literals = filter(could_name_a_lock, (b'"%s"' % word.encode() for word in words))
            parts += [(file, name.find_part(literal)) for literal in literals]
        reaches = sorted(((max(part, default=-1), file) for file, part in parts), key=itemgetter(0))
        return {file: end + 1 for end, file in reaches if file in files and end >= start}

    def _find_starts(self, text: bytes | str) -> list[Code]:
        project = self._project
        return project.find_strings(text) if isinstance(text, bytes) else project.find_members(text)

    def _follow_part(self, text: bytes | str, name: Name) -> list[Acquirer]:
        """Return the acquirers that a literal or an enum's member reaches."""
        found, uses = self._follow(self._find_starts(text), name)
        if all(acquirer.only_creates for acquirer in found):
            # `NewLocker("/jobs/")` may only store a prefix, which its methods add to other names.
            stored = (
                use
                for acquirer in found
                for use in self._find_parameter_uses(acquirer.call, acquirer.argument)
            )
            found = self._follow(stored, name).acquirers or found
        creators = _list_passing_creators(found, uses)
        found = _add_creators(found, creators or self._find_users(found, uses, name))
        # A helper that gets the part from one of its callers does not add it for all the others.
        called = {
            function for acquirer in found if acquirer.argument for function, _ in acquirer.behind
        }
        return [
            acquirer
            for acquirer in found
            if not (acquirer.function in called and is_wrapper(acquirer.chain))
        ]

    def _find_users(
        self, found: Sequence[Acquirer], uses: Sequence[Use], name: Name
    ) -> list[Acquirer]:
        """Return the creators of an object whose class has the name, and its wrappers' callers."""
        creators = list(self._find_creators(found, uses, name))
        called = {creator.behind[0].function for creator in creators}
        wrappers = (
            acquirer
            for acquirer in found
            if acquirer.function in called and is_wrapper(acquirer.chain)
        )
        callers = (caller for wrapper in wrappers for caller in self._list_callers(wrapper, name))
        return [*creators, *(caller for caller in callers if not says_enter(caller.function.name))]

    def _find_creators(
        self, found: Sequence[Acquirer], uses: Sequence[Use], name: Name
    ) -> Iterator[Acquirer]:
        """
        Yield the functions that create and acquire an object whose own class has the name.

        In `with PenLock(client, pen):`, the name is not an argument, so it leads to no caller.
        """
        given = [call.name for use in uses for call in _list_creations(use)]
        # A field is followed by its name, which another class can have too.
        owners = {use.function.owner for use in uses if use.function.is_constructor} - {""}
        members = [
            acquirer
            for acquirer in found
            if acquirer.function.owner
            and not any(new.endswith(acquirer.function.owner) for new in given)
            if acquirer.function.owner in owners or not owners
        ]
        # If no method acquires the lock, the constructor does.
        methods = [member for member in members if not member.function.is_constructor] or members
        for method in filter(_may_lock_for_creator, methods):
            for call in self._project.find_creations(method.function):
                use = read_use(call.code)
                is_other = use.function.is_test or _has_other_literals(call, name)
                if not is_other and _acquires_object(use, method):
                    yield Acquirer(use.function, call, None, method.chain, hops=0)

    def _follow(self, starts: Iterable[Code], name: Name) -> _Walk:
        """Return the acquirers that some values reach, the nearest first."""
        todo, walk = deque(map(_Value, starts)), _Walk([], [])
        seen = {value.code for value in todo}
        for _ in range(MAX_VALUES):
            if not todo:
                break
            value = todo.popleft()
            use = read_use(value.code)
            if use.function.is_test or _is_another_name(use, name):
                continue
            acquirer = self._read_acquirer(use, value)
            if acquirer and acquirer.argument and (value.is_lock or _locks_another(acquirer, name)):
                continue
            walk.uses.append(use)
            if acquirer:
                walk.acquirers.append(acquirer)
            if acquirer or value.is_lock:
                onward = _list_unseen(self._find_stores(use), seen)[:MAX_LOCK_USES]
                todo.extendleft(
                    _Value(store, value.hops + 1, is_lock=True) for store in reversed(onward)
                )
            elif value.hops < MAX_HOPS:
                todo.extend(
                    _Value(code, value.hops + 1)
                    for code in _list_unseen(self._find_next(use), seen)
                )
        return walk

    def _read_acquirer(self, use: Use, value: _Value) -> Acquirer | None:
        locking = self._lock_calls.find(use)
        if locking is None or (is_in_process(locking[0]) and not value.is_lock):
            return None
        call, behind = locking
        return Acquirer(use.function, call, call.find_argument(use.value), behind, value.hops)

    def _find_next(self, use: Use) -> Iterator[Code]:
        """Yield the places where a name turns up next: by a parameter, a variable or a result."""
        for call in use.calls:
            keeps_name = self._lock_calls.keeps_name(call)
            # A function that builds a name returns it here, and not to its other callers.
            if call.creates_object or not keeps_name:
                yield from self._find_parameter_uses(call, call.find_argument(use.value))
            if not keeps_name:
                yield from self._find_stores(use, inside=call.code)
                return
        yield from self._find_stores(use)
        function = use.function
        if use.is_returned and function.identifier and not function.is_constructor:
            uses = self._project.find_uses(function.identifier)
            # Only a property is used without a call. Otherwise, `order.Key` is another `Key`.
            yield from list(filter(Call.of, uses)) or uses

    def _find_stores(self, use: Use, inside: Code | None = None) -> Iterator[Code]:
        """Yield the uses of the variables, constants and fields that get a value."""
        for target in (code for code in use.targets if inside is None or inside.contains(code)):
            binding = target.find_binding()
            is_field = target.qualifier or (binding and binding.type in target.grammar.keys)
            if is_field or not is_local(target.text, use.function):
                yield from self._project.find_uses(target)
            else:
                reads = use.function.find_variable(target.text)
                yield from (read for read in reads if read.start > use.value.start)

    def _find_parameter_uses(self, call: Call, argument: Code | None) -> list[Code]:
        """Return the uses of the parameter for an argument, if only one function can be meant."""
        functions = [
            function
            for function in (self._project.find_definitions(call) if argument else ())
            if function.name == call.name or (function.is_constructor and function.accepts(call))
        ]
        if argument is None or len(functions) != 1:
            return []
        return functions[0].find_variable(functions[0].find_parameter(call, argument))

    def _add_callers(self, found: dict[Function, Acquirer], name: Name) -> None:
        """Add the callers of the wrappers that reach farthest, unless they pass another name."""
        best = max((acquirer.reach for acquirer in found.values()), default=None)
        level = [acquirer for acquirer in found.values() if acquirer.reach == best]
        for _ in range(MAX_WRAPPERS):
            wrappers = (acquirer for acquirer in level if is_wrapper(acquirer.chain))
            callers = [
                caller for wrapper in wrappers for caller in self._list_callers(wrapper, name)
            ]
            level = [
                caller for caller in callers if found.setdefault(caller.function, caller) is caller
            ]

    def _list_callers(self, wrapper: Acquirer, name: Name) -> Iterator[Acquirer]:
        for call in self._project.find_callers(wrapper.function):
            if is_in_process(call) and not _may_be_method_of(call, wrapper.function.owner):
                continue
            function, argument = find_function(call.code), next(iter(call.arguments), None)
            if not (function.is_test or _has_other_literals(call, name)):
                hops = wrapper.hops + 1
                yield Acquirer(
                    function, call, argument, wrapper.chain, hops, spelled=wrapper.spelled
                )


def _list_passing_creators(found: Sequence[Acquirer], uses: Iterable[Use]) -> list[Acquirer]:
    """
    Return the functions that put the name into an object and call its acquiring method.

    In `Claim(client, "shelf").take()`, no word says that this locks, but the name leads to `take`.
    """
    # With a parameter, a wrapper may complete the name, so all its callers can hold the lock.
    methods = [
        acquirer
        for acquirer in found
        if not (acquirer.function.parameters and is_wrapper(acquirer.chain))
        if acquirer.function.owner and not acquirer.function.is_constructor
    ]
    creators = []
    for use in uses if methods else ():
        for call in _list_creations(use):
            own = (acquirer for acquirer in methods if call.name.endswith(acquirer.function.owner))
            if method := next(
                (acquirer for acquirer in own if _runs(use, acquirer.function)), None
            ):
                argument = call.find_argument(use.value)
                creators.append(Acquirer(use.function, call, argument, method.chain, hops=0))
    return creators


def _list_creations(use: Use) -> list[Call]:
    """Return the constructor calls that get a value as an argument."""
    return [call for call in use.calls if call.creates_object and call.find_argument(use.value)]


def _add_creators(found: Sequence[Acquirer], creators: Sequence[Acquirer]) -> list[Acquirer]:
    """Put the creators of objects in place of the constructor and the method that they call."""
    called = {creator.behind[0].function for creator in creators}
    owners = {function.owner for function in called}

    def is_helper(function: Function) -> bool:
        is_constructor = function.is_constructor and function.owner in owners
        # One that releases the lock too does the work itself.
        return (function in called or is_constructor) and not releases(function)

    return [*creators, *(acquirer for acquirer in found if not is_helper(acquirer.function))]


def _may_lock_for_creator(method: Acquirer) -> bool:
    """Return False for a service's method, which holds the lock for its own work."""
    function = method.function
    if is_wrapper(method.chain) or function.is_constructor:
        return True
    return says_acquire(function.owner) and not releases(function)


def _acquires_object(use: Use, method: Acquirer) -> bool:
    """Return whether the function that creates an object has a method of it acquire the lock."""
    function = method.function
    if function.is_constructor:
        return _is_entered(use) or says_acquire(function.owner)
    # `with` calls a wrapper without naming it. Its other callers are found by its name.
    return _is_entered(use) if is_wrapper(method.chain) else _runs(use, function)


def _runs(use: Use, method: Function) -> bool:
    """Return whether the function that creates an object calls a method, or enters the object."""
    return _is_entered(use) or bool(use.function.list_calls(lambda name: name == method.name))


def _is_entered(use: Use) -> bool:
    """Return whether a value or its variable is the subject of a block such as Python's `with`."""
    later = follow_variables(use.function, [target.text for target in use.targets], lambda _: False)
    return use.is_scoped or any(later_use.is_scoped and not later_use.calls for later_use in later)


def _may_be_method_of(call: Call, owner: str) -> bool:
    """Return whether `mu.Lock()` can be a method of the project's own lock, and no mutex's."""
    file, variable = call.code.file, re.escape(call.receiver_name.encode())
    if not (pattern := file.grammar.declares_mutex):
        return True  # an imported object does not name its class
    is_declared = variable and re.search(pattern % variable, file.content)
    return not is_declared and owner.encode() in file.content


def _list_unseen(places: Iterable[Code], seen: set[Code]) -> Sequence[Code]:
    """Return the places that are not in `seen`, and add them to it. Constants can form a cycle."""
    unseen = [place for place in dict.fromkeys(places) if place not in seen]
    seen.update(unseen)
    return unseen


def _is_another_name(use: Use, name: Name) -> bool:
    """Return whether a statement builds another name, as in `root + "/users/"` or `key("user")`."""
    builder = Call.of(use.value)
    is_joined = any(map(name.is_ruled_out_by, use.joined))
    return is_joined or (builder is not None and _has_other_literals(builder, name))


def _locks_another(acquirer: Acquirer, name: Name) -> bool:
    # The strings in a hand-made lock's request are its URL or its value.
    is_request = acquirer.is_hand_made and not acquirer.behind
    return not is_request and _has_other_literals(acquirer.call, name)


def _has_other_literals(call: Call, name: Name) -> bool:
    """Return whether a call's arguments have literals that could name a lock, and none fits."""
    strings = [argument.source for argument in call.arguments if argument.is_string]
    words = [string for string in strings if b" " not in string]  # the others are descriptions
    return bool(words) and all(map(name.is_ruled_out_by, words))
