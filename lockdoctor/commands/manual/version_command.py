"""The `version` command."""

from collections.abc import Mapping
from typing import TextIO

from lockdoctor.etcd.versions import tested_line_names
from lockdoctor.options.formats import FormatFlags, OutputFormat
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.terminal import write_output
lazy from lockdoctor.output.json import values as json_values  # not needed for --help
lazy from lockdoctor.runtime.diagnostics import installed_versions  # reads the metadata

EXAMPLES = """\b
Examples:
  lockdoctor version
  lockdoctor version -o json

\b
Exit status: 0 success, 2 bad usage.
"""


def version(format_flags: FormatFlags) -> int:
    """Print the versions of lockdoctor, Python and libraries, and the tested etcd."""
    installed = installed_versions()
    if format_flags.format == OutputFormat.JSON:
        write_output("the version", lambda out: write_version(installed, out))
    else:
        lines = "".join(f"{name} {number}\n" for name, number in installed.items())
        lines += f"tested with etcd {', '.join(tested_line_names())}\n"
        write_output("the version", lambda out: out.write(lines))
    return ExitStatus.NOTHING_FOUND


def write_version(versions: Mapping[str, str], out: TextIO) -> None:
    """Write the versions as JSON. `versions` must list lockdoctor first and Python second."""
    lockdoctor, python, *libraries = versions.items()
    document = {
        "lockdoctor": lockdoctor[1],
        "python": python[1],
        "libraries": dict(libraries),
        "etcd_tested": tested_line_names(),
    }
    json_values.write_versioned(document, out)
