"""The `man` command."""

import typer

from lockdoctor.options.parsers import argument, option, option_group
from lockdoctor.options.topics import complete_command_or_topic
lazy from lockdoctor.commands.manual import man as man_pages  # loads every command

EXAMPLES = """\b
Examples:
  lockdoctor man scan
  lockdoctor man history show
  lockdoctor man --install                # then `man lockdoctor-scan`
  lockdoctor man scan > lockdoctor-scan.1 # roff source, for packaging

\b
Exit status: 0 success, 2 bad usage, 3 a page could not be written or shown.
"""


@option_group
class ManFlags:
    """The man page to show, or whether to install all pages."""

    context: typer.Context
    """Gives access to the commands that the pages describe."""

    words: list[str] = argument(
        "COMMAND-OR-TOPIC",
        "A command or help topic (default: lockdoctor itself).",
        [],
        autocompletion=complete_command_or_topic,
    )
    install: bool = option("--install", "Install all man pages where `man` finds them.", False)


def man(flags: ManFlags) -> int:
    """
    Show the man page of a command or topic.

    The page lists every option. If stdout is not a terminal, its roff source is
    printed instead.
    """
    if flags.install:
        return man_pages.install(flags.context)
    return man_pages.show(flags.context, flags.words)
