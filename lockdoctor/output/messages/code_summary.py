"""The `Code` list of a report with several findings: a few places for each family and program."""

from collections.abc import Iterator
from typing import NamedTuple

from lockdoctor.core.formatting import display_name, safe
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.report.code_list import MAX_SCAN_PLACES
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.report import Report
from lockdoctor.output.messages.block import Block
from lockdoctor.output.messages.code_lines import (
    CODE,
    HANG_CAUTION,
    find_code_list,
    format_place,
    list_lines,
    may_have_code,
)
from lockdoctor.output.messages.holder import find_holding_client, list_leaking_clients
from lockdoctor.output.rows import MAX_ROWS
lazy from lockdoctor.output.messages.clients import HolderLine

FACT_WIDTH = 40
"""A longer fact usually takes two lines at 100 columns."""


class CodeRow(NamedTuple):
    """One line of the list. The texts are safe to print."""

    location: str
    """FILE:LINE; empty if the line is only a sentence."""
    function: str
    fact: str


class CodeFamily(NamedTuple):
    """The places for some locks."""

    labels: list[str]
    rows: list[CodeRow]
    lock_count: int = 1


def summarize_code(report: Report) -> tuple[list[CodeFamily], bool]:
    """Return the lists, of MAX_ROWS lines in all, and whether any place was left out."""
    families = [*_list_lock_families(report), *_list_session_code(report)]
    # Each list gets its first place before any gets a second, so that one bug cannot hide another.
    # After that, a list for more locks gets more places.
    claims = sorted(
        (rank / family.lock_count, index, rank)
        for index, family in enumerate(families)
        for rank in range(len(family.rows[:MAX_SCAN_PLACES]))
    )
    shown, room = [family._replace(rows=[]) for family in families], MAX_ROWS
    for _, index, rank in claims:
        row = families[index].rows[rank]
        lines = 1 + (len(row.fact) > FACT_WIDTH)
        if lines <= room and len(shown[index].rows) == rank:
            shown[index].rows.append(row)
            room -= lines
    is_cut = any(len(it.rows) > len(own.rows) for it, own in zip(families, shown, strict=True))
    return [family for family in shown if family.rows], is_cut


def _list_lock_families(report: Report) -> list[CodeFamily]:
    """Return a list for each family and program. Families that begin at one place share theirs."""
    if not may_have_code(report):
        return []
    names: dict[tuple[bytes, str], list[bytes]] = {}
    rows: dict[tuple[bytes, str], list[CodeRow]] = {}
    seen: set[object] = set()
    for lock in report.flagged_locks:
        block, client = Block.of_lock(lock, report), find_holding_client(lock, report)
        family = family_pattern(lock.lock.name), client.program if client else ""
        names.setdefault(family, []).append(lock.lock.name)
        # Thousands of locks can have the same places, and wording them is slow.
        if (key := (family, find_code_list(block.finding, report).places)) not in seen:
            seen.add(key)
            own = Block(Finding(lock.leak or block.finding.verdict, lock), report)
            rows.setdefault(family, []).extend(_to_rows(own.code))
    merged: dict[CodeRow, CodeFamily] = {}
    for family, found in rows.items():
        if found:
            label = display_name(family[0] if names[family][1:] else names[family][0])
            labels, earlier, lock_count = merged.get(found[0]) or CodeFamily([], [], 0)
            merged[found[0]] = CodeFamily(
                list(dict.fromkeys([*labels, label])),
                _once_per_function([*earlier, *found]),
                lock_count + len(names[family]),
            )
    return list(merged.values())


def _once_per_function(rows: list[CodeRow]) -> list[CodeRow]:
    first: dict[tuple[str, str], CodeRow] = {}
    for row in rows:
        file = row.location.rpartition(":")[0]
        first.setdefault((file, row.function) if row.function else (row.location, row.fact), row)
    return list(first.values())


def _to_rows(lines: list[HolderLine]) -> Iterator[CodeRow]:
    for line in (line for line in lines if line.label == CODE):
        for location, function, fact in map(format_place, line.places):
            yield CodeRow(location, function, fact.removesuffix(HANG_CAUTION))  # see the heading
        if not line.places:
            yield CodeRow("", "", line.text)


def _list_session_code(report: Report) -> Iterator[CodeFamily]:
    """Yield the places that leak sessions. A fix says more than the fault that it fixes."""
    findings = [it for it in report.located_findings if it.lock is None and not it.verdict.key]
    lines = [*Block(finding, report).code for finding in findings]
    if not findings and list_leaking_clients(report):
        lines = list_lines(report.session_code, report.source_root)
    code = report.session_code
    rows = [
        row._replace(fact=f"Fix: {safe(code.fix).partition('. ')[0].removesuffix('.')}")
        if code.fix and row.function == safe(code.fixed_function)
        else row
        for row in _once_per_function(list(_to_rows(lines)))
    ]
    if rows:
        yield CodeFamily(["sessions"], rows)
