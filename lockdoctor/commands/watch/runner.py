"""Run `watch`: a live screen on a terminal, otherwise one line per event."""

import os
import signal
import sys
from collections.abc import Iterable
from functools import partial
from typing import TextIO

from lockdoctor.commands.watch.options import WatchCommandFlags
from lockdoctor.commands.watch.tui import LiveScreen, forward_states
from lockdoctor.core.analysis.live_events import LiveState, LockEvent
from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.core.formatting import (
    NAME_WIDTH,
    display_name,
    format_timestamp,
    local_times,
    safe,
    zone_label,
)
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.report.report import Report
from lockdoctor.errors import ClusterError
from lockdoctor.options.formats import OutputFormat
from lockdoctor.output.events import event_text
from lockdoctor.output.json.events import event_json
from lockdoctor.output.json.values import dump_json
from lockdoctor.output.messages.run_notes import similar_prefix_text
from lockdoctor.output.rows import count_kinds, format_kind_counts
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import SignalAwareRunner
from lockdoctor.runtime.terminal import is_live_terminal, print_message, write_output
from lockdoctor.scan.prepare import build_scan_request, load_config, prepare_interactive_run
from lockdoctor.scan.request import ScanMode
from lockdoctor.scan.stream import stream_live_states


def format_start_message(report: Report) -> str:
    """Return the startup message that says what is watched; the first event may take a while."""
    prefixes = ", ".join(display_name(prefix) for prefix in report.prefixes if prefix) or "all keys"
    endpoint = safe(report.cluster.endpoint).removeprefix("http://")
    text = f"Watching {prefixes} on {endpoint} ({format_kind_counts(count_kinds(report))})."
    return " ".join([text, *map(similar_prefix_text, report.similar_prefixes)])


def write_events(events: Iterable[LockEvent], out: TextIO, *, as_json: bool) -> None:
    """Write one line per event, and flush so that a pipe's reader gets them immediately."""
    for event in events:
        if as_json:
            out.write(dump_json(event_json(event)) + "\n")
        else:
            when = f"{format_timestamp(event.at)} {zone_label()}"
            out.write(f"{when}  {event_text(event, NAME_WIDTH)}\n")
    out.flush()


EXTRA_STOP_SIGNALS = (signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM)
"""Other fatal signals. Unless handled, they would leave the terminal without a cursor."""


def run_watch(flags: WatchCommandFlags) -> ExitStatus:
    """Run `watch` until the user presses q or a signal arrives, and return the exit status."""
    run = prepare_interactive_run(flags, ScanMode.WATCH, load_config(flags), "Watching")
    stop, clock = StopRequest(), SystemClock()
    signals = SignalAwareRunner(stop, also=EXTRA_STOP_SIGNALS)
    states = stream_live_states(run, build_scan_request(run), clock, stop)
    as_json = flags.format == OutputFormat.JSON
    try:
        if not as_json and sys.stdin.isatty() and is_live_terminal(sys.stdout, os.environ):
            with local_times():
                signals.run(LiveScreen(clock, stop).run(states))
        else:
            printer = _EventPrinter(as_json=as_json)
            signals.run(forward_states(states, printer.print_update, stop))
    except ClusterError as error:
        if signals.received:
            raise KeyboardInterrupt from error
        raise
    return ExitStatus.INTERRUPTED if signals.received else ExitStatus.NOTHING_FOUND


class _EventPrinter:
    """The line-based output of `watch`: events on stdout, status messages on stderr."""

    def __init__(self, *, as_json: bool) -> None:
        self._as_json = as_json
        self._error: str | None = None
        self._has_started = False

    def print_update(self, live_state: LiveState) -> None:
        """Print a state's events, the startup message once, and any change in etcd's health."""
        if live_state.report is not None and not self._has_started:
            self._has_started = True
            print_message(format_start_message(live_state.report))
            no_watch = CoverageGapReason.LOGIN_THROUGH_PROXY
            if any(gap.why is no_watch for gap in live_state.report.coverage_gaps):
                print_message(f"Lock events cannot be shown, because {no_watch.value}.")
        if live_state.health.error != self._error:
            self._error = live_state.health.error
            print_message(self._error or "etcd is reachable again.")
        write = partial(write_events, live_state.events, as_json=self._as_json)
        write_output("the events", write)
