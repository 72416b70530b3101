"""
Render a report as HTML: its status, the lock table, and the findings with their TTL charts.

`--html` writes these sections as one self-contained file, and `serve` embeds them in its pages.
"""

import base64
import hashlib
from collections.abc import Iterable, Iterator, Sequence
from importlib import resources
from itertools import zip_longest
from typing import TextIO

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor import __version__
from lockdoctor.core.evidence.coverage import gap_text
from lockdoctor.core.evidence.keys import describe_similar_sessions
from lockdoctor.core.formatting import (
    and_more,
    display_name,
    format_timestamp,
    lock_title,
    lower_bound,
    safe,
    zone_label,
)
from lockdoctor.core.locks.leases import hex_id
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.model.verdict import SESSION_LEAKS, Verdict, VerdictKind
from lockdoctor.core.report.findings import Finding, LockReport, SessionReport
from lockdoctor.core.report.report import Report
from lockdoctor.output.html.builder import (
    Markup,
    badge,
    banner,
    bullet_list,
    collapsed_section,
    definition_list,
    html_table,
    join_markup,
    tag,
)
from lockdoctor.output.html.charts import lock_charts, ttl_chart
from lockdoctor.output.html.locks import LockTitleRenderer, json_hint, lock_table, warns_in
from lockdoctor.output.html.status import MAX_NAMED, finding_anchor, report_banner, scan_status
from lockdoctor.output.html.steps import code_block, step_list
from lockdoctor.output.messages import lock as lock_texts
from lockdoctor.output.messages.all_clear import describe_declared_jobs
from lockdoctor.output.messages.block import (
    Block,
    explain_cycle,
    list_blocks,
    source_lines,
    unflagged_lines,
)
from lockdoctor.output.messages.clients import HolderLine
from lockdoctor.output.messages.cluster_map import (
    CHANGES_TITLE,
    LEADER_CAVEAT,
    MAP_TITLE,
    instance_rows,
)
from lockdoctor.output.messages.code_lines import FIX
from lockdoctor.output.messages.findings import HOW_TO_TELL, cycle_lines, finding_headline
from lockdoctor.output.messages.groups import (
    Group,
    explain_group,
    explain_own_hold,
    group_locks,
    has_several_findings,
)
from lockdoctor.output.messages.incident_steps import list_incident_steps, point_to_show
from lockdoctor.output.messages.lock_remarks import Remarks
from lockdoctor.output.messages.process_details import process_lines
from lockdoctor.output.messages.reasons import explain_session, explain_verdict
from lockdoctor.output.messages.row_notes import build_finding_note
from lockdoctor.output.messages.run_notes import describe_run
from lockdoctor.output.messages.search_steps import find_process
from lockdoctor.output.messages.steps import Purpose, Step
from lockdoctor.output.messages.summary import (
    Message,
    alarm_messages,
    brief_messages,
    coverage_messages,
    remark_messages,
)
from lockdoctor.output.messages.undetermined import (
    describe_undetermined,
    describe_unrecognized_keys,
)
from lockdoctor.output.rows import EMPTY_CELL, format_limit, lock_row, ttl_text
from lockdoctor.output.status import (
    Tone,
    lock_status,
    lock_tone,
    main_verdict,
    verdict_status,
    verdict_tone,
)
from lockdoctor.output.ttl_history import ttl_history

MAX_ROWS = 500
MAX_FINDINGS = 50
MAX_LINES = 100
"""The maximum number of lines in one list or queue, to limit the size of a page."""

BRAND = Markup(
    '<svg viewBox="0 0 20 20" aria-hidden="true"><rect x="3" y="9" width="14" height="10" rx="2"/>'
    '<path d="M6 9V6a4 4 0 0 1 8 0v3M10 13v2"/></svg>lockdoctor'
)

_PAGE_HEAD = """<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
{title}
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="{policy}">
<style>
{style}</style>
</head>
"""


class PageOrigin(Struct, frozen=True, kw_only=True):
    """The command that produced an HTML page, for its title and footer."""

    command: str
    """The command line, without secrets."""
    subject: bytes | None = None
    """The lock or lease that the command was given; None for a scan of prefixes."""


