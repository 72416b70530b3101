"""Lock names are matched by the constant parts that the source shows."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.lint.lock_names.name_patterns import ANY_NAME, NamePattern, concatenate, constant
from lockdoctor.lint.lock_names.name_text import MAX_NAMES, format_names, join_names, parse_literal


def pattern(text):
    return NamePattern(tuple(text.split("*")))


@pytest.mark.parametrize(
    ("text", "name", "is_match"),
    [
        ("/my-lock/", "/my-lock", True),
        ("/my-lock/", "/my-lock/orders", False),
        ("/a//b", "/a/b", True),
        ("*/stock/*", "/shop/locks/stock/sku-42", True),
        ("*/stock/*", "/shop/locks/livestock/cow", False),
        ("*/catalog", "catalog", True),
        ("*/catalog", "/shop/catalog/7", False),
        ("/a/*/b", "/a/b", True),
        ("/job-*-run", "/job-run", False),
        ("*", "", True),
    ],
)
def test_name_matches_if_it_has_the_constant_parts_in_order(text, name, is_match):
    assert pattern(text).matches(name) is is_match


@given(st.lists(st.tuples(st.text("ab/", max_size=3), st.booleans()), max_size=6))
def test_every_name_matches_whichever_of_its_pieces_are_unknown(pieces):
    known = concatenate(constant(text) if is_known else ANY_NAME for text, is_known in pieces)

    assert known.matches("".join(text for text, _ in pieces))


@given(st.text("ab*", max_size=6), st.text("ab", min_size=1, max_size=8))
def test_match_agrees_with_a_regular_expression(text, name):
    assert pattern(text).matches(name) is bool(re.fullmatch(text.replace("*", ".*"), name))


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ("%s/%v", "a/b"),
        ("%06d/%s", "*/b"),
        ("100%%/%s", "100%/a"),
        ("%[2]s/%s", "*/*"),
        ("%s/%s/%s", "a/b/*"),
        ("*/%s", "*/*"),
    ],
)
def test_sprintf_keeps_only_the_arguments_that_it_prints_as_they_are(template, expected):
    arguments = [[constant("a")], [constant("b")]]

    assert format_names([pattern(template)], arguments) == [pattern(expected)]


def test_escape_in_a_literal_is_unknown_text():
    assert parse_literal(r'"a\x00\nb"') == pattern("a*b")
    assert parse_literal(r"`a\n`") == constant(r"a\n")


def test_too_many_alternatives_leave_every_name_possible():
    names = join_names([[constant("a"), constant("b")]] * 40)

    assert (len(names), names[-1]) == (MAX_NAMES, ANY_NAME)
