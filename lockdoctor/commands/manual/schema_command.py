"""The `schema` command."""

import json

from lockdoctor.errors import ConfigError
from lockdoctor.options.parsers import argument, did_you_mean, option_group
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.terminal import write_output
lazy from lockdoctor.output.json.schemas import (  # reads a directory
    SCHEMA_BY_COMMAND,
    schema_names,
    schema_text,
)

EXAMPLES = """\b
Examples:
  lockdoctor schema
  lockdoctor schema scan > scan.schema.json
  lockdoctor schema history show

\b
Exit status: 0 success, 2 bad usage.
"""


def _complete(incomplete: str) -> list[str]:
    return [name for name in (*schema_names(), *SCHEMA_BY_COMMAND) if name.startswith(incomplete)]


@option_group
class SchemaFlags:
    """The schema to print."""

    name: list[str] = argument(
        "COMMAND-OR-NAME",
        "A command or schema name (default: list the schemas).",
        [],
        autocompletion=_complete,
    )


def schema(flags: SchemaFlags) -> int:
    """
    Print the JSON schema of a command's output.

    Every command that supports --format json has one. See docs/reference/json.md.
    """
    names = schema_names()
    requested = "-".join(flags.name)
    name = requested if requested in names else SCHEMA_BY_COMMAND.get(requested)
    if requested and name is None:
        hint = (
            did_you_mean(requested, [*names, *SCHEMA_BY_COMMAND])
            or f"Use one of {', '.join(names)}."
        )
        raise ConfigError(f"Unknown schema {requested!r}. {hint}")
    titles = (f"{name:<16}{json.loads(schema_text(name))['title']}\n" for name in names)
    text = schema_text(name) if name else "".join(titles)
    write_output("the schema", lambda out: out.write(text))
    return ExitStatus.NOTHING_FOUND