def write_html_report(report: Report, origin: PageOrigin, out: TextIO) -> None:
    """
    Write a report as a self-contained HTML page.

    Its suggested commands name the cluster, so that they work for a reader who lacks this run's
    environment variables and working directory.
    """
    title = prefixes_text(report) if origin.subject is None else display_name(origin.subject)
    heading = report_title(title, report, safe(report.user_flags.cluster))
    report = replace(report, user_flags=report.user_flags.for_page())
    if origin.subject is None:
        sections = (report_banner(report, scan_status(report)), heading, *render_overview(report))
    else:
        sections = (heading, *_subject_sections(report))
    write_html_page(title, out, *sections, render_footer(origin, report))


def write_html_page(title: str, out: TextIO, *content: Markup) -> None:
    """Write a complete HTML page around `content`. It loads no resources."""
    style, script = read_asset("page.css"), read_asset("page.js")
    # The hash lets this one script run, and no other.
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    policy = f"default-src 'none'; style-src 'unsafe-inline'; script-src 'sha256-{digest}'"
    head = _PAGE_HEAD.format(title=tag("title", f"lockdoctor: {title}"), policy=policy, style=style)
    header = tag("header", tag("span", BRAND, class_="brand"))
    out.write(head + tag("body", header, tag("main", *content), tag("script", Markup(script))))
    out.write("\n</html>\n")


def read_asset(name: str) -> str:
    """Return the stylesheet or the script that all pages share."""
    return resources.files(__package__).joinpath(name).read_text(encoding="utf-8")


def prefixes_text(report: Report) -> str:
    return ", ".join(display_name(prefix) for prefix in report.prefixes if prefix) or "All keys"


def page_title(title: str, *remarks: str) -> Markup:
    """Return the heading of a page, followed by remarks such as the time."""
    return tag("div", tag("h1", title), tag("p", " · ".join(remarks), class_="dim"), class_="title")


def report_title(title: str, report: Report, scope: str) -> Markup:
    """Return the heading of a page, with its scope (by default the endpoint) and its time."""
    scope = scope or safe(report.cluster.endpoint).removeprefix("http://")
    return page_title(title, scope, f"{format_timestamp(report.ended_at)} {zone_label()}")


def render_footer(origin: PageOrigin | None, report: Report | None = None) -> Markup:
    """Build the page footer: how the scan ran, its command line, and the lockdoctor version."""
    fields = (
        ("Scan", describe_run(report) if report else ""),
        ("Command", tag("code", origin.command) if origin else ""),
        ("Version", f"lockdoctor {__version__}"),
    )
    return tag("footer", definition_list(fields))


def render_overview(report: Report, title: LockTitleRenderer = lock_title) -> Iterator[Markup]:
    """Yield the sections under a scan's banner: locks, findings, the cluster map and details."""
    yield from _banners(alarm_messages(report))
    messages = list(remark_messages(report))
    yield from _banners(message for message in messages if message.tone is not Tone.NEUTRAL)
    if report.located_findings:
        yield from lock_table(report, title, is_folded=True)
        yield from _finding_sections(report, title)
        yield from _cluster_map(report)
    else:
        yield from _cluster_map(report)
        yield from lock_table(report, title)
    yield _line_card([*unflagged_lines(report), *source_lines(report)], report)
    # Notes appear and disappear on a live page. Putting them at the bottom keeps the content above
    # from shifting while someone reads it.
    notes = [message.text for message in messages if message.tone is Tone.NEUTRAL]
    if notes := list(filter(None, (describe_declared_jobs(report), *notes))):
        yield tag("h2", "Notes")
        yield tag("div", bullet_list(notes), class_="dim")
    yield from _detail_sections(report)


