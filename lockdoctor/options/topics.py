"""
The topics of `lockdoctor help TOPIC`: options that several commands accept.

Each topic is a function that never runs. Its docstring and its parameters become the help.
"""

from collections.abc import Callable
from typing import Any

import typer

from lockdoctor.options.cluster import ConnectionFlags, LimitFlags
from lockdoctor.options.run import HistoryFlags, JournalFlags, LookupFlags, RunFlags
from lockdoctor.options.sources import PROCESSES_HELP, ProcessFlags
from lockdoctor.options.typer_adapter import build_click_command


def connection(connection: ConnectionFlags) -> None:
    """
    List the connection options. Every command that reads etcd accepts them.

    They match etcdctl's. Flags and --cluster override environment variables.
    """


def limits(limits: LimitFlags) -> None:
    """
    List the limits. scan, check, show and revoke accept them.

    They apply to every prefix of the run. TIME is a duration such as 90s, 5m or 1h30m.
    """


def run(run: RunFlags, lookups: LookupFlags, history: HistoryFlags, journal: JournalFlags) -> None:
    """List the options of a run. Not every command accepts all of them."""


def processes(processes: ProcessFlags) -> None:
    """Find the process and the line of code behind a lease."""


TOPICS: dict[str, Callable[..., None]] = {
    topic.__name__: topic for topic in (connection, limits, run, processes)
}

TOPIC_EPILOGS = {
    "limits": """\b
--max-ttl: after its holder crashes, a lock stays held for up to its TTL.
--kind: elections and registrations are held as long as their process runs.
lockdoctor.toml sets limits per [[prefix]] or per [[lock]] (name or pattern).
Its suspect_after sets when check warns of a lock that is never released.
""",
    "run": """\b
--window: without it, sampling stops as soon as every lock is classified. With
it, suspects are sampled until it ends. One sample cannot show a keepalive.
--timeout: on timeout, the results so far are reported.
--max-rate: the first tenth of N is sent in one burst.
--history: lets a run know how long a lock has been held. Default:
lockdoctor/history.sqlite3 in the XDG state directory (~/.local/state).
Use postgresql://USER@HOST/DATABASE to share one history between machines.
--journal: records each write to etcd, before and after it is sent. Default:
lockdoctor/journal.jsonl in the same directory.
""",
    "processes": PROCESSES_HELP,
}
"""The text that follows the options in each topic's help."""


def build_topic_command(name: str) -> Any:
    """Return a help topic as a click command whose help lists every option in full."""
    command = build_click_command(
        name, TOPICS[name], add_help_option=False, epilog=TOPIC_EPILOGS.get(name)
    )
    command.brief = {}
    return command


def complete_command_or_topic(ctx: typer.Context, incomplete: str) -> list[str]:
    """Complete the name of a command or help topic, for `help` and `man`."""
    program: Any = ctx.find_root()
    names = (*program.command.list_commands(program), *TOPICS)
    return [name for name in names if name.startswith(incomplete)]
