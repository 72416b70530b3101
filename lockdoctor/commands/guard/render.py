"""Render the result of `guard` as text, JSON and JUnit XML."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import TextIO
from xml.etree import ElementTree as ET

from msgspec.structs import replace

from lockdoctor.commands.guard.leftovers import GuardReport, Leftover, LeftoverKind, ReplayGap
from lockdoctor.core.evidence.coverage import CoverageGapReason, gap_text
from lockdoctor.core.evidence.process_data import SessionCreator
from lockdoctor.core.formatting import brief_name, count, display_name, lease_name, safe
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.report.code_list import MAX_DETAILED_PLACES, CodeList
from lockdoctor.output.json.values import (
    Json,
    encode_each,
    lease_id_json,
    pick_fields,
    round_to_ms,
    text_and_base64,
    write_list,
)
from lockdoctor.output.messages.clients import HolderLine
from lockdoctor.output.messages.code_lines import CODE, list_lines
from lockdoctor.output.rows import EMPTY_CELL
from lockdoctor.output.terminal.blocks import render_line
from lockdoctor.output.terminal.layout import render_lines
from lockdoctor.output.terminal.table import Column, PlainTable

MAX_LISTED = 20
"""How many leftovers the table shows. JSON and JUnit list them all."""

MAX_NAMED_KEYS = 3
"""How many keys or locks a note names."""

TABLE_WIDTH = 1000
"""The table usually goes to a CI log, where full names matter more than line length."""

_NOUNS = {
    LeftoverKind.LOCK: "held lock",
    LeftoverKind.WAITER: "waiter",
    LeftoverKind.KEY: "leased key",
    LeftoverKind.SESSION: "keyless lease",
}

_CLOSED = "stayed held while its session used other locks, and was freed only with that session"

_NO_WATCH_CAUSE = CoverageGapReason.LOGIN_THROUGH_PROXY.value

_REPLAY_GAP_CAUSES = {
    ReplayGap.COMPACTED: "etcd has compacted its history",
    ReplayGap.PROXIED: "grpc-proxy can cut their replay short. Connect to etcd directly",
    ReplayGap.NO_WATCH: _NO_WATCH_CAUSE,
    ReplayGap.UNFINISHED: "etcd did not finish replaying them",
}


def table_lines(report: GuardReport) -> Iterator[str]:
    """Yield a table of the leftovers and expired locks, then a blank line; nothing if empty."""
    rows = (*report.leftovers, *report.expired)
    shown = rows[:MAX_LISTED]
    if not shown:
        return
    creators = [_format_creator(report.creators.get(leftover.lease_id)) for leftover in shown]
    columns = [
        Column(
            "NAME",
            [display_name(leftover.name) if leftover.key else EMPTY_CELL for leftover in shown],
        ),
        Column("KIND", [leftover.kind.value for leftover in shown]),
        Column("LEASE", [lease_id_json(leftover.lease_id) or EMPTY_CELL for leftover in shown]),
        Column("TTL", [_format_ttl(leftover) for leftover in shown]),
        Column("KEEPALIVE", [_format_keepalive(leftover) for leftover in shown]),
        *(
            [Column("CREATED BY", [text or EMPTY_CELL for text in creators])]
            if any(creators)
            else []
        ),
    ]
    yield from (line.plain for line in PlainTable(columns).lines(TABLE_WIDTH))
    if omitted := len(rows) - len(shown):
        yield f"({omitted:,} more; -o json lists them all)"
    yield ""


def format_summary(report: GuardReport) -> str:
    """Return the result in one sentence."""
    rows, scope = (*report.leftovers, *report.expired), _format_scope(report)
    if not rows:
        new = "new " if report.accepted_count else ""
        if report.may_have_missed_sessions:
            return f"The command left no {new}locks {scope}, but may have left sessions."
        return f"The command left no {new}locks or sessions {scope}."
    counts = Counter(_name_kind(leftover) for leftover in rows if not leftover.has_expired)
    left = ", ".join(count(number, noun) for noun, number in counts.items())
    expired_count = len(rows) - counts.total()
    if not expired_count:
        return f"The command left {left} {scope}."
    expired = count(expired_count, "lock")
    if not left:
        return f"The command let {expired} {scope} expire without a release."
    return f"The command left {left} {scope}, and let {expired} expire without a release."


def format_details(report: GuardReport) -> Iterator[str]:
    """Yield the lines after the summary: the leaking code or the likely cause, then the notes."""
    yield from _format_code_lists(report)
    yield from (code.sentence() for code in report.suspect_code)
    keepalive_states = {leftover.is_renewed for leftover in (*report.leftovers, *report.expired)}
    if True in keepalive_states:
        yield "A running keepalive means that the client process has outlived the command."
    if False in keepalive_states and not report.suspect_code:
        yield "A stopped keepalive usually means a missing Unlock or Close."
    for leftover in report.leftovers[:MAX_LISTED]:
        if leftover.was_closed and leftover.key:
            advice = "Unlock it before Close. If it is no mutex, set its `kind`, or use --baseline."
            yield f"{display_name(leftover.key.key)} {_CLOSED}. {advice}"
    if any(leftover.has_expired for leftover in report.leftovers):
        yield (
            "If a test lets a lock expire on purpose, accept it with --baseline FILE."
            " --write-baseline saves this run's leftovers there."
        )
    yield from format_notes(report)


def _format_code_lists(report: GuardReport) -> Iterator[str]:
    """Yield each lock's name and its places in --source. A list that locks share is shown once."""
    first_with: dict[CodeList, bytes] = {}
    for name, listed in report.lock_code.items():
        first = first_with.setdefault(listed, name)
        lines = list_lines(listed, report.source_root)
        if first != name:
            lines = [HolderLine(CODE, f"as for {display_name(first)}")] if lines else []
        if lines:
            parts = (render_line(line, MAX_DETAILED_PLACES) for line in lines)
            yield display_name(name)
            yield from render_lines(parts, width=TABLE_WIDTH, color=False)