def render_lock_article(lock: LockReport, report: Report) -> Markup:
    """Build the full view of one lock: its findings, TTL chart, steps, queue and evidence."""
    main, key = main_verdict(lock), None if lock.is_released else lock.lock.holder
    fields = [("Lock", lock_texts.format_lock_field(lock.lock))]
    if key is not None:
        fields += [
            ("Key", lock_texts.format_key_field(key)),
            ("Lease", lock_texts.format_lease_field(lock, key)),
            ("Held", lock_texts.format_held_field(lock, report)),
        ]
    block = Block.of_lock(lock, report)
    if key is not None and not block.holder:
        fields.append(("Holder", lock_texts.format_holder_field(lock, report)))
    fields += _line_fields([*block.holder, *block.code, *block.also], report)
    # The lock's page gives the same advice for a suspect as for a finding, even if the hold is
    # still too short for `serve` to warn about it.
    is_flagged = bool(main.severity) or main.kind is VerdictKind.SUSPECTED_LEAK
    reason = explain_verdict(main, lock, report)
    return tag(
        "article",
        tag(
            "header",
            badge(lock_status(lock), lock_tone(lock)),
            warns_in(lock) if is_flagged else f"{reason[0].upper()}{reason[1:]}.",
        ),
        _finding_paragraph(block) if is_flagged else None,
        _with_chart(lock_charts(lock, report.sampled_since), definition_list(fields)),
        step_list(block.steps, report.user_flags) if is_flagged else None,
        _queue_table("Also held by", lock, lock.lock.sharers, ()),
        _queue_table("Waiter", lock, lock.lock.waiters, lock.waited_s),
        _evidence_list(lock.verdicts),
        _collapsed_list(
            "Origin of the leases, not verified", lock_texts.describe_key_origins(lock, report)
        ),
        _collapsed_list("Keys on the holder's lease", lock_texts.list_attached_keys(lock)),
        class_=lock_tone(lock).value,
        data_key=lock.lock.recipe.value,  # locks of different recipes can share a name and a page
    )


def _subject_sections(report: Report) -> Iterator[Markup]:
    """Yield the HTML sections for `show`, which reports on the lock or lease that was named."""
    yield from _banners(alarm_messages(report))
    yield from (render_lock_article(lock, report) for lock in report.all_locks)
    yield from (_session_article(session, report) for session in report.sessions)
    yield from (
        _finding_card(block, lock_title) for block in list_blocks(report) if not block.finding.lock
    )
    yield _line_card(source_lines(report), report)
    yield from _banners(coverage_messages(report))
    yield from _detail_sections(report)


def _banners(lines: Iterable[Message]) -> Iterator[Markup]:
    return (banner(message.text, message.tone) for message in lines)


