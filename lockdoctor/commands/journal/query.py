"""Run `journal list` and `journal show`, and render their output as text, JSON or CSV."""

import os
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Any, TextIO

from rich.console import RenderableType
from rich.text import Text

from lockdoctor.commands.history.times import Times, choose_times
from lockdoctor.commands.journal.options import EntryFlags, ListFlags
from lockdoctor.commands.revoke.render import RESULT_STYLES
from lockdoctor.core.formatting import (
    JSON_HINT,
    and_more,
    count,
    display_name,
    duration,
    format_bytes,
    format_latency,
    format_timestamp,
    lease_name,
    printable,
    safe,
    shorten_middle,
    zone_label,
)
from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.leases import NO_LEASE, LeaseId, hex_id
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.options.formats import FormatFlags, ListFormatFlags, OutputFormat
from lockdoctor.options.run import JournalFlags
from lockdoctor.output.csv import write_rows
from lockdoctor.output.json.values import (
    Json,
    encode_each,
    key_json,
    lease_id_json,
    pick_fields,
    scalar_json,
    text_and_base64,
    timestamp_json,
    write_list,
)
from lockdoctor.output.messages.suggested_commands import build_command
from lockdoctor.output.terminal.layout import LabeledText, NoWrapText, indented
from lockdoctor.output.terminal.table import GUTTER, Column, PlainTable
from lockdoctor.remediation.journal_file import FileJournal, journal_path
from lockdoctor.remediation.plan.journal_entry import Entry, Intent, OutcomeLine, is_value_truncated
from lockdoctor.remediation.plan.messages import RESULT_MESSAGES
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.program import name_program
from lockdoctor.runtime.terminal import print_message, write_output, write_result

MAX_KEYS = 50
"""The maximum number of keys shown for one entry. The JSON output lists all of them."""

MAX_VALUE_WIDTH = 60
"""Values longer than this are shortened in the middle."""


MAX_SUGGESTED_KEYS = 10

LABEL_WIDTH = 11


def _describe_subject(intent: Intent) -> str:
    """Return an entry's display name: its first lock, or its lease if it is keyless."""
    if not intent.locks:
        return lease_name(intent.lease_id)
    return display_name(intent.locks[0]) + (
        f" (+{len(intent.locks) - 1:,})" if len(intent.locks) > 1 else ""
    )


def render_entry_list(
    shown: Sequence[Entry], total: int, notes: Iterable[str], user_flags: UserFlags, times: Times
) -> Iterator[RenderableType]:
    """Render the table of `journal list`; `total` is the number of entries in the journal."""
    yield _JournalTable(_build_columns(shown, times)) if shown else Text("The journal is empty.")
    if len(shown) < total:
        yield Text(f"\nShowing the last {len(shown):,} of {total:,} entries. Use --limit for more.")
    if unknown := [entry.intent for entry in shown if entry.result is Result.UNKNOWN]:
        entries = count(len(unknown), "entry has", "entries have")
        yield Text(f"\n{entries} an unknown outcome, so etcd may have been changed:", style="bold")
        yield NoWrapText(
            f"  {build_command('journal show', user_flags, [_entry_argument(unknown[0])])}"
        )
    yield from _render_notes(notes)


def _entry_argument(intent: Intent) -> bytes:
    """Return an entry's ID as a command argument, escaped in case the journal is damaged."""
    return safe(intent.entry_id).encode()


def _build_columns(shown: Sequence[Entry], times: Times) -> list[Column]:
    intents = [entry.intent for entry in shown]
    results = [entry.result for entry in shown]
    return [
        Column("LOCK", list(map(_describe_subject, intents))),
        Column("ACTION", [intent.action.value for intent in intents]),
        Column(
            "RESULT",
            [result.value for result in results],
            styles=[RESULT_STYLES[result] for result in results],
        ),
        Column("ENTRY", [safe(intent.entry_id) for intent in intents]),
        Column(times.format_heading("TIME"), [times.format(intent.at) for intent in intents]),
        Column("BY", list(map(_format_actor, intents))),
    ]


class _JournalTable(PlainTable, frozen=True):
    """The table of entries, which drops its last columns before it shortens a lock name."""

    def _fit_columns(self, width: int) -> list[Column]:
        lock, *others = super()._fit_columns(width)
        available_width = width - lock.width
        while (
            others[-1].title != "ENTRY"
            and sum(column.width + GUTTER for column in others) > available_width
        ):
            others.pop()
        return [lock, *others]


def _format_actor(intent: Intent) -> str:
    """Return the BY column: user@host, or --treat@host for an unattended action."""
    who = "--treat" if intent.treated_under is not None else safe(intent.who.user)
    return f"{who}@{safe(intent.who.host)}"