def format_notes(report: GuardReport) -> Iterator[str]:
    """Yield caveats about the result, such as ignored leases or unused baseline entries."""
    if note := _format_writes_note(report):
        yield note
    if report.has_no_watch:
        is_said = report.replay_gap is ReplayGap.NO_WATCH
        cause = "for the same reason" if is_said else f"because {_NO_WATCH_CAUSE}"
        yield f"Expired locks were not checked, {cause}."
    elif report.may_have_missed_expiries:
        yield "Expired locks may have been missed, because the watch on etcd broke or fell behind."
    if keys := report.expired_unknown_keys:
        yield (
            f"{count(len(keys), 'key')} of unknown kind expired: {_format_names(keys)}. To check"
            ' such keys as locks, add a [[lock]] with their name or pattern and kind = "lock" to'
            ' lockdoctor.toml. For data, use kind = "ignore".'
        )
    if report.maybe_closed:
        names = _format_names(sorted({lock.name for lock in report.maybe_closed}))
        yield f"Cannot tell if Unlock freed {names}, or only the session's Close. Use --start-etcd."
    has_places = any(listed.places for listed in report.lock_code.values())
    if report.has_unusable_source and (report.leftovers or report.expired) and not has_places:
        yield (
            "--source has no Go or Python code that uses etcd locks. In other languages, guard only"
            " searches for a lock's name, and only for text output."
        )
    leases = count(report.unattributed_count, "new keyless lease")
    if report.unattributed_count and report.may_have_missed_sessions:
        yield f"Cannot tell if the command or another client left {leases}. Use --start-etcd."
    elif report.unattributed_count:
        yield f"Ignored {leases} that may belong to other clients; --start-etcd counts those too."
    for entry in report.unused_entries:
        yield f"Unused baseline entry: {safe(entry.line)}"
    yield from map(gap_text, report.coverage_gaps)


def _format_writes_note(report: GuardReport) -> str:
    """Say that the command wrote no keys, or that some of its writes are unknown; otherwise ""."""
    if report.has_written is False:
        return (
            f"The command wrote no keys {_format_scope(report)}. If its results were cached, run it"
            " again (Go: -count=1)."
        )
    if report.replay_gap:
        return (
            f"The command's writes {_format_scope(report)} are"
            f" {'partly ' if report.has_written else ''}unknown, because"
            f" {_REPLAY_GAP_CAUSES[report.replay_gap]}."
        )
    return ""


def _format_names(names: Sequence[bytes]) -> str:
    more = f" and {len(names) - MAX_NAMED_KEYS:,} more" if len(names) > MAX_NAMED_KEYS else ""
    return ", ".join(map(brief_name, names[:MAX_NAMED_KEYS])) + more


def _name_kind(leftover: Leftover) -> str:
    if leftover.has_expired or leftover.was_closed:
        return "expired lock" if leftover.has_expired else "unreleased lock"
    return _NOUNS[leftover.kind]


def _format_scope(report: GuardReport) -> str:
    if b"" in report.prefixes:
        return "in etcd"
    return f"under {', '.join(map(brief_name, report.prefixes))}"


def _format_ttl(leftover: Leftover) -> str:
    """Format the remaining and the granted TTL, such as "7/60s"."""
    if leftover.has_expired or leftover.was_closed:
        return "expired" if leftover.has_expired else "closed"
    last = leftover.last_sample
    return f"{last.remaining_ttl_s}/{last.granted_ttl_s}s" if last else EMPTY_CELL


def _format_keepalive(leftover: Leftover) -> str:
    if leftover.lease_id == NO_LEASE or leftover.was_closed:
        return EMPTY_CELL
    return {True: "running", False: "stopped", None: "unknown"}[leftover.is_renewed]


def _format_creator(creator: SessionCreator | None) -> str:
    """Describe the goroutine that created a session: its process and source location."""
    if creator is None:
        return ""
    location = f" at {safe(creator.frames[0].text)}" if creator.frames else ""
    return f"{safe(creator.process)}{location}{' (goroutine exited)' if creator.has_ended else ''}"