def _finding_sections(report: Report, title: LockTitleRenderer) -> Iterator[Markup]:
    """Yield a card for each finding. Several are grouped as in a terminal, and share steps."""
    if not has_several_findings(report):
        yield tag("h2", "Findings")
        blocks = list_blocks(report)
        yield from (_finding_card(block, title) for block in blocks[:MAX_FINDINGS])
        yield _count_omitted(len(blocks) - MAX_FINDINGS, report)
        return
    groups, remarks = group_locks(report), Remarks(report)
    if steps := list_incident_steps(groups, report):
        yield tag("h2", "Next")
        yield tag("article", step_list(steps, report.user_flags, is_numbered=True))
    yield tag("h2", "Findings")
    share = max(MAX_NAMED, MAX_FINDINGS // len(groups))  # the banner links to the first few cards
    for group in groups:
        text = f"{explain_group(group, report)} {_explain_every_hold(group)}"
        yield _group_heading(group.verdict, text.rstrip())
        for lock in group.locks[:share]:
            yield _grouped_lock_card(lock, group, remarks, steps, title)
        yield _count_omitted(len(group.locks) - share, report)
    findings = [finding for finding in report.located_findings if finding.lock is None]
    # The last message may be a note on keyless leases, which the page shows under Notes.
    for finding, message in zip(findings[:MAX_FINDINGS], brief_messages(report), strict=False):
        yield _group_heading(finding.verdict, message.text)
        note = build_finding_note(finding, report).describe()
        own = list(_list_session_steps(finding, report, steps))
        yield _card(finding, report, title, tag("p", note), message.lines, own)
    yield _count_omitted(len(findings) - MAX_FINDINGS, report)


def _explain_every_hold(group: Group) -> str:
    """Return what sets the holds of a cycle apart, if that is the same for all of them."""
    texts = {explain_own_hold(lock) if lock.cycle else "" for lock in group.locks}
    return texts.pop() if len(texts) == 1 else ""


def _list_session_steps(finding: Finding, report: Report, shared: list[Step]) -> Iterator[Step]:
    """Yield what ends a session leak. Freeing the locks leaves its sessions and its cause."""
    if finding.verdict.kind in SESSION_LEAKS:
        if report.local_processes is None:
            text = "scan --local offers to revoke the dropped sessions. Others may be a pool."
            search = find_process(report)
            command = "" if search.command in (step.command for step in shared) else search.command
            yield search._replace(command=command, text=text)
        yield from (step for step in Block(finding, report).steps if step.purpose is Purpose.FIX)


def _count_omitted(more: int, report: Report) -> Markup:
    return tag("p", and_more(more, "more finding", json_hint(report))) if more > 0 else Markup()


def _group_heading(verdict: Verdict, text: str) -> Markup:
    severity = badge(verdict.severity.name, verdict_tone(verdict))
    return tag("p", severity, " ", text, class_="group")


def _grouped_lock_card(
    lock: LockReport,
    group: Group,
    remarks: Remarks,
    shared_steps: Sequence[Step],
    title: LockTitleRenderer,
) -> Markup:
    """Build a card with what the lock's row, its group's heading and the shared steps omit."""
    report = remarks.report
    block = Block.of_lock(lock, report)
    row_note, in_heading = remarks.build_note(lock_row(lock), group), _explain_every_hold(group)
    own_remarks = tuple(remark for remark in row_note.remarks if remark != in_heading)
    note = row_note._replace(remarks=own_remarks).describe()
    is_first = lock.cycle and lock.cycle.first_lock == lock.lock.name
    waits = bullet_list(cycle_lines(block.finding.verdict) if is_first else ())
    lines = [HolderLine("Limit", format_limit([lock])), *block.holder]
    lines += (line for line in block.code if line.label == FIX)
    # The shared step asks which lock of a cycle to free. A step's text can be a caution, such as
    # that a key without a lease may be data, so it stays beside the command.
    steps = (
        []
        if block.finding.is_cycle
        else [step for step in block.steps if step.is_revoke or step.text]
    )
    steps = steps or list(filter(None, [point_to_show(group._replace(locks=[lock]), report)]))
    shared = {step.command for step in shared_steps}
    own = [step for step in steps if step.command not in shared]
    return _card(block.finding, report, title, join_markup((tag("p", note), waits)), lines, own)


def _finding_card(block: Block, title: LockTitleRenderer) -> Markup:
    """Build a card that says everything about a finding."""
    lines = [*explain_cycle(block.members), *block.holder, *block.code, *block.also]
    return _card(block.finding, block.report, title, _finding_paragraph(block), lines, block.steps)


def _card(
    finding: Finding,
    report: Report,
    title: LockTitleRenderer,
    text: Markup,
    lines: Sequence[HolderLine],
    steps: Sequence[Step] = (),
) -> Markup:
    (verdict, lock), tone = finding, verdict_tone(finding.verdict)
    heading = tag("h3", title(lock.lock)) if lock else None
    return tag(
        "article",
        tag("header", badge(verdict_status(verdict), tone), heading),
        _with_chart(
            lock_charts(lock, report.sampled_since) if lock else None,
            text,
            definition_list(_line_fields(lines, report)) if lines else None,
            step_list(steps, report.user_flags),
            # A cycle's other verdicts are about one of its locks, and could read as about all.
            _evidence_list(lock.verdicts if lock and not finding.is_cycle else [verdict]),
        ),
        class_=tone.value,
        id=finding_anchor(finding),
    )


def _session_article(session: SessionReport, report: Report) -> Markup:
    verdict, heading = session.verdict, f"Lease {hex_id(session.trace.lease_id)}"
    return tag(
        "article",
        tag("header", badge(verdict_status(verdict), verdict_tone(verdict)), tag("h3", heading)),
        _with_chart(
            ttl_chart(session.trace, report.sampled_since),
            definition_list([("Status", explain_session(session))]),
            _evidence_list([verdict]),
        ),
    )


def _cluster_map(report: Report) -> Iterator[Markup]:
    rows = instance_rows(report)[:MAX_ROWS]
    if rows:
        yield tag("h2", MAP_TITLE)
        cells = ((row.name, badge(row.status, row.tone), row.leader, row.keys) for row in rows)
        yield html_table(("Name", "Status", "Leader", "Keys"), cells)
    if any(row.leader != EMPTY_CELL for row in rows):
        yield tag("p", LEADER_CAVEAT, class_="dim")


def _with_chart(chart: Markup | None, *content: Markup | None) -> Markup:
    return tag("div", tag("div", *content), chart, class_="split")


def _finding_paragraph(block: Block) -> Markup:
    """Build a finding's paragraph, with its acceptance and the lines of any deadlock cycle."""
    text, *cycle = block.describe().split("\n")
    if block.is_log_next:
        text += f" {HOW_TO_TELL}"
    if accepted := block.finding.verdict.accepted:
        text += f" Accepted until {accepted.until}: {safe(accepted.reason)}"
    return join_markup((tag("p", text), bullet_list(cycle)))


def _line_fields(lines: Iterable[HolderLine], report: Report) -> list[tuple[str, str]]:
    return [
        (line.label, code_block(line.text, report.user_flags) if line.is_command else line.text)
        for line in lines
    ]


def _line_card(lines: Sequence[HolderLine], report: Report) -> Markup:
    return tag("article", definition_list(_line_fields(lines, report))) if lines else Markup()


def _queue_table(
    heading: str, lock: LockReport, keys: Sequence[LockKey], waited_s: Sequence[float]
) -> Markup | None:
    """Build a table of a lock's waiters or co-holders, or return None if `keys` is empty."""
    if not keys:
        return None
    rows = (
        (
            tag("code", hex_id(key.lease_id) if key.has_lease else "no lease"),
            lower_bound(seconds) if seconds else EMPTY_CELL,
            ttl_text(ttl_history(lock.traces.get(key.lease_id))),
        )
        for key, seconds in zip_longest(keys[:MAX_LINES], waited_s[: min(len(keys), MAX_LINES)])
    )
    table = html_table((heading, "Waiting", "TTL"), rows, optional=["Waiting"])
    more = tag("p", and_more(len(keys) - MAX_LINES, "more key")) if len(keys) > MAX_LINES else None
    return join_markup((table, more))


def _evidence_list(verdicts: Iterable[Verdict]) -> Markup:
    """Build a collapsed list of the verdicts' evidence, without duplicates."""
    sentences = (fact.sentence() for verdict in verdicts for fact in verdict.evidence)
    return _collapsed_list("Evidence", dict.fromkeys(sentences))


def _detail_sections(report: Report) -> Iterator[Markup]:
    """Yield the Details heading and its collapsed lists, unless all of them are empty."""
    lists: dict[str, Iterable[str]] = {
        CHANGES_TITLE: (change.sentence() for change in report.changes[-MAX_LINES:]),
        "Accepted findings": (_describe_accepted(finding, report) for finding in report.accepted),
        "Not classified": map(describe_undetermined, report.undetermined_groups),
        "Unrecognized keys": map(describe_unrecognized_keys, report.unknown_groups),
        "Keyless leases": map(describe_similar_sessions, report.session_groups),
        "Processes": (line for process in report.processes for line in process_lines(process)),
        "Not scanned": map(gap_text, report.coverage_gaps),
    }
    sections = [_collapsed_list(title, lines) for title, lines in lists.items()]
    if any(sections):
        yield tag("h2", "Details")
        yield from sections


def _describe_accepted(finding: Finding, report: Report) -> str:
    text, accepted = finding_headline(finding, report), finding.verdict.accepted
    return f"{text} Until {accepted.until}: {safe(accepted.reason)}" if accepted else text


def _collapsed_list(title: str, lines: Iterable[str]) -> Markup:
    """Build a collapsed list with a count in its title, or empty markup if there are no lines."""
    lines = list(lines)
    more = [and_more(len(lines) - MAX_LINES, "more line")] if len(lines) > MAX_LINES else []
    if not lines:
        return Markup()
    items = bullet_list(lines[:MAX_LINES] + more)
    return collapsed_section(f"{title} ({len(lines):,})", items, key=title)