def render_entry(
    entry: Entry, notes: Iterable[str], user_flags: UserFlags, times: Times
) -> Iterator[RenderableType]:
    """Render one entry for `journal show`, with the command that reverses it."""
    intent = entry.intent
    for label, value in _list_fields(entry, times):
        yield LabeledText(f"{label}:".ljust(LABEL_WIDTH) if label else " " * LABEL_WIDTH, value)
    keys = intent.keys
    if keys:
        when = "to restore" if intent.action is Action.RESTORE else "before the action"
        yield Text(f"\n{count(len(keys), 'key')} {when}:", style="bold")
    for key in keys[:MAX_KEYS]:
        yield indented("\n".join(_describe_key(key)))
    if len(keys) > MAX_KEYS:
        yield Text(and_more(len(keys) - MAX_KEYS, "more key", JSON_HINT), style="dim")
    yield from _render_next_steps(entry, user_flags)
    yield from _render_notes(notes)


def _render_next_steps(entry: Entry, user_flags: UserFlags) -> Iterator[RenderableType]:
    """
    Render the command that reverses an entry.

    It restores only keys that are not locks, if there are any: a restored lock key would block its
    queue again.
    """
    intent, entry_id = entry.intent, _entry_argument(entry.intent)
    data_keys = [key.key for key in entry.possibly_deleted_keys if not _is_lock_key(key, intent)]
    if entry.possibly_deleted_keys and intent.action is Action.QUARANTINE:
        yield Text("\nTo undo the quarantine before it ends:")
        yield NoWrapText(f"  {build_command('revoke', user_flags, (), {'--undo': entry_id})}")
    # A key with a NUL byte cannot be passed as a command-line argument.
    elif nameable := [key for key in data_keys if 0 not in key][:MAX_SUGGESTED_KEYS]:
        which = "the" if len(nameable) == len(data_keys) else "some of the"
        yield Text(f"\nTo restore {which} keys that are not locks:")
        yield NoWrapText(
            f"  {build_command('journal restore', user_flags, [entry_id], {'--only': nameable})}"
        )
    elif entry.possibly_deleted_keys:
        yield Text("\nA restored lock key blocks its queue again. If this was not a lock:")
        yield NoWrapText(f"  {build_command('journal restore', user_flags, [entry_id])}")


def _is_lock_key(key: LockKey, intent: Intent) -> bool:
    """Return whether a key is one of the entry's locks or under one, or waited for another."""
    name = key.key
    is_mutex = name.endswith(b"/%x" % intent.lease_id) and not key.value
    return is_mutex or any(name == lock or name.startswith(lock + b"/") for lock in intent.locks)


def _list_fields(entry: Entry, times: Times) -> Iterator[tuple[str, str]]:
    """Yield an entry's fields as (label, value). An empty label continues the previous field."""
    intent, outcome = entry.intent, entry.outcome
    reversed_entry = f" of entry {safe(intent.of)}" if intent.of else ""
    yield "Entry", safe(intent.entry_id)
    yield "Action", f"{intent.action.value}{reversed_entry}"
    if intent.locks:
        more = f" and {len(intent.locks) - MAX_KEYS:,} more" if len(intent.locks) > MAX_KEYS else ""
        yield "Lock", ", ".join(map(display_name, intent.locks[:MAX_KEYS])) + more
    yield "Lease", _format_lease(intent.lease_id, intent.granted_ttl_s)
    if intent.new_lease_id is not None:
        yield "New lease", _format_lease(intent.new_lease_id, intent.new_ttl_s)
    if outcome is None:
        yield "Result", "unknown: etcd may have been changed, or the action is still running"
    else:
        yield "Result", f"{RESULT_MESSAGES[entry.result]} (took {format_latency(outcome.took_s)})"
        yield "", safe(outcome.detail)
    date = f"{format_timestamp(intent.at)} {zone_label()}"  # to compare with the client's logs
    yield "Time", f"{times.format(intent.at)} ({date})" if times.is_relative else date
    yield "By", f"{safe(intent.who.user)}@{safe(intent.who.host)} (pid {intent.who.pid})"
    if intent.treated_under is not None:
        yield "", f"check --treat, allowed for {display_name(intent.treated_under)}"
    yield "Cluster", f"{intent.cluster_id:x}"
    if intent.endpoints:
        yield "Endpoints", safe(", ".join(intent.endpoints))
    if intent.why.verdict:
        yield "Reason", f"{safe(intent.why.verdict)} ({safe(intent.why.confidence)})"
    yield from (("", safe(sentence)) for sentence in intent.why.evidence)


def _format_lease(lease_id: LeaseId, granted_s: int | None) -> str:
    if lease_id == NO_LEASE:
        return "none"
    return hex_id(lease_id) + (f", TTL {duration(granted_s)}" if granted_s is not None else "")


def _describe_key(key: LockKey) -> Iterator[str]:
    yield display_name(key.key)
    yield (
        f"  {lease_name(key.lease_id)}, create revision {key.create_revision},"
        f" mod revision {key.mod_revision}, version {key.version}"
    )
    if not key.value_size:
        yield "  empty value"
    elif is_value_truncated(key):
        yield (
            f"  value: {format_bytes(key.value_size)}, truncated to"
            f" {format_bytes(len(key.value))} in the journal"
        )
    else:
        value = shorten_middle(printable(key.value), MAX_VALUE_WIDTH)
        yield f"  value ({format_bytes(key.value_size)}): {value}"


