"""[[lock]] tables that miss the lock they were written for."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.analysis.unmatched_tables import find_unmatched_tables
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope
from lockdoctor.core.report.notes import UnmatchedTable
from tests.support.scan.scans import REQUEST, leak, scanned

NAME, PATTERN = Scope.NAME, Scope.PATTERN


def unmatched(names, *subjects):
    tables = tuple(
        ConfigTable(written, {"kind": Kind.ELECTION}, scope=scope) for scope, written in subjects
    )
    return list(find_unmatched_tables(names, Policy(tables=tables)))


@pytest.mark.parametrize(
    ("scope", "written", "name"),
    [
        (NAME, b"/jobs/leader/", b"/jobs/leader"),
        (NAME, b"/jobs/leader", b"/jobs/leader/"),
        (NAME, b"jobs//leader ", b"/jobs/leader"),
        (NAME, b"/jobs/leader/ ", b"/jobs/leader"),
        (NAME, b"/jobs/ /leader/", b"/jobs/ /leader"),
        (NAME, b"/Jobs/Leader", b"/jobs/leader"),
        (NAME, b"/jobs/leeder", b"/jobs/leader"),
        (NAME, b"/jobs/laeder", b"/jobs/leader"),
        (NAME, b"/job/leader", b"/jobs/leader"),
        (NAME, b"/jobs/leaders", b"/jobs/leader"),
        (NAME, b"/jobs/the_leader", b"/jobs/the-leader"),
        (NAME, b"/jobs/leader/694da2afc3bfd005", b"/jobs/leader"),
        (NAME, b"/t/7/billing/", b"/t/7/billing"),
        (NAME, b"/t/*/billing", b"/t/7/billing"),
        (NAME, b"/jobs/*", b"/jobs/leader"),
        (NAME, b"", b"/"),
        (PATTERN, b"/t/*/billing/", b"/t/7/billing"),
        (PATTERN, b"/t/*/biling", b"/t/7/billing"),
        (PATTERN, b"/shrad-*", b"/shard-7"),
    ],
)
def test_near_miss_is_reported_with_the_lock(scope, written, name):
    assert unmatched([name, b"/other/x"], (scope, written)) == [
        UnmatchedTable(scope, written, (name,))
    ]


@pytest.mark.parametrize(
    ("written", "name"),
    [
        (b"/jobs/leader", b"/jobs/leader"),
        (b"/jobs/import", b"/jobs/export"),
        (b"/jobs/a", b"/jobs/b"),
        (b"/shard-a", b"/shard-b"),
        (b"/orders/1234", b"/orders/1235"),
        (b"/o/deadbeef01", b"/o/deadbeaf01"),
        (b"/jobs/leader", b"/jobs/leader/sub"),
        (b"/\xff", b"/\xfe"),
        (b"/a/*", b"/a/*"),
        (b"", b""),
    ],
)
def test_free_lock_beside_a_different_one_is_no_mismatch(written, name):
    assert unmatched([name], (NAME, written)) == []


@pytest.mark.parametrize("written", [b"", b"/jobs/*"])
def test_empty_name_or_star_is_reported_without_any_lock(written):
    assert unmatched([], (NAME, written)) == [UnmatchedTable(NAME, written, ())]


def test_similar_locks_are_no_mismatch_if_both_exist_or_both_are_declared():
    assert unmatched([b"/report", b"/reports"], (NAME, b"/report")) == []
    assert unmatched([b"/reports"], (NAME, b"/report"), (NAME, b"/reports")) == []
    assert unmatched([b"/7/reports"], (PATTERN, b"/*/report"), (PATTERN, b"/*/reports")) == []


def test_wide_pattern_does_not_hide_a_near_miss():
    (note,) = unmatched([b"/jobs/leader"], (NAME, b"/jobs/leader/"), (PATTERN, b"/jobs/*"))

    assert note.missed == (b"/jobs/leader",)


@given(st.binary(max_size=12), st.lists(st.binary(max_size=12), max_size=3))
def test_extra_slash_is_always_reported(name, others):
    written = name + b"/"
    notes = unmatched([name, *set(others) - {written}], (NAME, written))

    assert name in notes[0].missed


def test_scan_reports_the_near_miss_and_the_warnings_of_the_file():
    policy = Policy(
        tables=(ConfigTable(b"/l/orders/", {}, scope=NAME),), warnings=("line 3: skipped",)
    )

    report = scanned(leak, replace(REQUEST, policy=policy))

    assert report.notes == ("line 3: skipped", UnmatchedTable(NAME, b"/l/orders/", (b"/l/orders",)))
