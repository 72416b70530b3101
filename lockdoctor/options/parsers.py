"""Declare options as dataclass fields, parse their values, and suggest fixes for typos."""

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
"""The help heading of the connection options."""

_Choice = TypeVar("_Choice", bound=enum.Enum)


def option(
    usage: str, help_text: str, default: Any = None, *, secret: bool = False, **settings: Any
) -> Any:
    """
    Return a dataclass field that declares a command-line option.

    The help does not show the default by itself, so mention it in `help_text`.

    Args:
        usage: The flags and metavar as the help shows them, such as `-w --warning METRIC=RANGE`.
        help_text: One line of help.
        default: The value if the option is omitted.
        secret: Whether to hide the value from the dataclass's repr.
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
    return _field(parameter, default, secret=secret)


def argument(metavar: str, help_text: str, default: Any = MISSING, **settings: Any) -> Any:
    """Return a dataclass field for a positional argument, which is required without a default."""
    parameter = typer.Argument(metavar=metavar, help=help_text, show_default=False, **settings)
    return _field(parameter, default)


def _field(parameter: Any, default: Any, *, secret: bool = False) -> Any:
    metadata = {"typer": parameter}
    if isinstance(default, list):
        return field(default_factory=default.copy, repr=not secret, metadata=metadata)
    return field(default=default, repr=not secret, metadata=metadata)


def choices(*members: enum.Enum) -> dict[str, Any]:
    """
    Return the `option` settings that parse and complete one of these enum members.

    Do not annotate the field with the enum: typer before 0.29 would convert the value a second
    time.
    """
    return {"parser": one_of(*members), "autocompletion": words(*members)}


def words(*members: enum.Enum) -> Callable[[str], list[str]]:
    """Return a shell completion callback for the values of these enum members."""
    values = [str(member.value) for member in members]

    def complete(incomplete: str) -> list[str]:
        return [value for value in values if value.startswith(incomplete)]

    return complete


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


def count(raw: str | int) -> int:
    """Parse a positive integer, with the same error message in every typer version."""
    try:
        number = int(raw)
    except ValueError:
        number = 0
    if number < 1:
        raise typer.BadParameter(f"{raw!r} is not a positive integer")
    return number


def parse_switch(text: str) -> bool:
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


def switch(raw: str) -> bool:
    """Parse the value of a boolean option, such as --insecure-transport=false."""
    try:
        return parse_switch(raw)
    except ValueError as error:
        raise typer.BadParameter(str(error)) from error


def one_of(*members: _Choice) -> Callable[[str], _Choice]:
    """Return a parser that accepts the values of these enum members, in any letter case."""
    by_value = {member.value: member for member in members}

    def choice(raw: str) -> _Choice:
        name = raw.strip().lower()
        if name not in by_value:
            raise typer.BadParameter(f"{raw!r} is not one of: {', '.join(by_value)}")
        return by_value[name]

    return choice


RUN = "This run"
"""The help heading of the options for sampling, output and history."""


class OutputFormat(str, enum.Enum):
    """The output formats of most commands. Only commands that print a list offer CSV."""

    TABLE = "table"
    JSON = "json"
    CSV = "csv"


@dataclass(frozen=True, kw_only=True)
class FormatFlags:
    """The --format option: table or JSON."""

    heading: ClassVar[str] = RUN
    format: str = option(
        "-o --format table|json",
        "Output format (default: table).",
        OutputFormat.TABLE,
        **choices(OutputFormat.TABLE, OutputFormat.JSON),
    )


@dataclass(frozen=True, kw_only=True)
class ListFormatFlags(FormatFlags):
    """The --format option of commands that print a list: table, JSON or CSV."""

    format: str = option(
        "-o --format FORMAT",
        "table, json or csv (default: table).",
        OutputFormat.TABLE,
        **choices(*OutputFormat),
    )


ClusterNames: TypeAlias = Callable[[Path | None], list[str]]
"""Returns the cluster names in a config file, or in the default file if given None."""


_REGISTRATION = "compdef _lockdoctor_completion lockdoctor"
"""The line in typer's zsh completion script that fails if compinit has not run yet."""

_DEFERRED_REGISTRATION = f"""\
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
"""
Replaces that line. Before compinit, it defers registration to the first prompt, because a later
compinit in .zshrc would drop it.
"""


class CommandName(NamedTuple):
    """A completion candidate, with the same fields as click's CompletionItem."""

    value: str
    help: None = None
    type: str = "plain"


def cluster_names(ctx: typer.Context, incomplete: str) -> list[str]:
    """Complete --cluster. cli/main passes the function that reads the names as `ctx.obj`."""
    read: ClusterNames | None = ctx.find_root().obj
    names = [] if read is None else read(ctx.params.get("config"))
    return [name for name in names if name.startswith(incomplete)]


def without_help(items: list[Any]) -> list[Any]:
    """Strip the help from completion items, because typer loads rich to show it in zsh and fish."""
    for item in items:
        item.help = None
    return items


def in_any_zshrc(show: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap the callback of --show-completion, so that its script works anywhere in .zshrc."""

    def callback(*values: Any) -> Any:
        script = io.StringIO()
        try:
            with contextlib.redirect_stdout(script):
                return show(*values)
        finally:  # the callback exits by raising
            if text := script.getvalue():  # empty without --show-completion
                sys.stdout.write(text.replace(_REGISTRATION, _DEFERRED_REGISTRATION))

    return callback


COMMAND_SYNONYMS = {
    **dict.fromkeys(("free", "unlock", "release", "delete", "kill"), "revoke"),
    **dict.fromkeys(("status", "find"), "scan"),
    "ls": "list",
}
"""Words that users try as commands, mapped to the command that they want."""


def did_you_mean(raw: str, names: Iterable[str]) -> str | None:
    """Return "Did you mean NAME?" for a synonym or a close match among `names`, or None."""
    known = list(names)
    synonym = COMMAND_SYNONYMS.get(raw.lower())
    matches = [synonym] if synonym in known else difflib.get_close_matches(raw.lower(), known, n=1)
    return f"Did you mean {matches[0]}?" if matches else None
