"""The `help` command."""

from lockdoctor.options.parsers import argument, option_group
from lockdoctor.options.topics import complete_command_or_topic

EXAMPLES = """\b
Examples:
  lockdoctor help scan
  lockdoctor help history show
  lockdoctor help connection

\b
Exit status: 0 success, 2 bad usage.
"""


@option_group
class HelpFlags:
    """The command or the topic."""

    words: list[str] = argument(
        "COMMAND-OR-TOPIC",
        "A command, or a topic: connection, limits, run, processes.",
        [],
        autocompletion=complete_command_or_topic,
    )


def help(flags: HelpFlags) -> None:  # noqa: A001  # main() prints it; declared here for the help
    """Show help for a command or topic. Equivalent to `COMMAND --help`."""
