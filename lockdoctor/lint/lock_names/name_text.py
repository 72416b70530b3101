"""The patterns of Go's string literals, and of the library functions that build names."""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, product

from lockdoctor.lint.lock_names.name_patterns import ANY_NAME, NamePattern, concatenate, constant

Names = Sequence[NamePattern]
"""The patterns that one expression can have."""

MAX_NAMES = 32
"""An expression with more patterns than this can also be any name."""

_NO_TEXT = (constant(""),)
_ESCAPE = re.compile(r"\\(?:x..|u.{4}|U.{8}|[0-7]{3}|.)")
_VERB = re.compile(r"(%[^a-zA-Z%]*[a-zA-Z%])")


def parse_literal(source: str) -> NamePattern:
    """Return the pattern of a string literal. An escape sequence stands for any text."""
    if source.startswith("`"):
        return constant(source[1:-1])
    return concatenate([NamePattern(tuple(_ESCAPE.split(source[1:-1])))])


def limit_names(names: Iterable[NamePattern]) -> Names:
    """Drop repeated patterns, and replace those beyond MAX_NAMES with any name."""
    first = list(islice(names, MAX_NAMES * MAX_NAMES))
    distinct = list(dict.fromkeys(first))
    is_cut = len(distinct) > MAX_NAMES or len(first) == MAX_NAMES * MAX_NAMES
    return [*distinct[: MAX_NAMES - 1], ANY_NAME] if is_cut else distinct


def join_names(items: Sequence[Names], separator: Names = _NO_TEXT) -> Names:
    """Return the patterns of `strings.Join(items, separator)`, or without one, of `+`."""
    pieces = [piece for item in items for piece in (separator, item)][1:]
    return limit_names(map(concatenate, product(*pieces)))


def format_names(templates: Names, arguments: Sequence[Names]) -> Names:
    """Return the patterns of `fmt.Sprintf(template, arguments...)`."""
    return limit_names(
        name
        for template in templates
        for name in join_names(list(_fill_verbs(template, arguments)))
    )


def _fill_verbs(template: NamePattern, arguments: Sequence[Names]) -> Iterator[Names]:
    """Yield the pieces of a formatted string."""
    remaining = iter(arguments)
    for index, part in enumerate(template.parts):
        if index:
            yield [ANY_NAME]
            remaining = iter(())  # the unknown text may have verbs of its own
        for position, piece in enumerate(_VERB.split(part)):
            if position % 2 == 0 or piece == "%%":
                yield [constant(piece.replace("%%", "%"))]
                continue
            if "[" in piece or "*" in piece:  # these change which argument comes next
                remaining = iter(())
            argument = next(remaining, [ANY_NAME])
            yield argument if piece in {"%s", "%v"} else [ANY_NAME]
