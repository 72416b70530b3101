"""The calls and functions of a syntax tree."""

from collections.abc import Callable
from functools import lru_cache
from typing import NamedTuple

from lockdoctor.source.by_identifier.syntax import Code, File
from lockdoctor.source.by_identifier.vocabulary import (
    SELF,
    says_constructor,
    says_test,
    split_words,
)

CACHE_SIZE = 8192
"""Many names lead to the same few functions, and walking a syntax tree from Python is slow."""

_MAX_CALLEE_DEPTH = 3
"""In `a.b::<T>()`, the call is three nodes above `b`."""


class Call(NamedTuple):
    """A call of a function, a method or a constructor."""

    code: Code
    callee: Code
    """The identifier that is called."""
    receiver: Code | None

    @classmethod
    def read(cls, code: Code) -> Call | None:
        """Return a node as a call; None if it is none, has no name, or creates an exception."""
        grammar = code.grammar
        if code.type not in grammar.calls or (code.parent or code).type in grammar.throws:
            return None
        called = code if code.type in grammar.members else code.field(grammar.calls[code.type])
        receiver, callee = (called or code).split_member()
        if receiver and callee.text == "new":
            receiver, callee = receiver.split_member()  # Rust's `EtcdLock::new(name)`
        return cls(code, callee, receiver) if callee.is_identifier else None

    @classmethod
    def of(cls, callee: Code) -> Call | None:
        """Return the call that calls an identifier."""
        calls = filter(None, map(cls.read, callee.walk_up(_MAX_CALLEE_DEPTH)))
        return next((call for call in calls if call.callee == callee), None)

    @property
    def name(self) -> str:
        return self.callee.text

    @property
    def receiver_name(self) -> str:
        """The `locks` of `self.locks.take()`; "" if the receiver has no name."""
        return self.receiver.last_name if self.receiver else ""

    @property
    def arguments(self) -> list[Code]:
        arguments = self.code.field("arguments")
        return arguments.children if arguments else []

    @property
    def creates_object(self) -> bool:
        """Whether it looks like a constructor. In Go, every exported name has a capital."""
        is_type = self.name[:1].isupper() and not self.code.grammar.capitalizes_functions
        return is_type or says_constructor(self.name)

    @property
    def has_callback(self) -> bool:
        return any(argument.is_function for argument in self.arguments)

    def find_argument(self, value: Code) -> Code | None:
        """Return the argument that contains a value; None if the value is in the receiver."""
        return next((argument for argument in self.arguments if argument.contains(value)), None)


