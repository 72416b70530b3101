"""Rewrite a command line typed with the habits of etcdctl and kubectl into the one click parses."""

import dataclasses
from collections.abc import Callable, Container, Iterator, Sequence
from typing import Any, NamedTuple

lazy from lockdoctor.options.cluster import ConnectionFlags  # rarely needed

_GLOBAL_FLAGS = frozenset({"--debug", "--verbose", "-v"})
"""Flags that every command accepts, and that `main` handles itself."""

_JSON_FLAG = "--json"

_RUNS_A_CHILD = "guard"
"""The command whose arguments are another program's command line."""


class CommandLine(NamedTuple):
    """A command line with the command first, and the global flags taken out."""

    args: list[str]
    global_flags: set[str]


def find_command(argv: Sequence[str], names: Container[str]) -> int | None:
    """Return the index of the word that names the command, even if no such command exists."""
    for index, (previous, word) in enumerate(zip(("", *argv), argv, strict=False)):
        if word.startswith("-"):
            continue
        may_be_value = previous.startswith("-") and "=" not in previous
        if not may_be_value or previous in _GLOBAL_FLAGS:
            return index
        # A cluster or a user can be named like a command: --cluster demo scan.
        if word in names and previous not in _connection_options():
            return index
    return None


def normalize(
    argv: Sequence[str], names: Container[str], load: Callable[[str], Any]
) -> CommandLine:
    """
    Move the options that precede the command behind it, expand --json, and take out global flags.

    Args:
        names: The names of all commands.
        load: Returns the click command with one of these names.
    """
    index = find_command(argv, names)
    if index is None or argv[index] not in names:
        flags = set(_GLOBAL_FLAGS.intersection(argv))
        args = [word for word in argv[index or 0 :] if word not in flags]
        has_only_connection = index is None and _sets_only_connection(args)
        return CommandLine([] if has_only_connection else args, flags)
    path, before, after = [argv[index]], argv[:index], argv[index + 1 :]
    command = load(path[0])
    subcommands = getattr(command, "commands", {})
    if (inner := find_command(after, subcommands)) is not None and after[inner] in subcommands:
        path.append(after[inner])
        command, after = subcommands[after[inner]], [*after[:inner], *after[inner + 1 :]]
    elif subcommands:
        command = subcommands[command.default_command]
    return _rewrite(path, command, iter([*before, *after]))


def _rewrite(path: list[str], command: Any, words: Iterator[str]) -> CommandLine:
    """Sort the words into the command's own, global flags, and those that follow `--`."""
    options = {name: param for param in command.params for name in param.opts if name[0] == "-"}
    args, flags = list(path), set[str]()
    for word in words:
        if word == "--":
            return CommandLine([*args, "--", *words], flags)
        # Every word from the child's name on is the child's, even without `--`.
        if path == [_RUNS_A_CHILD] and not word.startswith("-"):
            return CommandLine([*args, "--", word, *words], flags)
        if word in _GLOBAL_FLAGS:
            flags.add(word)
        elif word == _JSON_FLAG and "--format" in options:
            args += ["--format", "json"]
        else:
            args.append(word)
            takes_value = word in options and not options[word].is_flag
            if takes_value and (value := next(words, None)) is not None:
                args.append(value)
    return CommandLine(args, flags)


def _sets_only_connection(args: Sequence[str]) -> bool:
    """Return whether there are options, and all of them are connection options with a value."""
    options = {word.partition("=")[0] for word in args if word.startswith("-")}
    return bool(options) and options <= _connection_options()


def _connection_options() -> set[str]:
    """Return the connection options that take a value."""
    options = (field.metadata["typer"] for field in dataclasses.fields(ConnectionFlags))
    # typer stores the first name of an annotated option as its default.
    return {option.default for option in options if option.metavar}
