"""Declare options as dataclass fields, parse their values, and suggest fixes for typos."""

import difflib
import enum
from collections.abc import Iterable
from dataclasses import MISSING, dataclass, field, fields
from typing import Any, dataclass_transform

import typer

from lockdoctor.core.locks.durations import parse_duration

CONNECTION_HEADING = "Connection"
"""The help heading of the connection options."""


@dataclass_transform(frozen_default=True, kw_only_default=True)
def option_group[Group](group: type[Group]) -> type[Group]:
    """
    Make a class a dataclass of options, without generating any method for it.

    Compiling those for every group would take 6% of a check's CPU time. So all groups share their
    methods, only mypy rejects an assignment, and the repr shows no value, which may be a secret.
    """
    # Groups compare by value, and a value may be a list, so they have no hash.
    methods = {"__init__": _set_options, "__eq__": _has_same_options, "__hash__": None}
    for name, method in methods.items():
        setattr(group, name, method)
    return dataclass(group, init=False, repr=False, eq=False)


def _set_options(group: Any, /, **values: Any) -> None:
    for declared in fields(group):
        factory = declared.default_factory
        default = declared.default if factory is MISSING else factory()
        if (value := values.pop(declared.name, default)) is MISSING:
            raise TypeError(f"{type(group).__name__} needs a value for {declared.name}")
        setattr(group, declared.name, value)
    if values:
        raise TypeError(f"{type(group).__name__} has no option {', '.join(values)}")


def _has_same_options(group: object, other: object) -> bool:
    return type(group) is type(other) and vars(group) == vars(other)


def option(usage: str, help_text: str, default: Any = None, **settings: Any) -> Any:
    """
    Return a dataclass field that declares a command-line option.

    The help does not show the default by itself, so mention it in `help_text`.

    Args:
        usage: The flags and metavar as the help shows them, such as `-w --warning METRIC=RANGE`.
        help_text: One line of help.
        default: The value if the option is omitted.
        settings: Further arguments for typer.Option.
    """
    words = usage.split()
    parameter = typer.Option(
        *(word for word in words if word.startswith("-")),
        metavar=next((word for word in words if not word.startswith("-")), None),
        help=help_text,
        show_default=False,
        **settings,
    )
    return _field(parameter, default)


def argument(metavar: str, help_text: str, default: Any = MISSING, **settings: Any) -> Any:
    """Return a dataclass field for a positional argument, which is required without a default."""
    parameter = typer.Argument(metavar=metavar, help=help_text, show_default=False, **settings)
    return _field(parameter, default)


def _field(parameter: Any, default: Any) -> Any:
    metadata = {"typer": parameter}
    if isinstance(default, list):
        return field(default_factory=default.copy, metadata=metadata)
    return field(default=default, metadata=metadata)


def choices(*members: enum.Enum | str) -> dict[str, Any]:
    """
    Return the `option` settings that parse and complete one of these enum members or words.

    Any letter case is accepted.
    """
    by_value = {one.value if isinstance(one, enum.Enum) else one: one for one in members}

    def choice(raw: str) -> enum.Enum | str:
        name = raw.strip().lower()
        if name not in by_value:
            raise typer.BadParameter(f"{raw!r} is not one of: {', '.join(by_value)}")
        return by_value[name]

    def complete(incomplete: str) -> list[str]:
        return [value for value in by_value if value.startswith(incomplete)]

    return {"parser": choice, "autocompletion": complete}


def duration(raw: str | float) -> float:
    """Parse a duration into seconds. A default that is already in seconds passes through."""
    if isinstance(raw, float):
        return raw
    try:
        return parse_duration(raw)
    except ValueError as error:
        raise typer.BadParameter(str(error)) from error


def time_limit(raw: str | float) -> float:
    """Parse a limit into seconds. Reject 0: users mean "no limit", but it would flag every lock."""
    if not (seconds := duration(raw)):
        raise typer.BadParameter("must be greater than zero; for no limit, leave the option out")
    return seconds


def positive_int(raw: str | int) -> int:
    """Parse a positive integer."""
    try:
        number = int(raw)
    except ValueError:
        number = 0
    if number < 1:
        raise typer.BadParameter(f"{raw!r} is not a positive integer")
    return number


def parse_bool(text: str) -> bool:
    """
    Parse a boolean the way etcdctl does, with Go's strconv.ParseBool.

    Raises:
        ValueError: The text is not a boolean. The message is meant for the user.
    """
    if text in {"1", "t", "T", "true", "TRUE", "True"}:
        return True
    if text in {"0", "f", "F", "false", "FALSE", "False"}:
        return False
    raise ValueError(f"{text!r} is not true or false")


def bool_option(raw: str) -> bool:
    """Parse the value of a boolean option, such as --insecure-transport=false."""
    try:
        return parse_bool(raw)
    except ValueError as error:
        raise typer.BadParameter(str(error)) from error


RUN_HEADING = "This run"
"""The help heading of the options for sampling, output and history."""


COMMAND_SYNONYMS = {
    **dict.fromkeys(("free", "unlock", "release", "delete", "kill"), "revoke"),
    **dict.fromkeys(("status", "find"), "scan"),
    **dict.fromkeys(("ls", "get"), "list"),
    **dict.fromkeys(("describe", "who"), "show"),
    "top": "watch",
    "map": "scan --all-keys",
}
"""Words that users try as commands, mapped to the command that they want."""


def did_you_mean(raw: str, names: Iterable[str]) -> str | None:
    """Return "Did you mean NAME?" for a synonym or a close match among `names`, or None."""
    known = list(names)
    synonym = COMMAND_SYNONYMS.get(raw.lower(), "")
    is_known = synonym and synonym.split()[0] in known
    matches = [synonym] if is_known else difflib.get_close_matches(raw.lower(), known, n=1)
    return f"Did you mean {matches[0]}?" if matches else None