def _render_notes(notes: Iterable[str]) -> Iterator[RenderableType]:
    for note in notes:
        yield Text(f"\nNote: {safe(note)}")


def write_entries(
    entries: Sequence[Entry], notes: Iterable[str], out: TextIO, *, with_values: bool
) -> None:
    """Write entries as one JSON document, with one line per entry."""
    documents = (_entry_to_json(entry, with_values=with_values) for entry in entries)
    write_list("entries", documents, out, notes=list(map(safe, notes)))


def _entry_to_json(entry: Entry, *, with_values: bool) -> Json:
    intent = entry.intent
    return {
        "entry": safe(intent.entry_id),
        "at": timestamp_json(intent.at),
        **pick_fields(intent.who, "user", "host", "pid"),
        "action": intent.action.value,
        "result": entry.result.value,
        "outcome": _outcome_to_json(entry.outcome),
        "verdict": safe(intent.why.verdict) or None,
        "confidence": safe(intent.why.confidence) or None,
        "evidence": list(map(safe, intent.why.evidence)),
        "cluster_id": f"{intent.cluster_id:x}",
        "lease": lease_id_json(intent.lease_id),
        "granted_ttl_s": intent.granted_ttl_s,
        "locks": encode_each("lock", intent.locks),
        "keys": [_key_to_json(key, with_value=with_values) for key in intent.keys],
        "new_lease": lease_id_json(intent.new_lease_id),
        "new_ttl_s": intent.new_ttl_s,
        "of": scalar_json(intent.of),
        "unattended": intent.treated_under is not None,
        **text_and_base64("treated_under", intent.treated_under),
    }


def _outcome_to_json(outcome: OutcomeLine | None) -> Json | None:
    if outcome is None:
        return None
    return {
        "at": timestamp_json(outcome.at),
        **pick_fields(outcome, "detail", "took_s"),
        "deleted": None if outcome.deleted is None else encode_each("key", outcome.deleted),
    }


def _key_to_json(key: LockKey, *, with_value: bool) -> Json:
    return {
        **key_json(key),
        "value_kept": len(key.value),
        **(text_and_base64("value", key.value) if with_value else {}),
    }


CSV_COLUMNS = (
    *("entry", "at", "user", "host", "action", "result"),
    *("locks", "lease", "keys", "verdict", "confidence", "unattended", "of", "cluster_id"),
)


def write_entries_csv(entries: Iterable[Entry], out: TextIO) -> None:
    """Write entries as CSV, one row each, in the given order."""
    write_rows(CSV_COLUMNS, map(_entry_to_csv_row, entries), out)


def _entry_to_csv_row(entry: Entry) -> dict[str, Any]:
    intent = entry.intent
    return {
        "entry": intent.entry_id,
        "at": timestamp_json(intent.at),
        "user": intent.who.user,
        "host": intent.who.host,
        "action": intent.action,
        "result": entry.result,
        "locks": intent.locks,
        "lease": lease_id_json(intent.lease_id),
        "keys": [key.key for key in intent.keys],
        "verdict": intent.why.verdict,
        "confidence": intent.why.confidence,
        "unattended": intent.treated_under is not None,
        "of": intent.of,
        "cluster_id": f"{intent.cluster_id:x}",
    }


def list_entries(flags: ListFlags, form: ListFormatFlags, journal: JournalFlags) -> ExitStatus:
    """Run `journal list`: print the latest entries, newest first."""
    journal_file = FileJournal(journal_path(journal.journal, os.environ))
    latest, total = journal_file.read_latest(flags.limit)
    shown = latest[::-1]
    if form.format == OutputFormat.CSV:
        write_output("the list", partial(write_entries_csv, shown))
        if journal_file.path.exists():  # a host that never revoked anything needs no warning
            for note in journal_file.notes:  # CSV has no place for them
                print_message(note)
    else:
        write = partial(write_entries, shown, journal_file.notes, with_values=False)
        parts = render_entry_list(
            shown, total, journal_file.notes, _build_user_flags(journal), choose_times()
        )
        write_result(form.format, "the list", write, parts)
    return ExitStatus.NOTHING_FOUND


def show_entry(entry: EntryFlags, form: FormatFlags, journal: JournalFlags) -> ExitStatus:
    """Run `journal show`: print one entry."""
    journal_file = FileJournal(journal_path(journal.journal, os.environ))
    journal_entry = journal_file.find_by_prefix(entry.entry)
    write = partial(write_entries, [journal_entry], journal_file.notes, with_values=True)
    write_result(
        form.format,
        "the entry",
        write,
        render_entry(journal_entry, journal_file.notes, _build_user_flags(journal), choose_times()),
    )
    return ExitStatus.NOTHING_FOUND


def _build_user_flags(flags: JournalFlags) -> UserFlags:
    """Return the flags that suggested commands must repeat to use the same journal."""
    journal = ("--journal", str(flags.journal)) if flags.journal else ()
    return UserFlags(lockdoctor=journal, program=name_program())
