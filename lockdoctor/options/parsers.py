"""The types of options, their completion, and the words that might be meant."""

from __future__ import annotations

import contextlib
import difflib
import enum
import io
import sys
from collections.abc import Callable, Iterable
from dataclasses import MISSING, dataclass, field
from pathlib import Path
from typing import Any, ClassVar, NamedTuple, TypeAlias, TypeVar

import typer

from lockdoctor.locks.durations import parse_duration

CONNECTION = "Connection"
"""The heading of the options that every command with a connection has."""

_Choice = TypeVar("_Choice", bound=enum.Enum)


def option(
    usage: str, help_text: str, default: Any = None, *, secret: bool = False, **settings: Any
) -> Any:
    """
    Return a field of a group; its help has no default but the one in its text.

    Args:
        usage: Flags and metavar as the help shows them, such as `-w --warning METRIC=RANGE`.
        help_text: One line.
        default: The value if the option is not given.
        secret: Whether the value must not be in the group's repr.
        settings: Other arguments of typer.Option.
    """
    words = usage.split()
    parameter = typer.Option(
        *(word for word in words if word.startswith("-")),
        metavar=next((word for word in words if not word.startswith("-")), None),
        help=help_text,
        show_default=False,
        **settings,
    )
    return _field(parameter, default, secret=secret)


def argument(metavar: str, help_text: str, default: Any = MISSING, **settings: Any) -> Any:
    """Return a field for a word without a flag; without a default it is required."""
    parameter = typer.Argument(metavar=metavar, help=help_text, show_default=False, **settings)
    return _field(parameter, default)


def _field(parameter: Any, default: Any, *, secret: bool = False) -> Any:
    metadata = {"typer": parameter}
    if isinstance(default, list):
        return field(default_factory=default.copy, repr=not secret, metadata=metadata)
    return field(default=default, repr=not secret, metadata=metadata)


def choices(*members: enum.Enum) -> dict[str, Any]:
    """
    Return the settings of an option that takes some members of an enumeration.

    The option's type is Any: typer before 0.29 would convert an enumeration after its parser did.
    """
    return {"parser": one_of(*members), "autocompletion": words(*members)}


def words(*members: enum.Enum) -> Callable[[str], list[str]]:
    """Return a function that completes some members of an enumeration by their values."""
    values = [str(member.value) for member in members]

    def complete(incomplete: str) -> list[str]:
        return [value for value in values if value.startswith(incomplete)]

    return complete


def duration(raw: str | float) -> float:
    """Return an option's duration in seconds; a default in seconds is unchanged."""
    if isinstance(raw, float):
        return raw
    try:
        return parse_duration(raw)
    except ValueError as error:
        raise typer.BadParameter(str(error)) from error


def time_limit(raw: str | float) -> float:
    """Return a limit in seconds. Zero often means "no limit", but would flag every lock."""
    if not (seconds := duration(raw)):
        raise typer.BadParameter("must be greater than zero; for no limit, leave the option out")
    return seconds


def count(raw: str | int) -> int:
    """Return a whole number of at least 1, with one error text for all typer versions."""
    try:
        number = int(raw)
    except ValueError:
        number = 0
    if number < 1:
        raise typer.BadParameter(f"{raw!r} is not a positive integer")
    return number


def parse_switch(text: str) -> bool:
    """
    Return true or false from a text, as etcdctl does.

    Raises:
        ValueError: The text is neither; the message is one sentence for the user.

    Source: ParseBool of Go's strconv package.
    """
    if text in {"1", "t", "T", "true", "TRUE", "True"}:
        return True
    if text in {"0", "f", "F", "false", "FALSE", "False"}:
        return False
    raise ValueError(f"{text!r} is not true or false")


def switch(raw: str) -> bool:
    """Return the value of an option that is true or false."""
    try:
        return parse_switch(raw)
    except ValueError as error:
        raise typer.BadParameter(str(error)) from error


def one_of(*members: _Choice) -> Callable[[str], _Choice]:
    """Return a reader for some members of an enumeration, by their values."""
    by_value = {member.value: member for member in members}

    def choice(raw: str) -> _Choice:
        name = raw.strip().lower()
        if name not in by_value:
            raise typer.BadParameter(f"{raw!r} is not one of: {', '.join(by_value)}")
        return by_value[name]

    return choice


RUN = "This run"
"""The heading of the options that are about one run."""


class OutputFormat(str, enum.Enum):
    """The formats of most commands; CSV is for those that list."""

    TABLE = "table"
    JSON = "json"
    CSV = "csv"


@dataclass(frozen=True, kw_only=True)
class FormatFlags:
    """The format of the result."""

    heading: ClassVar[str] = RUN
    format: str = option(
        "-o --format table|json",
        "Output format (default: table).",
        OutputFormat.TABLE,
        **choices(OutputFormat.TABLE, OutputFormat.JSON),
    )


@dataclass(frozen=True, kw_only=True)
class ListFormatFlags(FormatFlags):
    """The format of a list."""

    format: str = option(
        "-o --format FORMAT",
        "table, json or csv (default: table).",
        OutputFormat.TABLE,
        **choices(*OutputFormat),
    )


ClusterNames: TypeAlias = Callable[[Path | None], list[str]]
"""Reads the names of the clusters in a configuration file; None is the default file."""


_REGISTRATION = "compdef _lockdoctor_completion lockdoctor"
"""The line of typer's script for zsh that fails before compinit."""

_LATER = f"""\
if (( $+functions[compdef] )); then
  {_REGISTRATION}
else
  _lockdoctor_later() {{
    precmd_functions=(${{precmd_functions:#_lockdoctor_later}})
    (( $+functions[compdef] )) || {{ autoload -Uz compinit && compinit -i }}
    {_REGISTRATION}
  }}
  precmd_functions+=(_lockdoctor_later)
fi"""
"""Registers at the first prompt instead, since a later compinit in .zshrc drops registrations."""


class CommandName(NamedTuple):
    """One name to complete, with the fields of click's CompletionItem."""

    value: str
    help: None = None
    type: str = "plain"


def cluster_names(ctx: typer.Context, incomplete: str) -> list[str]:
    """Complete the name of a cluster, read by the function that the program passes."""
    read: ClusterNames | None = ctx.find_root().obj
    names = [] if read is None else read(ctx.params.get("config"))
    return [name for name in names if name.startswith(incomplete)]


def without_help(items: list[Any]) -> list[Any]:
    """Remove the descriptions: typer loads rich to print them in zsh and fish."""
    for item in items:
        item.help = None
    return items


def in_any_zshrc(show: Callable[..., Any]) -> Callable[..., Any]:
    """Return the callback of --show-completion with a script for any line of .zshrc."""

    def callback(*values: Any) -> Any:
        script = io.StringIO()
        try:
            with contextlib.redirect_stdout(script):
                return show(*values)
        finally:  # it ends the program
            if text := script.getvalue():  # each command comes here, and most ask for no script
                sys.stdout.write(text.replace(_REGISTRATION, _LATER))

    return callback


MEANT = {
    **dict.fromkeys(("free", "unlock", "release", "delete", "kill"), "revoke"),
    **dict.fromkeys(("status", "find"), "scan"),
    "ls": "list",
}
"""Words that people try, and the command that does what they want."""


def did_you_mean(raw: str, names: Iterable[str]) -> str | None:
    """Return a question that names the most similar name, if one is similar."""
    known = list(names)
    near = [MEANT[raw.lower()]] if raw.lower() in MEANT else []
    near = [name for name in near if name in known]
    near = near or difflib.get_close_matches(raw.lower(), known, n=1)
    return f"Did you mean {near[0]}?" if near else None