class Function(NamedTuple):
    """A function, a method, or the top level of a file."""

    code: Code
    identifier: Code | None = None
    """None for the top level, and for a function that has no name."""

    @classmethod
    def read(cls, code: Code) -> Function:
        """Read a function's node. In `const take = () => {}`, it is named by its variable."""
        name = code.field("name") or (code.parent or code).target
        identifier = name.split_member()[1] if name else None
        return cls(code, identifier if identifier and identifier.is_identifier else None)

    @classmethod
    def named_by(cls, identifier: Code) -> Function | None:
        """Return the function that an identifier is the name of."""
        parent = identifier.find_binding() or identifier.parent or identifier
        code = parent.children[-1] if parent.target else parent
        function = cls.read(code) if code.is_function else None
        return function if function and function.identifier == identifier else None

    @property
    def name(self) -> str:
        return self.identifier.text if self.identifier else ""

    @property
    def label(self) -> str:
        """What to call it. In `const put = route(async () => {})`, that is the variable's name."""
        targets = filter(None, (code.target for code in self.code.walk_up()))
        return self.name or next((target.last_name for target in targets), "")

    @property
    def file(self) -> File:
        return self.code.file

    @property
    def lines(self) -> range:
        """The lines that it covers; none for the top level."""
        end = self.code.node.end_point.row + 2
        return range(0) if self.is_top_level else range(self.code.line, end)

    @property
    def owner(self) -> str:
        return self.code.find_owner()

    @property
    def is_top_level(self) -> bool:
        return not self.code.is_function

    @property
    def is_constructor(self) -> bool:
        return says_constructor(self.name) or self.name == self.owner != ""

    @property
    def is_test(self) -> bool:
        """Whether it is a test inside a program's file, as is usual in Rust."""
        return self.name.startswith("test_") or (self.owner.islower() and says_test(self.owner))

    @property
    def words(self) -> frozenset[str]:
        return split_words(self.code.text)

    @property
    def parameters(self) -> list[str]:
        """The name of each parameter, without `self`."""
        return _list_parameters(self.code)

    def accepts(self, call: Call) -> bool:
        """Return whether a call has as many arguments as this function needs."""
        listed = self.code.field("parameters")
        if self.code.grammar.has_optional_arguments or not listed or b"..." in listed.source:
            return True
        return len(call.arguments) == len(self.parameters)

    def find_parameter(self, call: Call, argument: Code) -> str:
        """Return the parameter that gets one of a call's arguments; "" if it has none."""
        if keyword := argument.target:
            return keyword.text
        # The last parameter may take any number of arguments.
        parameters = self.parameters[: call.arguments.index(argument) + 1]
        return parameters[-1] if parameters else ""

    def is_self(self, receiver: Code | None) -> bool:
        """Return whether a call in it is on its own object, or has no receiver."""
        if receiver is None or receiver.last_name in SELF:
            return True
        go_receiver = self.code.field("receiver")
        return bool(go_receiver and receiver.is_identifier and go_receiver.find_word(receiver.text))

    def list_inner(self) -> list[Function]:
        """Return it and the functions that are declared in it, as in a Python decorator."""
        found = [self]
        for function in found:  # the loop adds to it
            body = function.code.field("body")
            statements = (
                (child.field("definition") or child for child in body.children) if body else ()
            )
            found += [Function.read(statement) for statement in statements if statement.is_function]
        return found

    def list_calls(self, is_wanted: Callable[[str], bool]) -> list[Call]:
        """Return the calls in it whose callee's name is wanted."""
        return list(filter(None, map(Call.of, self.code.find_identifiers(is_wanted))))

    def find_variable(self, word: str) -> list[Code]:
        """Return the places in it that read a variable."""
        uses = (self.code.field("body") or self.code).find_word(word) if word else []
        return [use for use in uses if not (use.qualifier or use.find_binding() or Call.of(use))]


@lru_cache(CACHE_SIZE)
def find_function(code: Code) -> Function:
    """
    Return the function that a node belongs to. Outside any, that is the file's top level.

    A callback or an inner function belongs to the function around it, and a decorator to the one
    after it.
    """
    nodes = (
        _find_decorated(outer) if outer.type in outer.grammar.decorators else outer
        for outer in code.walk_up()
    )
    functions = [Function.read(node) for node in nodes if node.is_function]
    # In `module.exports = function () { function take() {} }`, `take` says more.
    declared = [function for function in functions if function.code.field("name")]
    named = [function for function in functions if function.name]
    return (declared or named or functions or [Function(code.file.root)])[-1]


def _find_decorated(decorator: Code) -> Code:
    code = decorator
    while (code.node.is_extra or code.type in code.grammar.decorators) and code.next_sibling:
        code = code.next_sibling
    return code


@lru_cache(CACHE_SIZE)
def is_local(word: str, function: Function) -> bool:
    """Return whether a word is one of a function's parameters or local variables."""
    if function.is_top_level:
        return False
    bindings = (use.find_binding() for use in function.code.find_word(word) if not use.qualifier)
    declarations = function.code.grammar.declarations
    return word in function.parameters or any(
        binding and binding.type in declarations for binding in bindings
    )


@lru_cache(CACHE_SIZE)
def _list_parameters(function: Code) -> list[str]:
    listed = function.field("parameters")
    # JavaScript's `name => ...` has no list.
    parameters = listed.children if listed else filter(None, [function.field("parameter")])
    names = []
    for parameter in parameters:
        # Go can declare several at once, as in `kind, id string`.
        declared = [
            Code(function.file, node)
            for node in parameter.node.children_by_field_name("name")
            if node.is_named
        ]
        variables = [name for name in parameter.list_names() if name.type != "type_identifier"]
        names += [name.text for name in declared or variables[:1]]
    return [name for name in names if name not in SELF]