def write_guard_json(report: GuardReport, command_status: int, out: TextIO) -> None:
    """Write one document with one line per leftover."""
    write_list(
        "leftovers",
        (
            _leftover_json(leftover, report.creators.get(leftover.lease_id))
            for leftover in report.leftovers
        ),
        out,
        expired_locks=[
            _leftover_json(lock, report.creators.get(lock.lease_id)) for lock in report.expired
        ],
        may_have_missed_expiries=report.may_have_missed_expiries,
        code=[
            pick_fields(code, "file", "line", "function", "rule", "sessions", "after_line", "add")
            for code in report.suspect_code
        ],
        command_status=command_status,
        prefixes=encode_each("prefix", report.prefixes),
        has_written=report.has_written,
        known=report.accepted_count,
        unattributed_sessions=report.unattributed_count,
        watched_s=round_to_ms(report.watched_s),
        notes=list(format_notes(report)),
    )


def _leftover_json(leftover: Leftover, creator: SessionCreator | None) -> Json:
    key, last = leftover.key, leftover.last_sample
    return {
        "kind": leftover.kind.value,
        **text_and_base64("lock", leftover.name if key else None),
        "recipe": leftover.lock.recipe.value if leftover.lock else None,
        **text_and_base64("key", key.key if key else None),
        "create_revision": key.create_revision if key else None,
        "lease": lease_id_json(leftover.lease_id),
        "renewed": leftover.is_renewed,
        "expired": leftover.has_expired,
        "closed": leftover.was_closed,
        "granted_ttl_s": last.granted_ttl_s if last else None,
        "remaining_ttl_s": last.remaining_ttl_s if last and not leftover.has_expired else None,
        "opener": _creator_json(creator) if creator else None,
    }


def _creator_json(creator: SessionCreator) -> Json:
    frames = [
        {"function": safe(frame.function), "place": safe(frame.place)} for frame in creator.frames
    ]
    return {**pick_fields(creator, "process", "has_ended"), "frames": frames}


JUNIT_SUITE = "lockdoctor guard"


def write_junit(report: GuardReport, out: TextIO, *, is_inconclusive: bool) -> None:
    """
    Write a JUnit report with one failed test case per leftover.

    Without leftovers it has a single case, which passes, or is an error if `is_inconclusive`.
    """
    has_error = is_inconclusive and not report.leftovers
    counts = {
        "tests": str(max(1, len(report.leftovers))),
        "failures": str(len(report.leftovers)),
        "errors": "1" if has_error else "0",
    }
    suite = ET.Element(
        "testsuite", {"name": JUNIT_SUITE, **counts, "time": f"{report.watched_s:.3f}"}
    )
    if not report.leftovers:
        summary = format_summary(replace(report, expired=()))
        case = ET.SubElement(suite, "testcase", {"classname": JUNIT_SUITE, "name": summary})
        if has_error:
            ET.SubElement(case, "error", {"message": _format_writes_note(report)})
    for leftover in report.leftovers:
        case = ET.SubElement(
            suite, "testcase", {"classname": JUNIT_SUITE, "name": _junit_case_name(leftover)}
        )
        text = _junit_failure_message(leftover, report.creators.get(leftover.lease_id))
        ET.SubElement(case, "failure", {"message": text, "type": leftover.kind.value})
    _write_suite(suite, out)


def write_junit_error(message: str, out: TextIO) -> None:
    """Write a JUnit report for a run that ended without a result."""
    counts = {"tests": "1", "failures": "0", "errors": "1"}
    suite = ET.Element("testsuite", {"name": JUNIT_SUITE, **counts})
    case = ET.SubElement(suite, "testcase", {"classname": JUNIT_SUITE, "name": "check etcd"})
    ET.SubElement(case, "error", {"message": safe(message)})  # XML has no control characters
    _write_suite(suite, out)


def _write_suite(suite: ET.Element, out: TextIO) -> None:
    root = ET.Element("testsuites", {"name": JUNIT_SUITE})
    root.append(suite)
    ET.indent(root)
    out.write(ET.tostring(root, encoding="unicode", xml_declaration=False) + "\n")


def _junit_case_name(leftover: Leftover) -> str:
    where = f" {display_name(leftover.name)}" if leftover.key else ""
    return f"{_name_kind(leftover)}{where}, {lease_name(leftover.lease_id)}"


def _junit_failure_message(leftover: Leftover, creator: SessionCreator | None) -> str:
    state = f"TTL {_format_ttl(leftover)}, keepalive {_format_keepalive(leftover)}"
    if leftover.lease_id == NO_LEASE:
        state = "never expires"
    elif leftover.has_expired:
        state = "expired without a release"
    elif leftover.was_closed:
        state = _CLOSED
    return f"{state}; created by {_format_creator(creator)}" if creator else state
