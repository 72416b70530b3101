"""Which leftovers a baseline file accepts."""

import re
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.commands.guard.baseline import (
    apply_baseline,
    build_baseline,
    format_baseline,
    parse_baseline,
)
from lockdoctor.commands.guard.leftovers import Leftover, LeftoverKind
from tests.support.effort import examples

SESSION = Leftover(kind=LeftoverKind.SESSION)

NAMES = st.lists(
    st.sampled_from(
        [b"a", b"/", b"*", b"\\", b"x2a", b" ", b"\t", b"#", b"\n", b"\xff", b"\xc2\xa0"]
    ),
    max_size=5,
).map(b"".join)


def lock(name):
    return Leftover(kind=LeftoverKind.LOCK, name=name)


@examples(200)
@given(st.lists(NAMES, max_size=4), NAMES)
def test_written_baseline_accepts_only_its_own_leftovers(names, other):
    leftovers = [*map(lock, names), SESSION]
    entries = parse_baseline(format_baseline(build_baseline(leftovers)))

    assert apply_baseline(leftovers, entries) == ([], ())
    assert apply_baseline([lock(other)], entries)[0] == ([] if other in names else [lock(other)])


def test_star_in_name_is_not_written_as_wildcard():
    entries = parse_baseline(format_baseline(build_baseline([lock(b"/g/*")])))

    assert apply_baseline([lock(b"/g/new")], entries)[0] == [lock(b"/g/new")]
    assert apply_baseline([lock(b"/g/*")], parse_baseline("1 lock /g/*")) == ([], ())


def test_count_caps_matches_and_unused_entries_are_returned():
    entries = parse_baseline("1 lock /a\n5 lock /test-*\n1 session\n1 waiter /a")
    leftovers = [lock(b"/a"), lock(b"/a"), lock(b"/test-7"), SESSION]

    assert apply_baseline(leftovers, entries) == ([lock(b"/a")], entries[3:])


def test_exact_entry_matches_before_glob():
    entries = parse_baseline("1 lock /*\n1 lock /a")

    assert apply_baseline([lock(b"/a"), lock(b"/b")], entries) == ([], ())


@examples(200)
@given(st.lists(st.text("ab*", min_size=1, max_size=6), max_size=4), st.text("ab", max_size=6))
def test_globs_match_like_regular_expressions(globs, name):
    entries = parse_baseline("".join(f"1 lock {glob}\n" for glob in globs))
    _, unused = apply_baseline([lock(name.encode())], entries)

    assert [entry.name for entry in unused] == [
        glob for glob in globs if not re.fullmatch(glob.replace("*", ".*"), name)
    ]


def test_tabs_indentation_and_comments_are_allowed():
    typed = "  # a comment\n\n\t2\tlock\t/a b  \r\n 1 session\n"

    assert parse_baseline(typed) == parse_baseline("2 lock /a b\n1 session")


@pytest.mark.parametrize("line", ["1 lock /t/{}", "1 lock /t/{}*", "1 lock */{}", "1 lock /t/*"])
@pytest.mark.benchmark
def test_ten_thousand_lines_take_under_two_seconds(line):
    """Matching every line against every leftover would take minutes."""
    names = [f"{number:05}" for number in range(10_000)]
    leftovers = [lock(f"/t/{name}".encode()) for name in names]
    started = time.process_time()

    assert apply_baseline(leftovers, parse_baseline("\n".join(map(line.format, names)))) == ([], ())
    assert time.process_time() - started < 2


@pytest.mark.parametrize("line", ["lock /a", "0 lock /a", "1 lease /a", "1", "-1 lock /a"])
def test_malformed_line_is_rejected_with_line_number(line):
    with pytest.raises(ValueError, match="line 2 is not COUNT KIND NAME"):
        parse_baseline(f"1 session\n{line}")
