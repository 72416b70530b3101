"""The search's one walk: from a value up to the end of its statement, to see what gets it."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import lru_cache

from lockdoctor.source.by_identifier.functions import CACHE_SIZE, Call, Function, find_function
from lockdoctor.source.by_identifier.spelling import has_placeholder
from lockdoctor.source.by_identifier.syntax import MAX_DEPTH, Code
from lockdoctor.source.by_identifier.vocabulary import says_release, says_report

_MAX_LOCAL_USES = 40

_JOINING_OPERATORS = frozenset({"+", "%"})
_COMPARING_OPERATORS = frozenset({"==", "!=", "===", "!=="})
_NEVER_A_NAME = frozenset({"err", "_", "ok"})


@dataclass
class Use:
    """
    What a statement does with a value, or with something that it makes from the value.

    For the `NAME` of `held = locks.acquire(bytes(NAME + "/lock"))`, the calls are `bytes` and
    `acquire`, the target is `held`, and "/lock" is joined to it.
    """

    value: Code
    function: Function
    calls: list[Call] = field(default_factory=list)
    """Those that get it as an argument or as their receiver, innermost first."""
    targets: list[Code] = field(default_factory=list)
    """The variables, constants and fields that get it."""
    joined: list[bytes] = field(default_factory=list)
    """The literals that are put into one string with it."""
    is_returned: bool = False
    is_scoped: bool = False
    """Whether the language releases it at the end of a block."""


@lru_cache(CACHE_SIZE)
def read_use(value: Code) -> Use:
    """Return what the statement around a value does with it."""
    use, grammar, child = Use(value, find_function(value)), value.grammar, value
    for parent in value.walk_up():
        if parent.is_function or parent.type in grammar.returns:
            use.is_returned = _is_result(child, parent, use.function)
            break
        if not _passes_on(child, parent):
            break
        if not use.calls:
            use.joined += _list_joined(parent)
        # The value of a function's name is its result, so the call of it gets nothing.
        if (call := Call.read(parent)) and call.callee != value:
            if _ends_the_name(call):
                break
            use.calls.append(call)
        use.is_scoped |= parent.type in grammar.scopes
        # In `LOCKS = {books: "books", films: "films"}`, only `books` has the value.
        if (target := parent.target) and not (use.targets and use.function.is_top_level):
            use.targets += [name for name in target.list_names() if name.text not in _NEVER_A_NAME]
        child = parent
    return use


def follow_variables(
    function: Function, words: Iterable[str], keeps_value: Callable[[Call], bool]
) -> list[Use]:
    """
    Return what a function does with some of its variables, and with those that get their value.

    Args:
        keeps_value: Whether a call's result still counts as a value that the call gets.
    """
    todo, uses = list(words), list[Use]()
    for word in todo:  # the loop adds to it
        for use in map(read_use, function.find_variable(word)[: _MAX_LOCAL_USES - len(uses)]):
            uses.append(use)
            if all(map(keeps_value, use.calls)):
                todo += [
                    target.text
                    for target in use.targets
                    if not target.qualifier and target.text not in todo
                ]
    return uses


def _is_result(child: Code, parent: Code, function: Function) -> bool:
    """Return whether a `return` or a function's body gives a value to that function's callers."""
    if parent.is_function:
        return parent == function.code and child == parent.field("body")
    return next((code for code in parent.walk_up() if code.is_function), None) == function.code


def _passes_on(child: Code, parent: Code) -> bool:
    """Return whether a node's value can come from one of its children."""
    grammar = parent.grammar
    if parent.type in grammar.blocks:
        is_last = child.next_sibling is None and not child.source.endswith(b";")
        return grammar.returns_last_expression and is_last and parent.type == "block"
    if child in {parent.target, parent.field("condition")}:
        return False
    return _read_operator(parent) not in _COMPARING_OPERATORS


def _ends_the_name(call: Call) -> bool:
    """Return whether a call neither acquires a lock with a name nor returns that name."""
    is_report = says_report(call.name) or says_report(call.receiver_name)
    return is_report or says_release(call.name) or call.name in call.code.grammar.mutex_types


def _read_operator(code: Code) -> str:
    operator = code.field("operator")
    return operator.text if operator else ""


def _list_joined(code: Code) -> Iterator[bytes]:
    """Yield the literals of a template, a concatenation or a call such as `Sprintf`."""
    if call := Call.read(code):
        # Other strings among a call's arguments need not be a part of the name.
        strings = (
            operand
            for operand in (call.receiver, *call.arguments[:1])
            if operand and operand.is_string
        )
        yield from (string.source for string in strings if has_placeholder(string.source))
    todo = [code]
    for _ in range(MAX_DEPTH):
        if not todo:
            return
        part = todo.pop()
        if part.is_string:
            yield part.source
        elif part.type in part.grammar.joins and _read_operator(part) in {"", *_JOINING_OPERATORS}:
            todo += part.children
