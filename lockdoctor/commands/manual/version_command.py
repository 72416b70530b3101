"""The `version` command."""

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
    installed, tested = installed_versions(), tested_line_names()
    if format_flags.format == OutputFormat.JSON:
        own = {"lockdoctor": installed.pop("lockdoctor"), "python": installed.pop("Python")}
        document = {**own, "libraries": installed, "etcd_tested": tested}
        write_output("the version", lambda out: json_values.write_versioned(document, out))
    else:
        lines = "".join(f"{name} {number}\n" for name, number in installed.items())
        lines += f"tested with etcd {', '.join(tested)}\n"
        write_output("the version", lambda out: out.write(lines))
    return ExitStatus.NOTHING_FOUND
