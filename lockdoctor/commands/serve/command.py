"""The `serve` command."""

from lockdoctor.commands.serve.options import ServeFlags
from lockdoctor.errors import ConfigError, format_install_hint
lazy from lockdoctor.commands.serve.runner import run_serve  # needs the extra

EXAMPLES = """\b
Examples:
  lockdoctor serve /my-lock/
  lockdoctor serve --all-clusters --listen 10.0.0.5:9817 --web-config web.yml

\b
Exit status: 2 usage error, 3 internal error, 130 stopped by a signal.
"""


def serve(flags: ServeFlags) -> int:
    """
    Run a web UI and a Prometheus exporter.

    Serves the UI at /, metrics at /metrics and the JSON report at
    /api/v1/report; docs/reference/metrics.md lists every route. Reloads lockdoctor.toml
    when it changes, and never writes to etcd.
    Needs the `serve` extra.
    """
    try:
        run = run_serve  # this loads the lazy import
    except ImportError as error:
        raise ConfigError(
            f"`lockdoctor serve` needs the `serve` extra ({error}). {format_install_hint('serve')}"
        ) from error
    return run(flags)
