"""The `fleet` command."""

import os
import sys
from functools import partial
from pathlib import Path

from lockdoctor.errors import NotFoundError
from lockdoctor.files.safe_writes import HTML, check_output_path, write_file
from lockdoctor.options.formats import FormatFlags
from lockdoctor.options.parsers import option, option_group
from lockdoctor.options.run import HistorySourceFlags
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.terminal import print_message, write_result
lazy from lockdoctor.commands.fleet.render import fleet_parts, fleet_sections  # loads rich
lazy from lockdoctor.commands.history.json_output import write_fleet
lazy from lockdoctor.config.redaction import redact_command_line
lazy from lockdoctor.history.location import resolve_history_place
lazy from lockdoctor.history.reader import open_reader  # loads sqlite3
lazy from lockdoctor.output.html.page import PageOrigin, render_footer, write_html_page
lazy from lockdoctor.runtime.clock import SystemClock

EXAMPLES = """\b
Examples:
  lockdoctor fleet --history postgresql://reader@db/ops
  lockdoctor fleet -o json | jq '.clusters[] | select(.severity != "ok")'

\b
Exit status: 0 no findings, 1 findings, 2 usage error, 3 the history is
unusable or contains no checks.
"""


@option_group
class FleetFlags(FormatFlags):
    """The output options of `fleet`."""

    html: Path | None = option("--html FILE", "Also write an HTML report.")


def fleet(flags: FleetFlags, history_flags: HistorySourceFlags) -> int:
    """
    List all clusters in a shared history, worst first.

    Reads what `check` and `serve` stored; it does not connect to etcd. The
    trend shows each day's highest number of findings. A lock with findings in
    several clusters points to a bug in shared code.
    """
    clock = SystemClock()
    if flags.html:
        check_output_path(flags.html, HTML)
    with open_reader(
        resolve_history_place(history_flags.history, os.environ), clock.read_anchor()
    ) as reader:
        clusters = reader.fleet()
    if not clusters:
        raise NotFoundError("The history contains no checks. Run `lockdoctor check` first.")
    if flags.html:
        origin = PageOrigin(command=redact_command_line(sys.argv[1:]))
        content = (*fleet_sections(clusters, clock.now()), render_footer(origin))
        write_file(flags.html, HTML, lambda out: write_html_page("clusters", out, *content))
        print_message(f"Wrote {flags.html}")
    parts = fleet_parts(clusters, clock.now())
    write_result(flags.format, "the fleet", partial(write_fleet, clusters), parts)
    has_findings = any(cluster.severity for cluster in clusters)
    return ExitStatus.FINDINGS if has_findings else ExitStatus.NOTHING_FOUND
