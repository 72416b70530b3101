"""Patterns of lock names."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.locks.name_pattern import compile_name_pattern


@pytest.mark.parametrize(
    ("pattern", "name", "matches"),
    [
        (b"/t/*/billing", b"/t/007/billing", True),
        (b"/t/*/billing", b"/t/a/b/billing", False),
        (b"/t/*/billing", b"/t/007/billing/", False),
        (b"/shard-*", b"/shard-\xff\n", True),
        (b"/a.b/[*]", b"/a.b/[7]", True),
        (b"/a.b/*", b"/axb/7", False),
        (b"/*a" + b"*a" * 200 + b"b", b"/" + b"a" * 5000, False),
    ],
    ids=range(7),
)
def test_star_matches_within_one_segment(pattern, name, matches):
    assert bool(compile_name_pattern(pattern).fullmatch(name)) is matches


@given(st.text("ab/**", max_size=7), st.text("ab/", max_size=7))
def test_pattern_agrees_with_plain_regular_expression(pattern, name):
    expected = re.fullmatch(pattern.replace("*", "[^/]*"), name)
    assert bool(compile_name_pattern(pattern.encode()).fullmatch(name.encode())) is bool(expected)
